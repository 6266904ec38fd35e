//! Tests of the containers of a pod: order, restarts, probes, variables and volumes.

use skep_e2e::eventually;

use crate::kubernetes::cluster::Cluster;

const READY: &str = "{.status.containerStatuses[*].ready}";
const RESTARTS: &str = "{.status.containerStatuses[*].restartCount}";
const WAITING: &str = "{.status.containerStatuses[0].state.waiting['reason','message']}";

#[test]
fn containers_share_a_pod_start_in_order_and_restart_in_place() {
    let cluster = Cluster::portable(0);
    cluster.apply(include_str!("pods/life.yaml"));
    cluster.await_value("pod web", READY, "true true");
    cluster.await_value("pod crash", "{.status.phase}", "Running");
    let crashing = cluster.get("pod crash", "{.metadata.uid} {.status.podIP}");
    let client = |script: &str| cluster.exec("web -c client", script).ok();
    assert_eq!(client("wget -qO- 127.0.0.1:8080"), "hello");
    cluster.says("get http://$NODE1:8088", "hello");
    if cluster.is_skep {
        assert_eq!(cluster.sh("docker service ps -q default_web_pod | wc -l").ok(), "1");
    }
    assert_eq!(client("hostname -f"), "front.shop.default.svc.cluster.local");
    assert_eq!(client("hostname -i"), cluster.get("pod web", "{.status.podIP}"));
    client("grep old-db /etc/hosts && grep ndots:5 /etc/resolv.conf && grep 77 /proc/sys/net/ipv4/tcp_keepalive_time");

    leave_the_service_within_two_seconds(&cluster);
    client("touch /pages/ready /sick");
    cluster.await_value("pod web", &format!("{RESTARTS} {READY}"), "1 0 true true");
    assert_eq!(client("cat /pages/index.html"), "hello");
    cluster.sh("kubectl logs web -c server >calls; grep /started calls; grep /stopping calls").ok();

    cluster.await_value("job steps", "{.status.succeeded}", "1");
    assert_eq!(cluster.sh("kubectl logs job/steps -c side").ok(), "one side two main late");

    restart_with_growing_delays(&cluster);
    assert_eq!(cluster.get("pod crash", "{.metadata.uid} {.status.podIP}"), crashing);
    cluster.await_value("pod greedy", "{.status.phase} {.status.reason}", "Failed Evicted");
}

