//! Tests of which `skep volume` commands each role may use. The placement and moves of volumes are tested in
//! `volume_homes`.

use crate::operations::setup::{CREATE, swarm};

#[test]
fn volumes_are_listed_moved_forgotten_and_promoted_by_those_who_may() {
    let Some(mut shell) = swarm(1, 1) else { return };
    let stack = "com.docker.stack.namespace=shop";
    let options = format!("--name shop_db --label {stack} --mount src=shop_data,dst=/data,volume-label={stack}");
    shell.change("docker node update --availability pause node2");
    let program = "busybox sh -c 'echo start >>/data/log; exec sleep 1d'";
    shell.sh(&format!("{CREATE} --init --constraint node.labels.db!=no {options} {program}")).ok();
    let listed = "skep volume ls --format '{{.Name}} {{.Home}} {{.State}} {{.UsedBy}} [{{.Copies}}]'";
    let starts = "docker exec shop_db.1 grep -c start /data/log";
    shell.soon(starts, "1");
    shell.soon(listed, "shop_data node1 ready shop_db []");
    shell.says("SKEP_COMPLETE=bash _CLAP_COMPLETE_INDEX=3 skep -- skep volume move s", "shop_data");
    shell.says("skep explain shop_db", "The volume shop_data has its home on node1.");
    shell.soon("skep volume move shop_data node2", "node2 takes no tasks");
    shell.change("docker node update --availability active node2");
    shell.soon("skep volume ls --drain node1", "moves to node2");

    shell.export("DOCKER_CONFIG", &shell.sh("pwd").ok());
    shell.sh("docker context create tls --docker host=tcp://$NODE1:443,ca=ca.pem").ok();
    let acting_as = |role: &str| {
        let token = shell.sh(&format!("skep token create {} --role {role}", role.replace(':', "-"))).ok();
        format!("SKEP_TOKEN={token} skep volume -c tls")
    };
    let [reader, stranger, operator] = ["read-only", "operator:bank", "operator:shop"].map(acting_as);
    shell.says(&format!("{reader} inspect shop_data"), "Its data is on node1.");
    shell.sh(&format!("{reader} move shop_data node2")).fails("it needs the role operator");
    shell.sh(&format!("{stranger} move shop_data node2")).fails("belongs to the stack \"shop\"");
    shell.sh(&format!("{operator} forget --force shop_data")).fails("it needs the role admin");
    shell.says(&format!("{operator} move shop_data node2"), "shop_data is on node2 now.");
    shell.soon(starts, "2");
    shell.soon("skep volume inspect shop_data | grep 'Other copy: *node1: set aside'", "to be removed in 24 hours");
    shell.says(
        "get --unix-socket ${DOCKER_HOST#unix://} http://skep/metrics",
        "skep_volume_moving{volume=\"shop_data\"} 0",
    );

    // Only the leader knows the constraints, so this refusal comes while the command waits.
    shell.change("docker node update --label-add db=no node1");
    shell.sh("skep volume move shop_data node1").fails("volume shop_data was not moved: node1 cannot run");
    shell.sh("skep volume promote --force shop_data node1").fails("is up and has the data");
    shell.sh("skep volume forget --force shop_data").fails("the task shop_db.1 uses it");
    shell.change("docker service scale -d shop_db=0");
    shell.soon("skep volume forget shop_data </dev/null 2>&1 || :", "use --yes");
    shell.says("skep volume forget --force shop_data 2>&1", "set aside, not deleted");
    shell.soon("skep volume inspect shop_data", "node2: set aside");
    shell.says("skep volume promote --force shop_data node2 2>&1", "that node2 set aside");
    shell.change("docker service scale -d shop_db=1");
    shell.soon(starts, "3");
    shell.says("skep volume forget --force shop_data --node node1 2>&1", "for good");
    shell.soon(listed, "shop_data node2 ready shop_db []");

    // The hosts' reports and the leader's own writes leave no line.
    let audit = "get --unix-socket ${DOCKER_HOST#unix://} http://skep/skep/audit";
    let actions = shell.sh(&format!(r#"{audit} | grep -io '"what":"[a-z-]*volume[^"]*' | cut -d '"' -f 4 | tac"#)).ok();
    assert_eq!(actions, "volume.move\nvolume.move\nvolume.forget\nvolume.promote\nvolume.discard");
}
