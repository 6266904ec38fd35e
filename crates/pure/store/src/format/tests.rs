use std::collections::BTreeMap;

use serde::Deserialize;
use skep_model::assignment::AssignmentChange;

use super::scan::needed_with;
use super::schema::Schema;
use super::*;
use crate::codec::Contents;
use crate::{Batch, Store};

/// `<format> <name>: <shape>` of everything that hosts write for each other.
const RECORDED: &str = include_str!("schema.txt");

/// Fields of assignments that need no format. Assignments are not replicated: an older host skips such a field, and
/// gets it with the complete assignments after its upgrade.
const SKIPPABLE: [&str; 29] = [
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
    "RoutedService.stack",
    "RoutedService.virtual_ips",
];

fn trace(schema: &mut Schema<'_>, check: impl Fn(Format)) {
    schema.trace(|batch: Batch| check(needed(&batch)));
    schema.trace(|contents: Contents| check(needed(&contents)));
    schema.trace(|change: AssignmentChange| check(needed(&change)));
    schema.trace(|refused: Refused| check(needed(&refused)));
}

#[test]
fn every_field_and_value_that_is_written_names_its_format() {
    let mut schema = Schema::default();
    trace(&mut schema, |_| {});
    let mut recorded: BTreeMap<&str, (&str, Format)> = BTreeMap::new();
    for line in RECORDED.lines() {
        let (format, rest) = line.split_once(' ').unwrap();
        let (name, shape) = rest.split_once(": ").unwrap();
        recorded.insert(name, (shape, Format(format.parse().unwrap())));
    }
    let mut wrong = Vec::new();
    for (name, shape) in &schema.shapes {
        match recorded.get(name.as_str()) {
            None if SKIPPABLE.contains(&name.as_str()) => {}
            None => wrong.push(format!("new: {} {name}: {shape}", Format::NEWEST.0 + 1)),
            Some((known, _)) if known != shape => wrong.push(format!("{name} was {known} and is {shape}")),
            Some(_) => {}
        }
    }
    for (name, (_, format)) in &recorded {
        let added =
            ADDITIONS.iter().find(|(addition, _)| addition == name).map_or(Format::FIRST, |(_, format)| *format);
        if !schema.shapes.contains_key(*name) {
            wrong.push(format!("{name} is gone"));
        }
        if added != *format || added > Format::NEWEST {
            wrong.push(format!("{name} has format {format} in schema.txt, {added} in ADDITIONS"));
        }
    }
    assert!(
        wrong.is_empty(),
        "hosts of an older release would misread this; see docs/howto/adding-a-field.md:\n{}",
        wrong.join("\n")
    );
}

#[test]
fn data_of_the_first_release_is_read_and_needs_no_newer_format() {
    let mut schema = Schema::default();
    schema.without = ADDITIONS;
    trace(&mut schema, |needed| assert_eq!(needed, Format::FIRST, "a new field is written though it has its default"));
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
    let additions = [("Grown.new", Format(2)), ("Kind::New", Format(3)), ("Kind::Wide.new", Format(4))];
    let needed = |value: &Grown| needed_with(&additions, value).0;
    assert_eq!(needed(&Grown { kinds: vec![Kind::Old], ..Grown::default() }), 1);
    assert_eq!(needed(&Grown { new: Some(1), ..Grown::default() }), 2);
    assert_eq!(needed(&Grown { new: Some(1), kinds: vec![Kind::Old, Kind::New], ..Grown::default() }), 3);
    assert_eq!(needed(&Grown { kinds: vec![Kind::Wide { old: 1, new: None }], ..Grown::default() }), 4);
}

#[test]
fn nothing_new_is_written_before_every_host_reads_it() {
    let hosts = |formats: &[u8]| -> Vec<_> {
        formats.iter().enumerate().map(|(n, format)| (format!("host{n}"), Format(*format))).collect()
    };
    let (one, two) = (Format(1), Format(2));
    assert_eq!(may_write(one, one, hosts(&[1, 2])), Ok(()));
    assert_eq!(may_write(two, one, hosts(&[2, 3])), Ok(()));
    // The format is in use already: a host that cannot read it has stopped.
    assert_eq!(may_write(two, two, hosts(&[1, 2])), Ok(()));
    let refused = may_write(two, one, hosts(&[2, 1, 1])).unwrap_err().to_string();
    assert!(refused.contains("upgrade host1, host2 first"), "{refused}");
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
    let bytes = store.encode().unwrap();
    assert!(Store::decode_up_to(&bytes, Format(1)).unwrap_err().to_string().contains("state format 2"));
    assert_eq!(Store::decode_up_to(&bytes, Format(2)).unwrap(), store);
}
