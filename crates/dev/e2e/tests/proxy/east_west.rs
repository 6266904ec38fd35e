//! Tests of HTTP calls from one service to another through skep's built-in proxy, which authorizes, encrypts and
//! balances the calls.

use skep_e2e::Following;

use crate::proxy::load::update;
use crate::proxy::swarm::Swarm;

fn from(service: &str, script: &str) -> String {
    format!("docker exec $(docker ps -qf name=^{service}) sh -c '{script}'")
}

#[test]
fn calls_are_authorized_encrypted_balanced_and_split() {
    let Some(swarm) = Swarm::start(1, 1) else { return };
    let allow = "'skep.east-west.allow=Caller(`shop`) || Method(`GET`) && PathPrefix(`/public`)'";
    swarm.create("web", 2, &format!("--constraint node.hostname==node2 -l skep.east-west=80 -l {allow}"));
    for name in ["shop", "other"] {
        swarm.create(name, 1, "--constraint node.hostname==node1");
    }
    swarm.soon(&from("shop", "wget -qO- --header X-Skep-Caller:boss web"), "> x-skep-caller: shop");
    swarm.soon(&from("other", "wget -qO- web/public"), "> x-skep-caller: other");
    for refused in ["web", "web/public/../private", "--post-data x web/public", "--header X-Skep-Caller:shop web"] {
        swarm.says(&from("other", &format!("wget -qO- {refused}")), "403");
    }
    swarm.says(&from("shop", "wget -qO- tasks.web"), "Connection refused");
    swarm.says("docker run --rm --network net echo wget -qO- web/public", "403");
    swarm.says("get web", "curl: (7)");

    let capture =
        format!("exec $SKEP lab exec --name {} node2 -- tcpdump -lnA -i eth0 udp port 4789 2>&1", swarm.lab.name());
    let packets = Following::start(swarm.script(&capture));
    packets.await_text("listening on");
    swarm.soon(&from("shop", "wget -qO- web/confidential web/confidential | grep ^task | sort -u | wc -l"), "2");
    swarm.create("plain", 1, "--constraint node.hostname==node2");
    swarm.soon(&from("shop", "wget -qO- plain/readable"), "name=plain");
    packets.await_text("readable");
    assert!(!packets.seen().contains("confidential"));
    swarm.lab.on(2, &["pkill", "-x", "tcpdump"]).ok();

    let calls =
        "until [ -e /end ]; do wget -qO /dev/null --post-data x web && echo ok || echo lost; usleep 10000; done";
    let mut calls = Following::start(swarm.script(&from("shop", calls)));
    calls.await_text("ok");
    // One of the new tasks never listens, and the other one late.
    update(
        &swarm,
        r#"--update-parallelism 0 --env-add 'S={{.Task.Slot}}' --args "sh -c 'sleep \$((S * 999 - 998)); exec $SERVER'""#,
    );
    swarm.sh(&from("shop", "for i in 1 2 3 4; do wget -qO- --post-data x web || exit; done; touch /end")).ok();
    calls.await_end();
    assert!(!calls.seen().contains("lost"));

    swarm.create("canary", 1, "-l skep.east-west=80");
    swarm.sh("docker service update -d --label-add skep.east-west.split=web:3,canary:1 --label-add skep.east-west.timeout=2s web").ok();
    swarm.soon(&from("shop", "for i in $(seq 28); do wget -qO- web; done | grep -c name=canary"), "7");
    swarm.says(&from("shop", "wget -qO- web/?wait=9000"), "504");
    swarm.sh("docker service update -d $(printf ' --label-rm skep.east-west%s' '' .allow .split .timeout) web").ok();
    swarm.soon(&from("other", "wget -qO- web"), "name=web");
}
