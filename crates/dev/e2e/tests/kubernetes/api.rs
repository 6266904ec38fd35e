//! Tests of the Kubernetes API server itself: its port, tokens and watches.

use serde_json::Value;
use skep_e2e::shell::Shell;
use skep_e2e::{Following, Lab};

use crate::kubernetes::cluster::Cluster;

pub(crate) const WEB: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 0
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: busybox
        env: [{name: A, value: a}, {name: B, value: b}]
";

/// Defines `api`, a curl with the admin's token that trusts only the swarm's root.
const CURL: &str = r#"docker swarm ca >root.pem
    api() { get --cacert root.pem -H "Authorization: Bearer $(sed -n 's/.*token: "\(.*\)"/\1/p' kubeconfig)" "$@"; }"#;

/// Uses curl, because the tier `smoke` has no kubectl.
#[test]
fn a_deployment_that_is_posted_to_the_api_gets_its_pods() {
    let Some(shell) = Shell::of(Lab::swarm(1, 1)) else { return };
    shell.lab.give_busybox();
    shell.write(
        "web.yaml",
        &format!(
            "{}        imagePullPolicy: Never\n        command: [sleep, 1d]\n",
            WEB.replace("replicas: 0", "replicas: 2")
        ),
    );
    shell.sh("skep settings set kubernetes.enabled=true; umask 077; skep kubeconfig --name admin >kubeconfig").ok();
    let api = |arguments: &str| format!("{CURL}\napi {arguments}");
    let deployments = "https://$NODE1:6443/apis/apps/v1/namespaces/default/deployments";
    shell.soon(&api(deployments), "DeploymentList");
    let post = format!("-H 'Content-Type: application/yaml' --data-binary @web.yaml -w '%{{http_code}}' {deployments}");
    assert!(shell.sh(&api(&post)).ok().ends_with("201"));
    shell.soon(&api(&format!("{deployments}/web")), r#""readyReplicas":2"#);
}

#[test]
fn the_port_follows_settings_roles_and_the_root_and_needs_a_token() {
    let cluster = Cluster::new(1, 1);
    let curl = |arguments: &str| format!("{CURL}\n{arguments}");
    for (protocol, host) in [("--http1.1", "$NODE1"), ("--http2", "kubernetes.default.svc")] {
        cluster.says(&curl(&format!("api {protocol} https://{host}:6443/version")), "gitVersion");
    }
    cluster.says("get -k https://$NODE1:6443/api/v1/secrets", r#""code":401"#);
    cluster.says("openssl s_client -connect $NODE1:6443 </dev/null | openssl x509 -noout -purpose", "SSL client : No");
    cluster.sh("kubectl --as ada get pods").fails(r#"User "ada" cannot"#);

    cluster.sh("skep kubeconfig --role read-only >viewer").ok();
    for command in ["get secrets", "create configmap a", "get --raw /api/v1/namespaces/default/pods/a/exec"] {
        cluster.sh(&format!("kubectl --kubeconfig viewer {command}")).fails(r#"User "kubectl-1" cannot"#);
    }
    cluster.sh("kubectl --kubeconfig viewer --as ada get pods").fails("cannot impersonate");
    let mut watch = Following::start(cluster.command(&["--kubeconfig", "viewer", "get", "namespaces", "--watch"]));
    watch.await_text("default");
    cluster.sh("kubectl create namespace shop").ok();
    watch.await_text("shop");
    cluster.sh("skep token rm kubectl-1").ok();
    watch.await_end();
    cluster.sh("kubectl --kubeconfig viewer get pods").fails("Unauthorized");

    cluster
        .sh("docker service create -d --no-resolve-image --replicas 0 -p 6443:80 busybox")
        .fails("that of the Kubernetes API");
    cluster.sh("docker service create -d --no-resolve-image --replicas 0 -p 7443:80 --name web busybox").ok();
    cluster.sh("skep settings set kubernetes.port=7443").fails("the service web uses port 7443");

    let on_node2 = "kubectl --server https://$NODE2:6443 get namespace shop";
    cluster.sh(on_node2).fails("refused");
    cluster.change("docker node promote node2");
    cluster.soon(on_node2, "Active");
    cluster.change("docker node demote node2");
    cluster.soon(on_node2, "refused");

    cluster.change("docker swarm ca --rotate --detach");
    cluster.soon("docker swarm ca | cmp - root.pem", "differ");
    cluster.soon(&curl("api https://$NODE1:6443/version"), "gitVersion");
    cluster.sh("kubectl get namespace shop").ok();

    cluster
        .sh("skep settings set kubernetes.port=8443; skep kubeconfig >moved; kubectl --kubeconfig moved get ns")
        .ok();
    cluster.soon("kubectl get namespaces", "refused");
    cluster.sh("skep settings set kubernetes.enabled=false").ok();
    cluster.soon("kubectl --kubeconfig moved get namespaces", "refused");
    cluster.sh("skep kubeconfig").fails("skep settings set kubernetes.enabled=true");
}

/// Watches the pods on a manager until `count` events have come.
fn events(cluster: &Cluster, manager: usize, query: &str, count: usize) -> Vec<Value> {
    let script = format!("exec kubectl --server https://$NODE{manager}:6443 get --raw '/api/v1/pods?watch=1&{query}'");
    let watch = Following::start(cluster.script(&script));
    skep_e2e::eventually(skep_e2e::LATER, &script, || watch.seen().matches('\n').count() >= count);
    watch.seen().lines().take(count).map(|line| serde_json::from_str(line).expect("an event")).collect()
}

fn metadata<'a>(event: &'a Value, key: &str) -> &'a str {
    event["object"]["metadata"][key].as_str().unwrap_or_else(|| panic!("{event}"))
}

#[test]
fn a_watch_that_is_cut_inside_a_batch_resumes_on_another_manager() {
    let cluster = Cluster::new(2, 0);
    cluster.soon("kubectl --server https://$NODE2:6443 get namespaces", "default");
    let list: Value = serde_json::from_str(&cluster.sh("kubectl get --raw /api/v1/pods").ok()).expect("a list");
    let from = |version: &str| format!("labelSelector=app=web&resourceVersion={version}");
    let pending = WEB.replace("replicas: 0", "replicas: 3") + "      nodeSelector: {no-such: node}";
    cluster.apply(&pending);
    let batch = events(&cluster, 1, &from(list["metadata"]["resourceVersion"].as_str().expect("a version")), 3);
    assert!(batch.iter().all(|event| event["type"] == "ADDED"), "{batch:?}");

    let cut = from(metadata(&batch[0], "resourceVersion"));
    assert_eq!(events(&cluster, 2, &cut, 2), batch[1..]);
    assert_eq!(events(&cluster, 2, "resourceVersion=3", 1)[0]["object"]["code"], 410);
    let initial = events(&cluster, 2, "labelSelector=app=web&sendInitialEvents=true&allowWatchBookmarks=true", 4);
    assert_eq!(initial[3]["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
    cluster.says("kubectl get --raw '/api/v1/pods?watch=1&timeoutSeconds=1&allowWatchBookmarks=1'", "BOOKMARK");

    // Writes on two managers overtake each other, and are decided again.
    let maps =
        (0..20).map(|_| "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {generateName: map-, labels: {a: b}}\n");
    cluster.write("maps.yaml", &String::from_iter(maps));
    cluster.sh("kubectl create -f maps.yaml & kubectl --server https://$NODE2:6443 create -f maps.yaml; wait $!").ok();
    cluster.soon("kubectl get configmaps -l a=b -o name | wc -l", "40");
}

const SCALED_BY_MEMORY: &str = "
{apiVersion: v1, kind: ResourceQuota, metadata: {name: small}, spec: {hard: {pods: 2}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 5
  metrics: [{type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 4Ki}}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, annotations: {skep.scale.warm-up: 0s}}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: web, image: busybox, command: [sleep, 1d], volumeMounts: [{name: a, mountPath: /a}]}]
      volumes: [{name: a, projected: {sources: [{serviceAccountToken: {audience: vault, path: token}}]}}]
";

#[test]
fn pods_grow_by_their_memory_up_to_the_quota_and_get_a_token_for_an_audience() {
    let cluster = Cluster::new(1, 1);
    cluster.apply(SCALED_BY_MEMORY);
    cluster.soon("skep explain default_web", "than the ResourceQuota");
    cluster.soon("kubectl get deployment web", "2/2");
    // A count by hand takes effect, and the autoscaler then corrects it.
    cluster.sh("kubectl scale deployment web --replicas 1").ok();
    cluster.soon("skep automation history default_web | grep -c 'Scaled from 1 to 2'", "2");
    cluster.soon("kubectl get deployment web", "2/2");
    cluster.says("kubectl exec deployment/web -- cat /a/token | tee token", "skep-for.");
    cluster.sh("kubectl --token $(cat token) get --raw /version").fails("logged in");
    cluster.sh("kubectl wait --for condition=established crd/certificates.cert-manager.io").ok();
}
