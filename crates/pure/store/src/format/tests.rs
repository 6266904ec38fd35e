//! Tests of the versioning of the stored state. Every stored field must declare the format version that introduced it,
//! and no new field may be written before every host can read it.

use std::collections::BTreeMap;

use serde::Deserialize;
use skep_model::worker::assignment::AssignmentChange;

use super::scan::needed_with;
use super::schema::Schema;
use super::*;
use crate::codec::Contents;
use crate::{Batch, Store};

/// `<format> <name>: <shape>` of everything that hosts write for each other.
const RECORDED: &str = include_str!("schema.txt");

/// Fields of assignments that need no format. Assignments are not replicated: an older host skips such a field, and
/// gets it with the complete assignments after its upgrade.
const SKIPPABLE: &[&str] = &[
    // The tasks of an older host reach only healthy tasks.
    "EndpointRecord.is_becoming_healthy",
    // An older host keeps its connections to the tasks of a dead one.
    "EndpointRecord.is_abandoned",
    // The proxy of an older host asks no other release for a missing file.
    "EndpointRecord.release",
    // An older host starts and stops its tasks without these precautions.
    "AssignmentKeys.guards",
    "AssignmentKeys.start_first",
    "AssignmentSet.guards",
    "AssignmentSet.start_first",
    "Guard.delay",
    "Guard.is_replaced",
    "Guard.is_shared",
    "Guard.predecessor",
    "Guard.stops_when_alone",
    "Predecessor::Away",
    "Predecessor::Ended",
    "Predecessor::Stopping",
    "EndpointRecord.hostname",
    "AssignmentKeys.dashboard",
    "AssignmentSet.dashboard",
    // An older host runs no proxy. `Traffic.allow_from` makes it refuse all calls to east-west services.
    "AssignmentKeys.proxy_ports",
    "AssignmentKeys.proxy_settings",
    "AssignmentKeys.routed",
    "AssignmentSet.proxy_ports",
    "AssignmentSet.proxy_settings",
    "AssignmentSet.routed",
    "NodeRecord.proxy_addresses",
    "RoutedService.aliases",
    "RoutedService.labels",
    "RoutedService.name",
    "RoutedService.network",
    "RoutedService.port",
    "RoutedService.private_aliases",
    "RoutedService.stack",
    "RoutedService.virtual_ips",
    // An older proxy answers 503 without the maintenance page.
    "RoutedService.is_stopped",
];

/// Fields of assignments that only hosts of a newer format are sent. Their types are recorded with that format.
const SENT_TO_NEWER_HOSTS: &[(&str, Format)] = &[
    // An older host reports no volumes, and so gets no orders about them.
    ("AssignmentKeys.homed", Format(2)),
    ("AssignmentKeys.runs", Format(2)),
    ("AssignmentKeys.volumes", Format(2)),
    ("AssignmentSet.homed", Format(2)),
    ("AssignmentSet.runs", Format(2)),
    ("AssignmentSet.volumes", Format(2)),
    // An older host skips these, and starts any plain container.
    ("AssignmentKeys.homes", Format(3)),
    ("AssignmentSet.homes", Format(3)),
    // An older host skips these, and the leader does not wait for its answer.
    ("AssignmentKeys.searches", Format::THIRD),
    ("AssignmentKeys.settings", Format::THIRD),
    ("AssignmentSet.searches", Format::THIRD),
    ("AssignmentSet.settings", Format::THIRD),
    // A swarm with an older host has no stacks, and so no orders about their images.
    ("AssignmentKeys.images", Format(2)),
    ("AssignmentSet.images", Format(2)),
    // An older host skips these, and keeps its fast heartbeats.
    ("AssignmentKeys.heartbeats", Format(2)),
    ("AssignmentSet.heartbeats", Format(2)),
    // A swarm with an older host has no automation.
    ("AssignmentKeys.meters", Format(2)),
    ("AssignmentSet.meters", Format(2)),
    ("AssignmentKeys.cluster_services", Format(2)),
    ("AssignmentSet.cluster_services", Format(2)),
    ("AssignmentKeys.firewalls", Format(2)),
    ("AssignmentSet.firewalls", Format(2)),
    ("AssignmentKeys.proxied_pods", Format(2)),
    ("AssignmentSet.proxied_pods", Format(2)),
    ("AssignmentKeys.data_sets", Format(2)),
    ("AssignmentSet.data_sets", Format(2)),
    ("AssignmentKeys.pod_inputs", Format(2)),
    ("AssignmentSet.pod_inputs", Format(2)),
    ("AssignmentKeys.service_variables", Format(2)),
    ("AssignmentSet.service_variables", Format(2)),
    // The setting `network.anywhere` is refused in a swarm with an older host.
    ("AssignmentKeys.tunnel_hosts", Format(2)),
    ("AssignmentKeys.tunnel_keys", Format(2)),
    ("AssignmentSet.tunnel_hosts", Format(2)),
    ("AssignmentSet.tunnel_keys", Format(2)),
    // A container is sent only to the host that has reported it.
    ("RoutedService.container", Format(2)),
    ("RoutedService.routes", Format(2)),
    // Only a host that has reported its room makes local snapshots.
    ("AssignmentKeys.snapshots", Format::FIFTH),
    ("AssignmentSet.snapshots", Format::FIFTH),
    ("RunOrder.is_local", Format::FIFTH),
];

