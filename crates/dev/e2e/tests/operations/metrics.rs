//! Tests of the stored history of CPU and memory usage, of scraping by Prometheus, and of exports to OpenTelemetry.

use serde_json::Value;
use skep_e2e::shell::Shell;
use skep_e2e::{Following, LATER, Lab, eventually};

use crate::operations::setup::{CREATE, Inbox, swarm};

/// Holds 30 MB, and uses a tenth of a core.
const BUSY: &str =
    "--name busy --limit-cpu 0.1 busybox sh -c 'head -c 30000000 /dev/zero >/dev/shm/a; while :; do :; done'";

#[test]
fn usage_outlives_its_node_the_leader_and_a_restart() {
    let Some(shell) = swarm(3, 0) else { return };
    let leader = shell.lab.await_leader(1);
    let [second, third] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    shell.sh(&format!("{CREATE} --constraint node.hostname==node{leader} {BUSY}")).ok();
    let get = |node: usize, path: &str| {
        format!("exec curl -s --unix-socket {} 'http://d/skep/{path}'", shell.lab.socket(node))
    };
    let await_usage = |node: usize| {
        // Samples come sooner for a watcher.
        shell.soon(&get(node, "alerts"), "[");
        let _watch = Following::start(shell.script(&get(node, "watch")));
        eventually(LATER, &format!("node{node} knows the usage"), || {
            let chart: Value =
                serde_json::from_str(&shell.sh(&get(node, "usage?service=busy")).stdout).unwrap_or_default();
            let within = |value: &Value, low, high| value.as_f64().is_some_and(|it| low < it && it < high);
            chart["Points"]
                .as_array()
                .into_iter()
                .flatten()
                .any(|it| within(&it["Cpu"], 0.02, 0.2) && within(&it["Memory"], 2e7, 4e7))
        });
    };
    shell.lab.await_running("busy", 1);
    shell.lab.lab(&["kill", &format!("node{third}")]).ok();

    await_usage(second);
    shell.lab.lab(&["kill", &format!("node{leader}")]).ok();
    // The second reads its file, and the third has never seen a sample.
    shell.lab.on(second, &["pkill", "-f", "^[^ ]+ daemon --"]).ok();
    eventually(LATER, "the history is saved", || shell.lab.data_root(second).join("usage-history").exists());
    for (command, node) in [("kill", second), ("start", second), ("start", third)] {
        shell.lab.lab(&[command, &format!("node{node}")]).ok();
    }
    await_usage(third);
    await_usage(second);
}

#[test]
fn prometheus_finds_and_scrapes_every_node_with_a_token() {
    let Some(shell) = swarm(1, 1) else { return };
    shell
        .sh(&format!(
            "{CREATE} --constraint node.hostname==node2 --container-label 'com.docker.stack.namespace=a\"\n\\' {BUSY}"
        ))
        .ok();
    // The manual's example.
    let page = include_str!("../../../../../docs/reference/monitoring.md");
    let manual = page.split("```").find(|block| block.starts_with("yaml\nscrape_configs:")).unwrap();
    shell.write(
        "prometheus.yml",
        &manual.replace("yaml", "global: { scrape_interval: 2s }").replace("MANAGER", shell.lab.address(1)),
    );
    shell.sh("skep token create prometheus >token").ok();
    let flags = "--config.file prometheus.yml --storage.tsdb.path data --web.listen-address $MACHINE:19090";
    let _prometheus = Following::start(shell.script(&format!("exec prometheus {flags}")));
    let busy = "container_label_com_docker_swarm_service_name=\"busy\"";
    for query in [
        "sum(up) == 2",
        &format!("0.02 < rate(container_cpu_usage_seconds_total{{{busy}}}[8s]) < 0.2"),
        "3e7 < container_memory_working_set_bytes{instance=\"node2\", image=~\"busybox.*\"} < 4e7",
        "node_memory_MemAvailable_bytes * on(instance) group_left(node_name) node_meta > 0",
        "swarm_manager_nodes{state=\"ready\"} == 2",
    ] {
        shell.soon(
            &format!("TO=$MACHINE get http://prometheus:19090/api/v1/query --data-urlencode 'query={query}'"),
            "\"value\"",
        );
    }
}

#[test]
fn traces_and_logs_go_to_an_otlp_endpoint() {
    let variables =
        [("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:4318"), ("OTEL_EXPORTER_OTLP_HEADERS", "key=a%20b")];
    let Some(shell) = Shell::of(Lab::launch(&["--workers", "0"], &variables)) else { return };
    let collector = Inbox::start(&shell.lab, Inbox::http);
    let on_host = "$SKEP lab exec --name $LAB node1 --";
    shell
        .sh(&format!("{on_host} busybox nc -ll -p 4318 -e busybox nc $MACHINE {} >/dev/null 2>&1 &", collector.port))
        .ok();
    shell.soon(&format!("{on_host} ss -ltn"), ":4318");
    let (trace, parent) = ("a".repeat(32), "b".repeat(16));
    shell
        .sh(&format!(
            "skep token create a; curl -s --unix-socket {} -H 'traceparent: 00-{trace}-{parent}-01' http://d/nodes",
            shell.lab.socket(1)
        ))
        .ok();
    collector.gets(&[
        "POST /v1/traces",
        "key: a b",
        &trace,
        &format!("\"parentSpanId\":\"{parent}\",\"name\":\"GET /nodes\""),
    ]);
    collector.gets(&["POST /v1/logs", "token.create", "\"severityNumber\":9", "node1"]);
}
