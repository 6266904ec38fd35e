//! Tests of logs, exec, attach and port-forward for a pod on another host, with kubectl and k9s.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use skep_e2e::{Following, LATER, eventually};

use crate::kubernetes::cluster::Cluster;

const ECHO: &str = "
apiVersion: v1
kind: Pod
metadata: {name: echo, labels: {app: echo}}
spec:
  nodeSelector: {kubernetes.io/hostname: LAST_NODE}
  volumes: [{name: shared, emptyDir: {}}]
  containers:
  - name: main
    image: busybox
    imagePullPolicy: Never
    command: [sh, -c, 'seq 3; echo listening; exec nc -ll -p 7 -e cat']
    readinessProbe: {tcpSocket: {port: 7}, periodSeconds: 1}
  - name: twice
    image: busybox
    imagePullPolicy: Never
    volumeMounts: [{name: shared, mountPath: /shared}]
    command:
    - sh
    - -c
    - |
      if [ -e /shared/end ]; then echo second; exec sleep 999; fi
      echo first; until [ -e /shared/end ]; do sleep 0.1; done; sleep 1; seq 5000
---
apiVersion: v1
kind: Service
metadata: {name: echo}
spec: {selector: {app: echo}, ports: [{port: 70, targetPort: 7}]}
";

#[test]
fn kubectl_and_k9s_reach_containers_on_another_host() {
    let cluster = Cluster::portable(1);
    cluster.apply(&ECHO.replace("LAST_NODE", &cluster.last_node()));
    cluster.sh("kubectl wait --for condition=Ready pod/echo --timeout 60s").ok();
    logs_have_options_and_end_with_their_run(&cluster);
    commands_get_input_and_a_terminal(&cluster);
    twenty_connections_are_forwarded_at_once(&cluster);
    kubectl_shows_the_pod(&cluster);
    k9s_shows_pods_logs_a_shell_and_secrets(&cluster);

    cluster.soon("kubectl logs echo -c twice", "second");
    assert_eq!(cluster.sh("kubectl logs echo -c twice").ok(), "second");
    assert_eq!(cluster.sh("kubectl logs echo -c twice --previous --tail 2").ok(), "4999\n5000");
    if cluster.is_skep {
        cluster.soon("kubectl top pod echo", "Mi");
        cluster.soon("kubectl top node node2", "Mi");
        a_docker_service_is_reached_and_tokens_limit_shells(&cluster);
    }
}

fn a_docker_service_is_reached_and_tokens_limit_shells(cluster: &Cluster) {
    let plain = "--name plain --constraint node.hostname==node1 busybox sh -c 'echo up; sleep 999'";
    cluster.sh(&format!("docker service create -d --no-resolve-image {plain}")).ok();
    cluster.soon("kubectl logs deploy/plain", "up\n");
    cluster.says("kubectl describe all >/dev/null; kubectl get all", "deployment.apps/plain");
    assert_eq!(cluster.exec("deploy/plain", "echo in").ok(), "in");

    cluster.sh("skep kubeconfig --name brief --role operator:default >brief").ok();
    cluster.sh("kubectl --kubeconfig brief exec deploy/plain -- true").fails("does not belong to the stack");
    let mut shell =
        Following::start(cluster.script("exec kubectl --kubeconfig brief exec echo -- sh -c 'echo in; sleep 99'"));
    shell.await_text("in");
    cluster.sh("skep token rm brief").ok();
    shell.await_end();
}

fn logs_have_options_and_end_with_their_run(cluster: &Cluster) {
    assert_eq!(cluster.sh("kubectl logs echo --tail 2 --since 1h").ok(), "3\nlistening");
    assert_eq!(cluster.sh("kubectl logs echo --follow --limit-bytes 3").ok(), "1\n2");
    assert_eq!(cluster.sh("kubectl logs echo --since-time 2200-01-01T00:00:00Z").ok(), "");
    cluster.says("kubectl logs echo --timestamps", "Z listening");
    cluster.sh("kubectl logs echo --previous").fails("previous terminated container");
    let mut log = Following::start(cluster.command(&["logs", "echo", "-c", "twice", "--follow"]));
    log.await_text("first");
    cluster.exec("echo -c twice", "touch /shared/end").ok();
    assert_eq!(log.await_end(), 0);
    log.await_text("5000\n");
    assert_eq!(log.seen().lines().flat_map(str::parse::<u32>).count(), 5000);
}