/// Returns the names and shapes of everything that a program of this format writes.
fn shapes_of(format: Format) -> BTreeMap<String, String> {
    let assigned = SENT_TO_NEWER_HOSTS.iter().map(|(name, format)| (*name, Needs::of_all(*format)));
    let additions = ADDITIONS.iter().copied().chain(assigned);
    let mut schema = Schema::default();
    schema.without = additions.filter(|(_, needs)| needs.managers > format).map(|(name, _)| name).collect();
    let check = |needs: Needs| assert!(needs.managers <= format, "a new field is written though it has its default");
    schema.trace(|batch: Batch| check(needed(&batch)));
    schema.trace(|contents: Contents| check(needed(&contents)));
    schema.trace(|change: AssignmentChange| check(needed(&change)));
    schema.trace(|refused: Refused| check(needed(&refused)));
    schema.shapes
}

#[test]
fn every_field_and_value_that_is_written_names_its_format() {
    let mut found: BTreeMap<String, String> = BTreeMap::new();
    for format in Format::FIRST.0..=Format::NEWEST.0 {
        for (name, shape) in shapes_of(Format(format)) {
            let line = format!("{format} {name}: {shape}");
            found.entry(name).or_insert(line);
        }
    }
    let found: Vec<&str> =
        found.iter().filter(|(name, _)| !SKIPPABLE.contains(&name.as_str())).map(|(_, line)| line.as_str()).collect();
    let recorded: Vec<&str> = RECORDED.lines().collect();
    let added = found.iter().filter(|line| !recorded.contains(line)).map(|line| format!("+ {line}"));
    let removed = recorded.iter().filter(|line| !found.contains(line)).map(|line| format!("- {line}"));
    let differences: Vec<String> = removed.chain(added).collect();
    assert!(
        differences.is_empty(),
        "schema.txt differs from the code. Lines of a released format must not change; see \
         docs/contributing/adding-a-field.md:\n{}",
        differences.join("\n")
    );
    assert!(ADDITIONS.iter().all(|(_, needs)| needs.managers <= Format::NEWEST), "Format::NEWEST is too old");
}

#[derive(Default, Serialize, Deserialize)]
struct Grown {
    old: u8,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    new: Option<u8>,
    #[serde(default)]
    kinds: Vec<Kind>,
}

#[derive(Serialize, Deserialize)]
enum Kind {
    Old,
    New,
    Wide { old: u8, new: Option<u8> },
}

#[test]
fn a_value_needs_the_newest_format_of_its_parts() {
    let additions = [
        ("Grown.new", Needs::of_all(Format(2))),
        ("Kind::New", Needs::of_managers(Format(3))),
        ("Kind::Wide.new", Needs::of_managers(Format(4))),
    ];
    let both = Grown { new: Some(1), kinds: vec![Kind::New], ..Grown::default() };
    assert_eq!(needed_with(&additions, &both), Needs { managers: Format(3), workers: Format(2) });
    let needed = |value: &Grown| needed_with(&additions, value).managers.0;
    assert_eq!(needed(&Grown { kinds: vec![Kind::Old], ..Grown::default() }), 1);
    assert_eq!(needed(&Grown { new: Some(1), ..Grown::default() }), 2);
    assert_eq!(needed(&Grown { new: Some(1), kinds: vec![Kind::Old, Kind::New], ..Grown::default() }), 3);
    assert_eq!(needed(&Grown { kinds: vec![Kind::Wide { old: 1, new: None }], ..Grown::default() }), 4);
}

