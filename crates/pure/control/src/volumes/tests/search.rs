//! Tests that a task never starts on an empty or outdated volume or bind mount while another node has the current data.

use skep_model::data::volume::mounts::{FOLDERS_LABEL, REPLICAS_LABEL, SCOPE_LABEL};
use skep_model::data::volume::search::SearchOutcome;
use skep_model::nodes::node::Availability;
use skep_model::services::task::MountKind;

use super::*;
use crate::tests::replicas;

const FOLDER: &str = "/srv/db";

fn bind(spec: &mut ServiceSpec) {
    let bind = Mount { kind: MountKind::Bind, source: FOLDER.into(), target: "/db".into(), ..Mount::default() };
    spec.task.container.mounts.push(bind);
}

fn bind_with_home(spec: &mut ServiceSpec) {
    bind(spec);
    label(spec, FOLDERS_LABEL, FOLDER);
}

fn read_media(spec: &mut ServiceSpec) {
    mount(spec, "media");
    spec.task.container.mounts[0].read_only = true;
    replicas(spec, 4);
}

fn fill(world: &mut World, node: &str, identity: u64) {
    world.disk(node).search_outcomes.insert(FOLDER.into(), SearchOutcome::Files(identity));
}

fn start(world: &mut World, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceId {
    let id = world.create(name, edit);
    world.pass(SECOND);
    id
}

fn change(world: &mut World, service: &ServiceId, edit: impl FnOnce(&mut ServiceSpec)) {
    world.update(service, edit);
    world.pass(30 * SECOND);
}

#[track_caller]
fn assert_waits(world: &World, service: &ServiceId, words: &str) {
    assert!(world.obstacle(service).contains(words), "{:?} on {}", world.obstacle(service), world.spread(service));
}

#[test]
fn a_volume_that_was_filled_since_the_last_report_is_found() {
    let mut world = swarm(3);
    world.disk("n3").write("data");
    let db = world.create("db", |spec| mount(spec, "data"));
    world.lead();
    assert_waits(&world, &db, "no answer has come from n1, n2, n3");
    world.kill("n2");
    world.settle();
    assert_eq!(world.spread(&db), "n3:1");
    assert!(world.disk("n1").report.found.is_empty());
}

#[test]
fn a_task_waits_for_a_node_that_has_not_reported_its_volumes_yet() {
    let mut world = swarm(2);
    world.join("n3");
    let db = start(&mut world, "db", |spec| mount(spec, "data"));
    assert_waits(&world, &db, "no answer has come from n3");
    world.disk("n3").write("data");
    world.settle();
    assert_eq!(world.spread(&db), "n3:1");
}

#[test]
fn data_on_a_node_that_misses_a_constraint_moves() {
    let mut world = swarm(2);
    world.disk("n1").write("data");
    let db = world.database("db", "data", |spec| constrain(spec, "node.hostname==n2"));
    assert_waits(&world, &db, "it is being moved to n2");
    world.copy();
    world.copy();
    assert!(world.spread(&db) == "n2:1" && world.disk("n2").has_data("data"));
}

#[test]
fn readers_run_only_on_the_nodes_that_have_the_files() {
    for (filled, expected, home_count) in [(&["n3"][..], "n3:4", 1), (&["n2", "n3"], "n2:2 n3:2", 0)] {
        let mut world = swarm(3);
        filled.iter().for_each(|node| _ = world.disk(node).write("media"));
        let web = start(&mut world, "web", read_media);
        assert_eq!((world.spread(&web), world.view().all::<Volume>().count()), (expected.into(), home_count));
    }
}

#[test]
fn a_task_goes_to_the_files_of_its_folder_and_waits_while_their_node_is_away() {
    for edit in [bind, bind_with_home] {
        let mut world = swarm(3);
        fill(&mut world, "n3", 1);
        let db = start(&mut world, "db", edit);
        assert_eq!(world.spread(&db), "n3:1");
        world.kill("n3");
        world.pass(120 * SECOND);
        assert_waits(&world, &db, "on n3");
        world.come_up("n3");
        world.availability("n3", Availability::Drain);
        world.pass(120 * SECOND);
        assert_waits(&world, &db, "the folder /srv/db");
        assert_eq!(world.containers(), 0);
    }
}

#[test]
fn a_task_follows_a_shared_folder_to_another_node_but_not_an_older_copy() {
    for (identity, expected) in [(1, "n3:1"), (2, "")] {
        let mut world = swarm(3);
        let db = start(&mut world, "db", bind);
        fill(&mut world, "n1", 1);
        fill(&mut world, "n3", identity);
        world.availability("n1", Availability::Drain);
        world.pass(120 * SECOND);
        assert_eq!(world.spread(&db), expected);
    }
}

#[test]
fn a_constraint_chooses_among_folders_with_different_files() {
    let mut world = swarm(3);
    fill(&mut world, "n2", 1);
    fill(&mut world, "n3", 2);
    let db = start(&mut world, "db", bind_with_home);
    assert_waits(&world, &db, "different files on n2 and n3");
    change(&mut world, &db, |spec| constrain(spec, "node.hostname==n3"));
    assert_eq!(world.spread(&db), "n3:1");
}

#[test]
fn services_that_are_pinned_to_different_nodes_each_have_their_own_folder() {
    let mut world = swarm(2);
    for node in ["n1", "n2"] {
        let member = start(&mut world, node, |spec| {
            bind(spec);
            constrain(spec, &format!("node.hostname=={node}"));
        });
        assert_eq!(world.spread(&member), format!("{node}:1"));
        fill(&mut world, node, 1);
    }
}

#[test]
fn a_second_writer_waits_until_a_label_says_what_is_meant() {
    for (value, expected) in [("together", "n1:2"), ("apart", "n1:1 n2:1")] {
        let mut world = swarm(2);
        let app = world.database("app", "data", |_| {});
        world.pass(SECOND);
        change(&mut world, &app, |spec| replicas(spec, 2));
        assert_waits(&world, &app, "app.1 writes to the volume data");
        world.exit(&world.running(&app)[0].id, 1);
        world.pass(30 * SECOND);
        assert_eq!((world.spread(&app), world.running(&app)[0].slot), ("n1:1".into(), Some(1)));
        change(&mut world, &app, |spec| label(spec, REPLICAS_LABEL, value));
        assert_eq!(world.spread(&app), expected);
    }
}

#[test]
fn replicas_that_have_their_own_copies_already_keep_running() {
    let mut world = swarm(2);
    let app = world.database("app", "data", |spec| label(spec, REPLICAS_LABEL, "apart"));
    change(&mut world, &app, |spec| replicas(spec, 2));
    world.disk("n2").write("data");
    world.settle();
    change(&mut world, &app, |spec| spec.labels.clear());
    assert_eq!((world.spread(&app), world.tasks(&app).len()), ("n1:1 n2:1".into(), 2));
    change(&mut world, &app, |spec| spec.task.force_update += 1);
    assert_eq!(world.spread(&app), "n1:1 n2:1");
}

#[test]
fn scaling_down_keeps_the_first_slots_volume_even_while_its_task_restarts() {
    let mut world = swarm(2);
    let db = world.database("db", "data-{{.Task.Slot}}", |spec| replicas(spec, 2));
    world.exit(&world.running(&db)[0].id, 1);
    change(&mut world, &db, |spec| replicas(spec, 1));
    assert_eq!(world.running(&db)[0].slot, Some(1));
}

#[test]
fn a_clone_of_the_home_does_not_take_over_while_the_home_is_down() {
    let mut world = swarm(1);
    let db = world.database("db", "data", |_| {});
    world.cut_off("n1");
    world.join("n2");
    world.disk("n2").report = world.disk("n1").report.clone();
    world.settle();
    assert_waits(&world, &db, "may be an older clone");
    world.come_up("n1");
    world.settle();
    assert_eq!((world.spread(&db), world.disk("n2").report.set_aside.len()), ("n1:1".into(), 1));
}

#[test]
fn a_copy_that_is_newer_than_a_restored_state_becomes_the_home() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |_| {});
    world.disk("n2").write("data").marker = Some(world.view().get::<Volume>("data").unwrap().spec.marker(3));
    world.pass(2 * DAY);
    assert_eq!((world.spread(&db), world.disk("n1").report.set_aside.len()), ("n2:1".into(), 1));
}