#[test]
fn a_controller_holds_a_pod_by_a_readiness_gate_and_by_a_finalizer() {
    let cluster = Cluster::portable(0);
    cluster.apply(include_str!("pods/gated.yaml"));
    cluster.await_value("pod db-0", READY, "true");
    let limit = "cd /sys/fs/cgroup; cat memory.max 2>/dev/null || cat memory/memory.limit_in_bytes";
    assert_eq!(cluster.exec("db-0", limit).ok(), (64 << 20).to_string());
    let ready_and_unready = "{..addresses[*].targetRef.name}/{..notReadyAddresses[*].targetRef.name}";
    cluster.await_value("endpoints db", ready_and_unready, "/db-0");
    for (status, listed) in [("True", "db-0/"), ("False", "/db-0")] {
        let patch =
            format!(r#"{{"status": {{"conditions": [{{"type": "example.com/warm", "status": "{status}"}}]}}}}"#);
        cluster.sh(&format!("kubectl patch pod db-0 --subresource status -p '{patch}'")).ok();
        cluster.await_value("endpoints db", ready_and_unready, listed);
    }

    let uid = cluster.get("pod db-0", "{.metadata.uid}");
    cluster.sh(r#"kubectl patch pod db-0 -p '{"metadata": {"finalizers": ["example.com/backup"]}}'"#).ok();
    cluster.sh("kubectl delete pod db-0 --wait=false").ok();
    cluster.await_value("pod db-0", "{.metadata.uid} {.status.phase}", &format!("{uid} Failed"));
    cluster.sh(r#"kubectl patch pod db-0 -p '{"metadata": {"finalizers": null}}'"#).ok();
    cluster.await_value("pod db-0", "{.status.phase}", "Running");
    assert_ne!(cluster.get("pod db-0", "{.metadata.uid}"), uid);
}

/// One quick attempt is enough, because a busy machine may delay any of them.
fn leave_the_service_within_two_seconds(cluster: &Cluster) {
    let call = "timeout 5 wget -qO- web";
    eventually(cluster.patience(), "an unready pod is no longer served after 2 s", || {
        cluster.soon(&format!("kubectl exec web -c client -- sh -c 'touch /pages/ready; {call}'"), "hello");
        let until_refused = format!("until {call} 2>&1 | grep refused; do sleep 0.1; done");
        let ran = cluster.exec("web -c client", &format!("rm /pages/ready; timeout 2 sh -c '{until_refused}'"));
        cluster.await_value("pod web", READY, "true false");
        ran.code == 0
    });
}

fn restart_with_growing_delays(cluster: &Cluster) {
    eventually(cluster.patience() * 2, "the fourth run", || {
        cluster.get("pod crash", &format!("{RESTARTS} {READY}")) == "3 true"
    });
    assert_eq!(cluster.get("pod crash", "{..lastState.terminated.exitCode}"), "7");
    cluster.soon("echo [ $(kubectl logs crash --previous), $(kubectl logs crash) ]", "[ run 3, run 4 ]");
    let starts = Vec::from_iter(cluster.exec("crash", "cat /runs/all").ok().lines().flat_map(str::parse::<u64>));
    assert!(starts[2] - starts[1] >= 10 && starts[3] - starts[2] >= 20, "it started in the seconds {starts:?}");
}

#[test]
fn a_pod_waits_for_its_secret_and_follows_its_config_map_across_a_daemons_restart() {
    let cluster = Cluster::portable(1);
    cluster.apply(&include_str!("pods/data.yaml").replace("LAST_NODE", &cluster.last_node()));
    cluster.await_value("pod app", WAITING, r#"CreateContainerConfigError secret "db" not found"#);
    cluster.sh("kubectl create secret generic db --from-literal password=hunter2").ok();
    cluster.await_value("pod app", READY, "true");
    check_variables_and_volumes(&cluster);

    cluster.soon("kubectl logs slow -c init", "init\n");
    cluster.kill_agent();
    change_the_config_map(&cluster);
    // The command may be killed with its container.
    cluster.exec("slow -c init", "touch /work/go");
    cluster.await_value("pod slow", READY, "true");
    cluster.kill_agent();
    relabel(&cluster, "three");
    assert_eq!(cluster.exec("slow", "cat /work/story").ok(), "init\nmain");
    assert_eq!(cluster.get("pods app slow", "{..restartCount}"), "1 0 0");

    let refusal = "CreateContainerConfigError container has runAsNonRoot and image will run as root";
    cluster.soon(&format!("kubectl get pod root -o \"jsonpath={WAITING}\""), refusal);
    if cluster.is_skep {
        cluster.await_value("pod link", "{.status.phase}", "Failed");
        cluster.says("kubectl describe pod link", "escapes the base directory");
        the_host_keeps_no_secret_and_no_mount(&cluster);
    } else {
        cluster.await_value("pod link", "{.status.phase} {..waiting.reason}", "Pending CreateContainerConfigError");
    }
}

fn check_variables_and_volumes(cluster: &Cluster) {
    let app = |script: &str| cluster.exec("app", script).ok();
    cluster.soon("kubectl logs app", "a $(A) $(NONE) {{.X}}");
    assert_eq!(app("echo $TEXT $PASSWORD $KUBERNETES_SERVICE_PORT"), "a $(A) $(NONE) {{.X}} hunter2 443");
    assert_eq!(
        app("echo $IP $POD_UID $NODE"),
        cluster.get("pod app", "{.status.podIP} {.metadata.uid} {.spec.nodeName}")
    );
    assert_eq!(
        app("cd /var/run/secrets/kubernetes.io/serviceaccount; test -s token -a -s ca.crt && cat namespace"),
        "default"
    );
    assert_eq!(app("touch /data/new /logs/new && stat -c %u:%g /data/logs/$NODE/new; id -g"), "1000:2000\n3000");
    cluster.exec("app", "touch /new").fails("Read-only file system");
    await_output(cluster, "cat /settings/db/password; stat -Lc ' %a' /settings/db/password", "hunter2 440");
    app("! touch /settings/new && ! head -c 2000000 /dev/zero >/small/big && rm /small/big");
}

#[track_caller]
fn await_output(cluster: &Cluster, script: &str, wanted: &str) {
    let what = format!("`{script}` prints {wanted:?}");
    eventually(cluster.patience(), &what, || cluster.exec("app", script).stdout.contains(wanted));
}

/// Returns when the node has seen the new label.
fn relabel(cluster: &Cluster, tier: &str) {
    cluster.sh(&format!("kubectl label pod app --overwrite tier={tier}")).ok();
    await_output(cluster, "cat /about/pod/labels", &format!("tier={tier:?}"));
}

fn change_the_config_map(cluster: &Cluster) {
    let app = |script: &str| cluster.exec("app", script).ok();
    cluster.sh(r#"kubectl patch configmap settings -p '{"data": {"colour": "blue", "old": null, "new": "y"}}'"#).ok();
    relabel(cluster, "two");
    assert_eq!(app("cd /settings; echo * $(cat colour) $(cat /etc/colour) $colour"), "A colour db new blue red red");
    // All files change in one step, because they are behind one link.
    assert_eq!(app("cd /settings; test -L ..data && readlink colour && readlink new"), "..data/colour\n..data/new");
    assert_eq!(cluster.get("pod app", RESTARTS), "0");
    cluster.exec("app", "touch /small/kept /small/end");
    cluster.await_value("pod app", &format!("{RESTARTS} {READY}"), "1 true");
    assert_eq!(app("echo $colour $(cat /etc/colour) /small/*"), "blue blue /small/kept");
}

fn the_host_keeps_no_secret_and_no_mount(cluster: &Cluster) {
    let shown = "docker service inspect default_app_pod; export DOCKER_HOST=$HOST2
        id=$(docker ps -qf name=default_app); docker inspect $id; docker top $id; docker ps --no-trunc";
    assert!(!cluster.sh(shown).ok().contains("hunter2"));
    assert_eq!(cluster.sh(&format!("grep -rlD skip hunter2 {:?}", cluster.lab.data_root(2))).stdout, "");

    let mounts = "echo mounts=$(skep lab exec --name $LAB node2 -- grep -c /pods/ /proc/mounts)";
    assert_ne!(cluster.sh(mounts).ok(), "mounts=0");
    cluster.sh("kubectl delete pods --all").ok();
    cluster.soon(mounts, "mounts=0");
}

#[test]
fn a_pod_follows_redirects_and_annotations_leaves_a_message_and_ends_at_its_deadline() {
    let cluster = Cluster::portable(0);
    cluster.apply(include_str!("pods/ends.yaml"));
    cluster.await_value("pod words", "{.status.phase} {..terminated.message}", "Failed written logged");

    cluster.await_value("pod app", READY, "true");
    assert!(cluster.get("pod app", "{..imageID}").contains("sha256:"));
    let name = "app.shop.default.svc.cluster.local";
    assert_eq!(cluster.exec("app", "hostname; hostname -f").ok(), format!("{name}\n{name}"));
    cluster.exec("app", "rm /tmp/login/index.html").ok();
    cluster.await_value("pod app", READY, "false");

    cluster.sh("kubectl annotate pod app role=primary").ok();
    await_output(&cluster, "cat /about/notes", r#"role="primary""#);
    cluster.sh(r#"kubectl patch pod app -p '{"spec": {"activeDeadlineSeconds": 1}}'"#).ok();
    cluster.await_value("pod app", "{.status.phase} {.status.reason}", "Failed DeadlineExceeded");
}
