//! Tests of hosts behind one-to-one NAT, as in most clouds. Such a host is reached at a public address that is on none
//! of its interfaces.

use skep_e2e::shell::Shell;
use skep_e2e::{Lab, busybox_tar};

/// Asserts that the tasks of the global service `service` on all hosts reach each other.
fn assert_tasks_reach_each_other(shell: &Shell, service: &str) {
    shell.lab.await_running(service, shell.lab.size());
    let script = format!(
        r#"task() {{ docker -H $1 ps -qf name=^{service}; }}
        for to in $HOST1 $HOST2 $HOST3; do
            address=$(docker -H $to inspect -f '{{{{.NetworkSettings.Networks.{service}.IPAddress}}}}' $(task $to))
            for from in $HOST1 $HOST2 $HOST3; do docker -H $from exec $(task $from) ping -qc1 -W1 -s3000 $address; done
        done
        echo all are reached"#
    );
    shell.soon(&script, "all are reached");
}

#[test]
fn overlays_the_mesh_images_and_the_doctor_work_with_a_manager_and_a_worker_behind_nat() {
    let Some(shell) = Shell::of(Lab::up(&["--nat", "node1,node2"])) else { return };
    let lab = &shell.lab;
    // Only a worker behind NAT has the image.
    lab.docker_with_input(2, &["import", "-", "box"], &busybox_tar()).ok();
    shell
        .sh("docker network create -d overlay plain; docker network create -d overlay --opt encrypted sealed
            create() { name=$1; shift; docker service create -d --stop-signal KILL --name $name \"$@\"; }
            create plain --mode global --network plain box sleep 600
            create sealed --mode global --network sealed box sleep 600
            create web -p 8080:80 --constraint node.hostname==node2 skep/whoami")
        .ok();
    // conformance: works | docker swarm init and join --advertise-addr behind one-to-one NAT
    assert_tasks_reach_each_other(&shell, "plain");
    assert_tasks_reach_each_other(&shell, "sealed");
    for node in 1..=3 {
        shell.soon(
            &format!("TO=$NODE{node}; get -m 2 http://web:8080"),
            &format!("RemoteAddr: {}:", lab.machine_address()),
        );
    }
    shell.soon("skep network doctor", "No problems found");

    // The manager shares images, too, and a new daemon takes the overlays over.
    lab.lab(&["restart", "node1", "node2"]).ok();
    let id = lab.docker_with_input(1, &["import", "-c", "ENV OTHER=1", "-", "other"], &busybox_tar()).ok();
    for node in ["$HOST2", "$HOST3"] {
        shell.soon(&format!("docker -H {node} pull -q other@{id} && echo pulled"), "pulled\n");
    }
    assert_tasks_reach_each_other(&shell, "sealed");
}

#[test]
fn workers_behind_nat_join_with_and_without_addresses_and_one_becomes_the_leader() {
    let Some(shell) = Shell::of(Lab::up(&["--no-swarm", "--nat", "node2,node3"])) else { return };
    let lab = &shell.lab;
    lab.give_busybox();
    shell
        .sh("docker swarm init --advertise-addr $NODE1; token=$(docker swarm join-token -q worker)
            docker -H $HOST2 swarm join --token $token $NODE1
            docker -H $HOST3 swarm join --token $token --advertise-addr $NODE3 --listen-addr 10.92.3.2 $NODE1
            docker network create -d overlay plain
            docker service create -d --stop-signal KILL --name plain --mode global --network plain busybox sleep 600")
        .ok();
    assert_tasks_reach_each_other(&shell, "plain");

    lab.change(1, "node promote node2");
    let managers = "docker -H $HOST2 node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}'";
    shell.soon(managers, "node2 Ready Reachable");
    lab.change(2, "node demote node1");
    shell.soon(managers, "node2 Ready Leader");
    lab.lab(&["restart", "node2"]).ok();
    shell.soon("docker -H $HOST2 node inspect self -f {{.ManagerStatus.Addr}}", &format!("{}:2377", lab.address(2)));
    shell.soon("docker -H $HOST2 service create -d --name late --mode global skep/whoami && echo made", "made");
    shell.soon("docker -H $HOST2 service ls -f name=late", "3/3");
}
