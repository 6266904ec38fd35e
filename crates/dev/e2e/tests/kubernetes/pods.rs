//! Tests the containers of a PodSpec: order, restarts, probes, variables, volumes and images.

use skep_e2e::{Lab, Registry, busybox_tar};

use crate::cluster::Cluster;

const READY: &str = "{.status.containerStatuses[*].ready}";
const RESTARTS: &str = "{.status.containerStatuses[*].restartCount}";
const WAITING: &str = "{.status.containerStatuses[0].state.waiting['reason','message']}";

#[test]
fn containers_share_a_pod_start_in_order_and_restart_in_place() {
    let cluster = Cluster::new(1, 0);
    cluster.apply(include_str!("pods/life.yaml"));
    cluster.await_value("pod web", READY, "true true");
    let crashing = cluster.get("pod crash", "{.metadata.uid} {.status.podIP}");
    let client = |script: &str| cluster.exec("web -c client", script).ok();
    assert_eq!(client("wget -qO- 127.0.0.1:8080"), "hello");
    cluster.says("get http://$NODE1:8088", "hello");
    assert_eq!(cluster.sh("docker service ps -q default_web_pod | wc -l").ok(), "1");
    assert_eq!(client("hostname -f"), "front.shop.default.svc.cluster.local");
    assert_eq!(client("hostname -i"), cluster.get("pod web", "{.status.podIP}"));
    client("grep old-db /etc/hosts && grep ndots:5 /etc/resolv.conf && grep 77 /proc/sys/net/ipv4/tcp_keepalive_time");

    let call = "kubectl exec web -c client -- timeout 5 wget -qO- web || echo unserved";
    cluster.soon(call, "hello");
    client("rm /pages/ready");
    cluster.await_value("pod web", READY, "false true");
    cluster.soon(call, "unserved");
    client("touch /pages/ready /sick");
    cluster.await_value("pod web", &format!("{RESTARTS} {READY}"), "0 1 true true");
    assert_eq!(client("cat /pages/index.html"), "hello");
    cluster.sh("kubectl logs web -c server >log; grep /started log; grep /stopping log").ok();

    cluster.await_value("job steps", "{.status.succeeded}", "1");
    assert_eq!(cluster.sh("kubectl logs job/steps -c side").ok(), "one side two main late");

    cluster.await_value("pod crash", &format!("{RESTARTS} {READY}"), "2 true");
    assert_eq!(cluster.get("pod crash", "{.metadata.uid} {.status.podIP}"), crashing);
    assert_eq!(cluster.get("pod crash", "{..lastState.terminated.exitCode}"), "7");
    assert_eq!(cluster.sh("kubectl logs crash --previous; kubectl logs crash").ok(), "run 2\nrun 3");
    cluster.soon("kubectl get pod greedy", "Evicted");
}

#[test]
fn a_pod_waits_for_its_secret_and_follows_its_config_map_across_a_daemons_restart() {
    let cluster = Cluster::new(1, 1);
    cluster.apply(include_str!("pods/data.yaml"));
    cluster.await_value("pod app", WAITING, r#"CreateContainerConfigError secret "db" not found"#);
    cluster.sh("kubectl create secret generic db --from-literal password=hunter2").ok();
    cluster.await_value("pod app", READY, "true");
    let app = |script: &str| cluster.exec("app", script).ok();
    cluster.soon("kubectl logs app", "a $(A) $(NONE) {{.X}}");
    assert_eq!(app("echo $TEXT $PASSWORD $KUBERNETES_SERVICE_PORT"), "a $(A) $(NONE) {{.X}} hunter2 443");
    assert_eq!(app("echo $IP $POD_UID"), cluster.get("pod app", "{.status.podIP} {.metadata.uid}"));
    assert_eq!(
        app("cd /var/run/secrets/kubernetes.io/serviceaccount; test -s token -a -s ca.crt && cat namespace"),
        "default"
    );
    assert_eq!(app("touch /data/new /logs/new && stat -c %u:%g /data/logs/node2/new; id -g"), "1000:2000\n3000");
    assert_eq!(app("cat /settings/db/password; stat -Lc ' %a' /settings/db/password"), "hunter2 440");
    app("! touch /settings/new && ! head -c 2000000 /dev/zero >/small/big && rm /small/big && ls /tools/busybox");

    let shown = "docker service inspect default_app_pod; export DOCKER_HOST=$HOST2
        id=$(docker ps -qf name=default_app); docker inspect $id; docker top $id; docker ps --no-trunc";
    assert!(!cluster.sh(shown).ok().contains("hunter2"));
    assert_eq!(cluster.sh(&format!("grep -rlD skip hunter2 {:?}", cluster.lab.data_root(2))).stdout, "");

    cluster.lab.kill_daemon(2);
    cluster.sh(r#"kubectl patch configmap settings -p '{"data": {"colour": "blue", "old": null, "new": "y"}}'"#).ok();
    cluster.sh("kubectl label pod app --overwrite tier=two").ok();
    cluster.soon("kubectl exec app -- cat /about/pod/labels", r#"tier="two""#);
    assert_eq!(app("cd /settings; echo * $(cat colour) $(cat /etc/colour) $colour"), "A colour db new blue red red");
    assert_eq!(cluster.get("pod app", RESTARTS), "0");
    // The command may be killed with its container.
    cluster.exec("app", "touch /small/kept /small/end");
    cluster.await_value("pod app", &format!("{RESTARTS} {READY}"), "1 true");
    assert_eq!(app("echo $colour $(cat /etc/colour) /small/*"), "blue blue /small/kept");

    let refusal = "CreateContainerConfigError container has runAsNonRoot and image will run as root";
    cluster.await_value("pod root", WAITING, refusal);
    cluster.await_value("pod link", "{.status.phase}", "Failed");
    cluster.says("kubectl describe pod link", "escapes the base directory");
    let mounts = "echo mounts=$(skep lab exec --name $LAB node2 -- grep -c /pods/ /proc/mounts)";
    assert_ne!(cluster.sh(mounts).ok(), "mounts=0");
    cluster.sh("kubectl delete pods --all").ok();
    cluster.soon(mounts, "mounts=0");
}

#[test]
fn a_pod_waits_for_its_pull_secret_and_host_path_and_gets_the_newest_image() {
    let cluster =
        Cluster::of(Lab::up(&["--managers", "1", "--workers", "0", "--", "--insecure-registry", "node1:5000"]));
    let _registry = Registry::start_private(&cluster.lab);
    std::fs::write(cluster.folder.path().join("app.tar"), busybox_tar()).unwrap();
    cluster.write("pod.yaml", &include_str!("pods/host.yaml").replace("FOLDER", &cluster.sh("pwd").ok()));
    // The host keeps another image under the name of the pushed one.
    let push = "echo pushed >version; tar -rf app.tar version; docker import app.tar node1:5000/app
        docker login -u bee -p honey node1:5000; docker push node1:5000/app; docker tag busybox node1:5000/app";
    cluster.sh(push).ok();
    cluster.sh("kubectl apply -f pod.yaml").ok();
    cluster.soon("kubectl get pod agent", "ImagePull");
    let login = "--docker-server node1:5000 --docker-username bee --docker-password honey";
    cluster.sh(&format!("kubectl create secret docker-registry login {login}")).ok();
    cluster.soon("kubectl get pod agent -o json", "hostPath type check failed");
    cluster.write("awaited", "found\n");
    cluster.soon("kubectl get pod agent", "Completed");
    assert_eq!(cluster.sh("cat made/part/seen").ok(), format!("found pushed node1 {}", cluster.lab.address(1)));
}
