//! Tests of access control in the Kubernetes API, with an example application from the manual. Each client may do only
//! what its role allows, even if the client runs inside a pod.

use crate::kubernetes::cluster::Cluster;

pub(crate) const EXAMPLE: &str = include_str!("../../../../../examples/kubernetes/hello.yaml");

#[test]
fn the_example_runs_and_each_client_may_do_what_its_role_says() {
    let cluster = Cluster::new(1, 1);
    cluster.write("hello.yaml", EXAMPLE);
    let refusal = |script: &str, text: &str| {
        let ran = cluster.sh(script);
        assert!(ran.code != 0 && ran.stderr.contains(text), "{script}: {}{}", ran.stdout, ran.stderr);
    };
    cluster.sh("kubectl create namespace shop && kubectl config set-context --current --namespace shop").ok();
    cluster.sh("kubectl apply -f hello.yaml && kubectl rollout status deploy/hello --timeout 90s").ok();
    cluster.soon("get http://hello.test:8080", "Hello from skep");

    cluster.sh("skep kubeconfig --name viewer --role read-only >viewer; skep kubeconfig --name ci --role operator:shop >ci").ok();
    let [viewer, operator] = ["viewer", "ci"].map(|file| format!("kubectl --kubeconfig {file} -n shop"));
    cluster.sh(&format!("{operator} create secret generic key --from-literal word=sesame")).ok();
    cluster.sh(&format!("{operator} apply -f hello.yaml && {operator} scale deploy/hello --replicas 3")).ok();
    refusal(&format!("{operator} run root --image busybox --privileged"), "an admin must");
    refusal(&format!("{operator} -n default run other --image busybox"), "Forbidden");
    cluster.says(&format!("{viewer} get pods"), "hello-");
    refusal(&format!("{viewer} get secret key"), "Forbidden");
    refusal(&format!("{viewer} exec deploy/hello -- true"), "orbidden");

    // The host's curl, with the pod's network, token and authority. busybox verifies no certificate.
    cluster.sh("for file in token ca.crt; do kubectl exec deploy/hello -- cat /var/run/secrets/kubernetes.io/serviceaccount/$file >$file; done").ok();
    let address = cluster.exec("deploy/hello", "echo $KUBERNETES_SERVICE_HOST").ok();
    let ask = |host: usize, resource: &str| {
        let container = cluster.sh(&format!("docker -H $HOST{host} ps -qf name=shop_hello | tail -1")).ok();
        let pid = cluster.sh(&format!("docker -H $HOST{host} inspect -f '{{{{.State.Pid}}}}' {container}")).ok();
        let folder = cluster.folder.path().display();
        let curl = format!(
            "nsenter -n -t {pid} curl -sS --noproxy '*' -m 30 --cacert {folder}/ca.crt --oauth2-bearer $(cat {folder}/token) \
             https://{address}/api/v1/namespaces/shop/{resource}"
        );
        cluster.lab.on(host, &["sh", "-c", &curl]).ok()
    };
    assert!(ask(1, "pods").contains("system:serviceaccount:shop:default"));
    cluster.sh(&format!("{operator} create role reader --verb list --resource pods")).ok();
    cluster.sh(&format!("{operator} create rolebinding reader --role reader --serviceaccount shop:default")).ok();
    assert!(ask(2, "pods").contains("PodList"));
    assert!(ask(2, "secrets").contains("Forbidden"));

    let csi = "spec: {containers: [{name: a, image: busybox}], volumes: [{name: a, csi: {driver: example.com}}]}";
    for (version, kind, rest, named) in [
        ("storage.k8s.io/v1", "CSIDriver", "", "csidrivers"),
        ("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "", "validatingwebhookconfigurations"),
        ("v1", "Pod", csi, "spec.volumes[0].csi"),
    ] {
        let ran =
            cluster.try_apply(&format!("apiVersion: {version}\nkind: {kind}\nmetadata: {{name: refused}}\n{rest}"));
        assert!(ran.code != 0 && ran.stderr.contains(named) && ran.stderr.contains("skep"), "{}", ran.stderr);
    }

    cluster.sh("kubectl delete namespace shop --timeout 90s").ok();
    assert_eq!(
        cluster.sh("kubectl get all,configmaps,secrets,roles,rolebindings -o name; docker service ls -q").ok(),
        ""
    );
    cluster.soon("echo left: $(docker ps -aq; docker -H $HOST2 ps -aq).", "left: .");
    refusal("kubectl --token $(cat token) auth whoami", "Unauthorized");
}
