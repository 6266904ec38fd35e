//! Tests the life cycle of a Helm release, with two clients: Helm 3 patches and polls, and Helm 4 uses server-side
//! apply and watches.

use crate::kubernetes::cluster::{Cluster, tools};

const TEMPLATES: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: web
        image: {{ .Values.image }}
        imagePullPolicy: Never
        command: [sleep, "999"]
        env: [{name: WORD, value: {{ .Values.word }} }]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: pre-install}}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: migrate, image: busybox, imagePullPolicy: Never, command: [echo, migrated]}]
"#;

#[test]
fn helm_3_and_4_install_upgrade_roll_back_and_uninstall() {
    let cluster = Cluster::portable(0);
    cluster.sh("mkdir -p chart/templates").ok();
    cluster.write("chart/Chart.yaml", "{apiVersion: v2, name: web, version: 1.0.0, kubeVersion: '>= 1.30.0'}");
    cluster.write("chart/values.yaml", "{image: busybox, word: one}");
    cluster.write("chart/templates/all.yaml", TEMPLATES);
    std::thread::scope(|scope| {
        scope.spawn(|| release(&cluster, &tools().with_file_name("helm3/bin/helm").display().to_string(), "three"));
        release(&cluster, "helm", "four");
    });
}

fn release(cluster: &Cluster, program: &str, namespace: &str) {
    let helm = |words: &str| cluster.sh(&format!("{program} -n {namespace} {words} --wait"));
    let await_word = |word| cluster.await_value(&format!("pods -n {namespace} -l app=web"), "{..env[0].value}", word);
    helm("install web ./chart --create-namespace --timeout 60s").ok();
    assert_eq!(cluster.get(&format!("deploy web -n {namespace}"), "{.status.readyReplicas}"), "1");
    assert_eq!(cluster.sh(&format!("kubectl logs job/migrate -n {namespace}")).ok(), "migrated");
    helm("upgrade web ./chart --set word=two --timeout 60s").ok();
    await_word("two");
    helm("upgrade web ./chart --set image=missing --timeout 3s").fails("deadline");
    helm("rollback web 1 --timeout 60s").ok();
    await_word("one");
    helm("uninstall web --timeout 60s").ok();
    assert_eq!(cluster.get(&format!("deploy,services,secrets -n {namespace}"), "{.items}"), "[]");
}