#[test]
fn a_state_that_was_saved_during_a_move_finds_the_data_on_the_target() {
    let mut world = swarm(2);
    let db = world.database("db", "data", |_| {});
    world.command("data", |record| record.spec.move_to = Some(node_id("n2")));
    let saved = Record::of(&world.view().get("data").unwrap());
    world.copy();
    world.copy();
    world.command("data", |record| *record = saved);
    assert_eq!((world.spread(&db), world.status("data").moving), ("n2:1".into(), None));
}

#[test]
fn a_task_waits_for_the_folder_of_a_removed_node_until_its_host_joins_again() {
    let mut world = swarm(2);
    fill(&mut world, "n2", 1);
    let db = start(&mut world, "db", bind);
    world.kill("n2");
    world.apply(vec![Change::RemoveNode { node_id: node_id("n2") }]);
    world.pass(2 * DAY);
    assert_waits(&world, &db, "has its files on the removed node n2; join that host again");
    world.join("n3");
    fill(&mut world, "n3", 1);
    world.pass(60 * SECOND);
    assert_eq!(world.spread(&db), "n3:1");
}

#[test]
fn a_service_returns_to_the_folder_that_it_wrote_to_after_all_its_tasks_were_removed() {
    let mut world = swarm(3);
    fill(&mut world, "n3", 1);
    let db = start(&mut world, "db", bind);
    fill(&mut world, "n1", 2);
    change(&mut world, &db, |spec| replicas(spec, 0));
    change(&mut world, &db, |spec| replicas(spec, 1));
    assert_eq!(world.spread(&db), "n3:1");

    world.remove(&db);
    world.disk("n1").search_outcomes.clear();
    world.kill("n3");
    let db = start(&mut world, "db", bind);
    assert_waits(&world, &db, "has its files on n3");
}

