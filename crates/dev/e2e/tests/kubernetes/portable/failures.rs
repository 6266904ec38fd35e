//! Tests of the status of pods that end or cannot start, and of the files that Kubernetes gives every container.

use crate::kubernetes::cluster::Cluster;

/// Returns a pod that runs once. `container` and `spec` are further members in YAML.
fn pod(name: &str, container: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\n\
         spec: {{restartPolicy: Never, terminationGracePeriodSeconds: 1, \
         containers: [{{name: main, image: busybox, imagePullPolicy: Never, {container}}}], {spec}}}\n"
    )
}

#[test]
fn a_pod_shows_why_it_has_ended_and_any_user_writes_the_termination_log() {
    let init = "initContainers: [{name: init, image: busybox, imagePullPolicy: Never, command: [sh, -c, exit 4]}]";
    let files = "command: [sh, -c, 'stat -Lc %a:%g /var/run/secrets/*/*/token; echo bye >/dev/termination-log']";
    let hook = "command: [sleep, 1d], lifecycle: {postStart: {exec: {command: ['false']}}}";
    let probe = "command: [sleep, 1d], startupProbe: {periodSeconds: 1, exec: {command: ['false']}}";
    let key = "env: [{name: A, valueFrom: {configMapKeyRef: {name: kube-root-ca.crt, key: absent}}}]";
    let folder = "command: [pwd], workingDir: /ci/src/shop, volumeMounts: [{name: ci, mountPath: /ci}]";
    let cases = [
        ("folder", folder, "volumes: [{name: ci, emptyDir: {}}]", "Succeeded 0", "Completed"),
        ("code", "command: [sh, -c, exit 3]", "", "Failed 3", "Error"),
        ("program", "command: [absent]", "", "Failed 128", "StartError"),
        ("init", "command: ['true']", init, "Failed 4", "Init:Error"),
        ("hook", hook, "", "Failed 137", "Error"),
        ("probe", probe, "", "Failed 137", "Error"),
        ("key", key, "", "Pending", "CreateContainerConfigError"),
        ("files", files, "securityContext: {runAsUser: 1000, fsGroup: 5}", "Succeeded 0", "Completed"),
    ];
    let cluster = Cluster::portable(0);
    cluster.apply(&cases.map(|(name, container, spec, ..)| pod(name, container, spec)).concat());
    for (name, _, _, end, column) in cases {
        cluster.await_value(&format!("pod {name}"), "{.status.phase} {..state.terminated.exitCode}", end);
        cluster.soon(&format!("kubectl get pod {name} | xargs"), &format!("{name} 0/1 {column} 0"));
    }
    assert_eq!(cluster.sh("kubectl logs files").ok(), "640:5");
    // A kubelet shows an empty log.
    if cluster.is_skep {
        cluster.sh("kubectl logs program").fails("executable file not found");
    }
    assert_eq!(cluster.sh("kubectl logs folder").ok(), "/ci/src/shop");
    cluster.sh("kubectl logs key").fails("is waiting to start: CreateContainerConfigError");
}