fn commands_get_input_and_a_terminal(cluster: &Cluster) {
    let ran = cluster.exec("echo -c main", "echo out; echo err >&2; exit 7");
    assert!(ran.code == 7 && ran.stdout == "out\n" && ran.stderr.starts_with("err\n"), "{ran:?}");
    assert_eq!(cluster.sh("seq 1000 | kubectl exec -i echo -- wc -l").ok(), "1000");
    cluster.sh("kubectl exec echo -- no-such-program").fails("not found");
    cluster.sh("head -c 100000000 /dev/urandom >big").ok();
    cluster.sh("kubectl cp big echo:/tmp/big; kubectl cp echo:/tmp/big back; cmp big back").ok();
    let run = "kubectl run once --rm -i --restart Never --image busybox --image-pull-policy Never";
    let overrides = serde_json::json!({"spec": {"nodeName": cluster.last_node()}});
    cluster.says(&format!("echo hello | {run} --overrides '{overrides}' -- tr a-z A-Z"), "HELLO");
    cluster.soon("kubectl get pod once", "NotFound");

    let terminal = Terminal::open(cluster, "shell", "kubectl exec -it echo -- sh");
    terminal.press("'while sleep 0.1; do stty size; done' Enter", "40 160");
}

fn twenty_connections_are_forwarded_at_once(cluster: &Cluster) {
    for uses_websocket in ["true", "false"] {
        let mut command = cluster.command(&["port-forward", "--address", "127.0.0.1", "service/echo", ":70"]);
        command.env("KUBECTL_PORT_FORWARD_WEBSOCKETS", uses_websocket);
        let forward = Following::start(command);
        forward.await_text("-> 7");
        let address = forward.seen().split_whitespace().nth(2).expect("Forwarding from ADDRESS").to_owned();
        let connections = Vec::from_iter((0..20_u8).map(|number| {
            let mut connection = TcpStream::connect(&address).expect("kubectl listens");
            connection.set_read_timeout(Some(LATER)).expect("a timeout");
            connection.write_all(&[number; 40_001]).expect("kubectl reads");
            connection.read_exact(&mut [0]).expect("the pod answers while the others are open");
            (number, connection)
        }));
        for (number, mut connection) in connections {
            connection.shutdown(Shutdown::Write).expect("an open connection");
            let mut rest = Vec::new();
            connection.read_to_end(&mut rest).expect("the pod closes");
            assert!(rest == [number; 40_000], "connection {number} got {} bytes", rest.len());
        }
    }
}

fn kubectl_shows_the_pod(cluster: &Cluster) {
    let all = cluster.sh("kubectl get all -o wide").ok();
    assert!(["pod/echo", &cluster.last_node(), "service/echo"].iter().all(|text| all.contains(text)), "{all}");
    cluster.sh("kubectl describe all; kubectl describe nodes").ok();
    cluster.says("kubectl events --for pod/echo", "Scheduled");
}

fn k9s_shows_pods_logs_a_shell_and_secrets(cluster: &Cluster) {
    cluster.sh("kubectl create secret generic password --from-literal a=b; mkdir k9s").ok();
    cluster.write("k9s/config.yaml", "k9s: {skipLatestRevCheck: true}");
    let k9s =
        Terminal::open(cluster, "k9s", "K9S_CONFIG_DIR=k9s k9s --splashless --logFile k9s/log -n default -c pods");
    k9s.await_text(&cluster.last_node());
    k9s.press("Enter", "twice");
    k9s.press("l", "listening");
    k9s.press("Escape", "twice");
    k9s.press("s", "/ #");
    k9s.press("'echo $((6 * 7))th' Enter", "42th");
    k9s.press("exit Enter", "twice");
    k9s.press(":secrets Enter", "password");
}

/// A program in a tmux of its own.
struct Terminal<'a> {
    cluster: &'a Cluster,
    tmux: String,
}

impl<'a> Terminal<'a> {
    fn open(cluster: &'a Cluster, name: &str, command: &str) -> Self {
        let tmux = format!("tmux -S {name}.sock");
        cluster.sh(&format!("SHELL=/bin/sh {tmux} new-session -d -x 160 -y 40 'TERM=xterm-256color {command}'")).ok();
        Self { cluster, tmux }
    }

    #[track_caller]
    fn press(&self, keys: &str, then: &str) {
        self.cluster.sh(&format!("{} send-keys {keys}", self.tmux)).ok();
        self.await_text(then);
    }

    #[track_caller]
    fn await_text(&self, text: &str) {
        eventually(LATER, &format!("{text:?} on the screen"), || self.screen().contains(text));
    }

    fn screen(&self) -> String {
        self.cluster.sh(&format!("{} capture-pane -p", self.tmux)).stdout
    }
}

impl Drop for Terminal<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.screen());
        }
        self.cluster.sh(&format!("{} kill-server", self.tmux));
    }
}