#[test]
fn a_folder_that_its_owner_has_moved_is_found_on_the_new_node() {
    let mut world = swarm(2);
    let db = start(&mut world, "db", bind);
    change(&mut world, &db, |spec| replicas(spec, 0));
    fill(&mut world, "n2", 1);
    change(&mut world, &db, |spec| replicas(spec, 1));
    assert_eq!(world.spread(&db), "n2:1");
}

#[test]
fn a_volume_moves_only_to_a_node_that_has_the_folders_of_its_tasks() {
    let mut world = swarm(3);
    fill(&mut world, "n1", 1);
    let db = world.database("db", "data", bind);
    let task = world.running(&db)[0].id.clone();
    world.command("data", |record| record.spec.move_to = Some(node_id("n2")));
    world.copy();
    world.copy();
    assert!(world.status("data").failure.unwrap().reason.contains("the folder /srv/db has its files on n1"));
    assert_eq!(world.running(&db)[0].id, task);

    fill(&mut world, "n3", 1);
    world.availability("n1", Availability::Drain);
    world.settle();
    world.copy();
    world.copy();
    world.pass(30 * SECOND);
    assert_eq!((world.spread(&db), world.home("data")), ("n3:1".into(), "n3".into()));
}

#[test]
fn a_standby_goes_to_a_node_that_has_the_folders_of_its_tasks_or_says_that_none_has() {
    let mut world = swarm(3);
    fill(&mut world, "n1", 1);
    world.database("db", "data", |spec| {
        bind(spec);
        label(spec, "skep.volume.standby", "5s");
    });
    assert_eq!(world.status("data").lacks_standby.unwrap(), "the folder /srv/db has its files on n1");
    world.disk("n3").search_outcomes.insert(FOLDER.into(), SearchOutcome::FilesOnServer(1));
    world.pass(30 * SECOND);
    let status = world.status("data");
    assert_eq!((status.standby.unwrap().node, status.lacks_standby), (node_id("n3"), None));
}

#[test]
fn a_replica_that_loses_its_own_copy_does_not_join_the_writer_on_the_home() {
    let mut world = swarm(3);
    let app = world.database("app", "data", |spec| label(spec, REPLICAS_LABEL, "apart"));
    change(&mut world, &app, |spec| replicas(spec, 2));
    world.disk("n2").write("data");
    world.settle();
    change(&mut world, &app, |spec| spec.labels.clear());
    world.availability("n2", Availability::Drain);
    world.pass(120 * SECOND);
    assert!(world.spread(&app).starts_with("n1:1"), "{}", world.spread(&app));
}

