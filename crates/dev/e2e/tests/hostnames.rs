//! Tests of a service's `hostname:` as a DNS name.

use skep_e2e::{LATER, Lab, eventually};

// conformance: works | docker service create --hostname: a name on the task's own networks, on every host
#[test]
fn a_hostname_resolves_on_the_networks_of_its_task_and_nowhere_else() {
    let lab = Lab::swarm(1, 1);
    lab.give_busybox();
    lab.docker(1, "network create -d overlay own").ok();
    lab.docker(1, "network create -d overlay other").ok();
    for (name, node, flags) in [
        ("db", 2, "--network own --hostname db-{{.Task.Slot}}"),
        ("peer", 1, "--network own"),
        ("stranger", 2, "--network other"),
    ] {
        let common = "-d --no-resolve-image --endpoint-mode dnsrr --stop-signal KILL";
        lab.docker(1, &format!("service create {common} --name {name} --constraint node.hostname==node{node} {flags} busybox sleep 1000")).ok();
        lab.await_running(name, 1);
    }
    let container = |node, service: &str| lab.docker(node, &format!("ps -q -f name=^{service}.1")).ok();
    let addresses = |node, service| -> Vec<String> {
        let answer = lab.docker(node, &format!("exec {} nslookup -type=a -timeout=1 db-1.", container(node, service)));
        answer.stdout.lines().filter_map(|line| line.strip_prefix("Address: ")).map(str::to_owned).collect()
    };
    let resolves = || {
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        let address = lab.docker_words(2, &["inspect", "-f", format, &container(2, "db")]).stdout;
        addresses(1, "peer") == [address.trim()]
    };
    eventually(LATER, "the hostname resolves on another host", resolves);
    assert_eq!(addresses(2, "stranger"), [""; 0]);
    let first = container(2, "db");
    lab.docker(1, "service update -d --force db").ok();
    eventually(LATER, "the hostname passes to the replacement", || container(2, "db") != first && resolves());
}
