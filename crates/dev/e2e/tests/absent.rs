//! Tests of requests for Docker features that skep lacks. Each request must get status 501 with a message that says the
//! feature is missing, and must change nothing.

use skep_e2e::Lab;

#[test]
fn missing_features_are_reported() {
    let lab = Lab::swarm(1, 0);
    if lab.is_dockerd() {
        return;
    }
    lab.give_busybox();
    lab.docker(1, "create --name box busybox true").ok();
    lab.docker(1, "network create --driver overlay --attachable over").ok();
    // conformance: absent | docker search | 501
    // conformance: absent | docker service create --log-driver awslogs, splunk, … | 501
    // conformance: absent | docker secret create --driver | 501
    // conformance: absent | docker network create --driver overlay with two IPv4 subnets, --config-from, --ipam-driver | 501
    for line in [
        "search anything",
        "service create --detach --name sys --log-driver splunk busybox",
        "secret create --driver vault key",
        "network create --driver overlay --subnet 10.51.0.0/24 --subnet 10.52.0.0/24 two",
        "network create --driver overlay --config-from plan from",
        "network create --driver overlay --ipam-driver mine driven",
    ] {
        let ran = lab.docker(1, line);
        assert!(ran.code != 0, "{line} succeeded: {}", ran.stdout);
        let says_so = ["not implemented yet", "not there yet", "not supported"];
        assert!(says_so.iter().any(|words| ran.stderr.contains(words)), "{line}: {}", ran.stderr);
    }
    assert_eq!(lab.docker_words(1, &["ps", "-a", "--format", "{{.Names}}"]).ok(), "box");
    assert_eq!(lab.docker(1, "service ls -q").ok(), "");
    assert_eq!(lab.docker(1, "secret ls -q").ok(), "");
    // conformance: differs | docker service create --isolation process, --stop-grace-period -1s | refused; in Docker only the tasks are rejected
    lab.docker(1, "service create --detach --isolation process busybox").fails("Unsupported isolation: \"process\"");
    lab.docker(1, "service create --detach --stop-grace-period -1s busybox")
        .fails("stop-grace-period cannot be negative");
    // conformance: differs | docker secret create with an unknown --template-driver | refused; in Docker only the tasks are rejected
    lab.docker(1, "secret create --template-driver none key /etc/hostname").fails("unrecognized template type");
    assert_eq!(lab.docker_words(1, &["network", "ls", "-q", "--filter", "driver=overlay"]).ok().lines().count(), 2);
}
