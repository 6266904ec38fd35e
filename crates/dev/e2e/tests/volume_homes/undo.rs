//! Tests that volume data which a command has removed or replaced can be brought back.

use crate::volume_homes::swarm::Swarm;

#[test]
fn a_removed_volume_is_listed_and_comes_back_also_after_a_task_has_started_empty() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    let lab = &swarm.lab;
    swarm.create("db", "rows", "--constraint node.hostname==node2 --stop-signal KILL busybox sleep 1d");
    let await_files = |files: &str| swarm.soon("echo [$(docker exec db.1 ls /data)]", &format!("[{files}]"));
    let write =
        |files: &str| swarm.soon(&format!("docker exec -w /data db.1 touch {files} && echo written"), "written");
    write("orders .orders.skep-replaced-0123abcd");

    swarm.change("docker service scale --detach db=0");
    swarm.soon("echo [$(docker -H $HOST2 ps --all --quiet)]", "[]");
    assert_eq!(lab.docker(2, "volume ls --quiet --filter dangling=true").ok(), "");
    lab.docker(2, "volume rm rows").ok();
    swarm.soon("skep volume ls --format '{{.Name}} {{.State}} {{.Copies}}'", "rows removed node2");
    swarm.soon("skep volume ls | grep -o '(older on node2)'", "(older on node2)");
    let facts = swarm.sh("skep volume inspect rows").ok();
    assert!(!facts.contains("to be removed"), "no backup has the data: {facts}");
    swarm.change("docker service scale --detach db=1");
    write("later");
    await_files("later");
    for files in ["orders", "later", "orders"] {
        swarm.sh("skep volume undo rows").ok();
        await_files(files);
    }
    swarm.soon("skep explain db", "is kept as .orders.skep-replaced-0123abcd");

    swarm.sh("skep volume purge rows").fails("--yes");
    swarm.sh("skep volume purge --force rows").ok();
    swarm.sh("skep volume undo rows").fails("no copy of it is set aside");
    await_files("orders");

    lab.docker(2, "swarm leave").fails("This node is the home of the volume rows");
    lab.docker(2, "swarm leave --force").ok();
    swarm.await_volume("rows", 2, "unreachable");
    swarm.sh("docker node rm node2").fails("node2 is the home of the volume rows");
    swarm.sh("docker node rm --force node2").ok();
    lab.docker(2, "volume rm rows").fails("may be the only copy");
    // `docker compose down --volumes` always forces.
    lab.docker(2, "volume rm --force rows").ok();
    let token = swarm.sh("docker swarm join-token --quiet worker").ok();
    lab.docker(2, &format!("swarm join --token {token} {}:2377", lab.address(1))).ok();
    swarm.soon("skep volume undo rows && echo undone", "undone");
    await_files("orders");
}

#[test]
fn an_update_puts_an_empty_volume_in_the_place_of_data_only_if_a_label_names_that() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    swarm.create("db", "rows", "--stop-signal KILL busybox sleep 1d");
    swarm.soon("docker exec db.1 touch /data/orders && echo written", "written");
    let swap = "docker service update --detach --mount-add src=other,dst=/data db";
    swarm.sh(swap).fails("would get the new, empty volume other. Its data is in the volume rows on node");
    swarm.says(&format!("{swap} --label-add skep.volume.leave=rows"), "Its data stays in the volume rows");
    swarm.soon("docker exec db.1 sh -c 'test ! -e /data/orders && touch /data/later' && echo written", "written");
    swarm.sh("docker service rollback --detach db").fails("--label-add skep.volume.leave=other");
    let back = "docker service update --detach --mount-add src=rows,dst=/data --label-add skep.volume.leave=other db";
    swarm.soon(back, "Its data stays in the volume other");
    swarm.soon("docker exec db.1 ls /data", "orders");
}

#[test]
fn an_update_names_the_folder_or_the_anonymous_volume_that_an_empty_volume_would_replace() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    let mounts = "--mount type=bind,src=$PWD/rows,dst=/data --mount dst=/cache";
    swarm.sh(&format!("mkdir rows; docker service create --detach --name db {mounts} busybox sleep 1d")).ok();
    swarm.soon("docker exec db.1 touch /data/orders && echo written", "written");
    swarm.soon("docker service ps db", "Running");
    swarm.soon("docker service update --detach --mount-add src=cache,dst=/cache db", "in an anonymous volume");
    swarm.soon("docker service update --detach --mount-add src=fresh,dst=/data db 2>&1", "is in the host's folder");
}

#[test]
fn after_a_move_undo_names_the_copy_of_an_earlier_mistake() {
    let Some(swarm) = Swarm::start(&[]) else { return };
    swarm.sh("mkdir right wrong; touch right/orders wrong/junk; skep volume import rows right --node node2").ok();
    swarm.sh("skep volume import rows wrong --replace; skep volume move rows node3").ok();
    swarm.soon("skep volume inspect rows | grep -c 'node2: set aside'", "2");
    // The other one is the only copy of its data.
    swarm.soon("skep volume inspect rows | grep -c 'to be removed in'", "1");
    let refusal = swarm.sh("skep volume undo rows").fails("a move left");
    let (before, _) = refusal.split_once("` goes further back").expect("the earlier copy");
    let (_, command) = before.rsplit_once('`').expect("its command");
    swarm.sh(command).ok();
    swarm.soon("skep volume export rows - | tar -t", "orders");
}