#[test]
fn replicas_that_begin_beside_another_writer_share_its_volume_and_a_database_still_does_not() {
    for (first_replicas, expected) in [(3, "n1:4"), (1, "n1:1")] {
        let mut world = swarm(2);
        world.database("worker", "uploads", |_| {});
        let web = start(&mut world, "web", |spec| {
            mount(spec, "uploads");
            replicas(spec, first_replicas);
        });
        change(&mut world, &web, |spec| replicas(spec, 4));
        assert_eq!(world.spread(&web), expected);
    }
}

/// `db` has written to its folder on n3. The other nodes got files at that path afterwards.
fn with_copies(copies: [SearchOutcome; 2]) -> (World, ServiceId) {
    let mut world = swarm(3);
    fill(&mut world, "n3", 3);
    let db = start(&mut world, "db", bind);
    for (node, copy) in ["n1", "n2"].into_iter().zip(copies) {
        world.disk(node).search_outcomes.insert(FOLDER.into(), copy);
    }
    (world, db)
}

const OLDER_COPIES: [SearchOutcome; 2] = [SearchOutcome::Files(1), SearchOutcome::Files(2)];

#[test]
fn no_drain_outage_constraint_or_removal_starts_a_task_on_an_older_folder() {
    let events: [fn(&mut World, &ServiceId); 4] = [
        |world, _| world.availability("n3", Availability::Drain),
        |world, _| world.kill("n3"),
        |world, db| world.update(db, |spec| constrain(spec, "node.hostname==n1")),
        |world, _| {
            world.kill("n3");
            world.apply(vec![Change::RemoveNode { node_id: node_id("n3") }]);
        },
    ];
    for event in events {
        let (mut world, db) = with_copies(OLDER_COPIES);
        event(&mut world, &db);
        world.pass(DAY);
        assert_waits(&world, &db, "(those on n1 and n2 may be older)");
        change(&mut world, &db, |spec| label(spec, SCOPE_LABEL, "node"));
        assert!(matches!(world.spread(&db).as_str(), "n1:1" | "n2:1"), "{}", world.spread(&db));
    }
}

#[test]
fn a_task_leaves_a_dead_node_only_for_a_folder_that_is_known_to_be_shared() {
    let cases = [
        ([SearchOutcome::Files(3), SearchOutcome::Files(3)], "n1:1"),
        ([SearchOutcome::Files(1), SearchOutcome::FilesOnServer(3)], "n2:1"),
        ([SearchOutcome::Nothing, SearchOutcome::Files(2)], ""),
    ];
    for (copies, expected) in cases {
        let (mut world, db) = with_copies(copies);
        world.kill("n3");
        world.pass(120 * SECOND);
        assert_eq!(world.spread(&db), expected, "{copies:?}");
    }
}

#[test]
fn a_host_that_joins_again_gets_its_task_back_although_others_have_older_folders() {
    let (mut world, db) = with_copies(OLDER_COPIES);
    world.kill("n3");
    world.join("n4");
    fill(&mut world, "n4", 4);
    world.pass(120 * SECOND);
    assert_waits(&world, &db, "has its files on n3");
    world.apply(vec![Change::RemoveNode { node_id: node_id("n3") }]);
    world.pass(60 * SECOND);
    assert_eq!(world.spread(&db), "n4:1");
}

#[test]
fn a_second_writer_of_a_folder_waits_until_a_label_says_what_is_meant() {
    for (value, expected) in [("together", "n3:2"), ("apart", "n1:1 n3:1")] {
        let (mut world, db) = with_copies([SearchOutcome::Nothing; 2]);
        change(&mut world, &db, |spec| replicas(spec, 2));
        assert_waits(&world, &db, "db.1 writes to the folder /srv/db on n3");
        world.exit(&world.running(&db)[0].id, 1);
        change(&mut world, &db, |spec| replicas(spec, 1));
        change(&mut world, &db, |spec| replicas(spec, 0));
        change(&mut world, &db, |spec| replicas(spec, 2));
        assert_eq!(world.spread(&db), "n3:1");
        change(&mut world, &db, |spec| label(spec, REPLICAS_LABEL, value));
        assert_eq!(world.spread(&db), expected);
    }
}

#[test]
fn replicas_of_a_shared_folder_need_no_label() {
    let (mut world, db) = with_copies([SearchOutcome::Files(3); 2]);
    change(&mut world, &db, |spec| replicas(spec, 3));
    assert_eq!(world.spread(&db), "n1:1 n2:1 n3:1");
}