/// Makes a manager `host0` and the workers `host1`, … that read these formats.
fn hosts(formats: &[u8]) -> Vec<Reader> {
    let reader = |(number, format): (usize, &u8)| Reader {
        name: format!("host{number}"),
        role: if number == 0 { Role::Manager } else { Role::Worker },
        reads: Format(*format),
        has_reported: true,
    };
    formats.iter().enumerate().map(reader).collect()
}

#[test]
fn only_managers_hold_up_what_only_managers_read() {
    let (needed, written) = (Needs::of_managers(Format(2)), Needs::default());
    assert_eq!(may_write(needed, written, hosts(&[2, 1])), Ok(()));
    let refused = may_write(needed, written, hosts(&[1, 1])).unwrap_err().to_string();
    assert!(refused.contains("every manager of the swarm: upgrade host0 first"), "{refused}");
    // The managers' format says nothing about the workers.
    assert!(may_write(Needs::of_all(Format(2)), needed, hosts(&[2, 1])).is_err());
}

#[test]
fn nothing_new_is_written_before_every_host_reads_it() {
    let (old, new) = (Needs::of_all(Format(1)), Needs::of_all(Format(2)));
    assert_eq!(may_write(old, old, hosts(&[1, 2])), Ok(()));
    assert_eq!(may_write(new, old, hosts(&[2, 3])), Ok(()));
    // The format is in use already: a host that cannot read it has stopped.
    assert_eq!(may_write(new, new, hosts(&[1, 1])), Ok(()));
    let refused = may_write(new, old, hosts(&[2, 1, 1])).unwrap_err().to_string();
    assert!(refused.contains("upgrade host1, host2 first"), "{refused}");
    let (one, two) = (Format(1), Format(2));
    assert_eq!(may_join(two, two), Ok(()));
    assert!(may_join(one, two).unwrap_err().contains("Upgrade skep on this host"));
}

#[test]
fn batches_and_snapshots_carry_the_format_they_need() {
    let batch = Batch::new(skep_model::Timestamp::ZERO, Vec::new()).needing(Format(2));
    let bytes = batch.encode().unwrap();
    assert_eq!(bytes[0], 2);
    let error = Batch::decode_up_to(&bytes, Format(1)).unwrap_err().to_string();
    assert!(error.contains("state format 2"), "{error}");
    let read = Batch::decode_up_to(&bytes, Format(2)).unwrap();
    assert_eq!(read, batch);

    let mut store = Store::new();
    assert_eq!(store.read().format(), Format(1));
    store.apply(1, 1, &read).unwrap();
    assert_eq!(store.read().format(), Format(2));
    store.apply(2, 1, &Batch::default()).unwrap();
    assert_eq!(store.read().format(), Format(2), "what was written once stays");
    assert_eq!(store.read().needs().workers, Format(1));
    let for_workers = Batch::default().needing_on_workers(Format(2)).encode().unwrap();
    store.apply(3, 1, &Batch::decode(&for_workers).unwrap()).unwrap();
    assert_eq!(store.read().needs().workers, Format(2));
    let bytes = store.encode().unwrap();
    assert!(Store::decode_up_to(&bytes, Format(1)).unwrap_err().to_string().contains("state format 2"));
    assert_eq!(Store::decode_up_to(&bytes, Format(2)).unwrap(), store);
}

#[test]
fn a_worker_that_has_not_reported_is_not_blamed_for_its_release() {
    let mut hosts = hosts(&[2, 1]);
    hosts[1].has_reported = false;
    let refused = may_write(Needs::of_all(Format(2)), Needs::of_all(Format(1)), hosts).unwrap_err().to_string();
    assert!(refused.contains("has yet to hear from host1. Try again"), "{refused}");
}
