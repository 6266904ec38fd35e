//! Tests that every field of every kind is supported, ignored or refused, and that the reference page of fields is up
//! to date.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use skep_kubeapi::catalog;
use skep_kubeapi::schema::{self, Schema};

use crate::fields::{COMMON, Table, Use};
use crate::registry::{self, KINDS};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/kubernetes-fields.md");
const INTRODUCTION: &str = "# Fields of Kubernetes objects

Every field that is not listed here is carried out, within the differences that [the page on the
Kubernetes API](kubernetes.md) names. The rows of Pod also hold for the templates of workloads.
`UPDATE_DOCS=1 cargo test -p skep-kube fields` makes this page from the code.
";

fn members(schema: Schema) -> Vec<(&'static str, Schema)> {
    schema.items().unwrap_or(schema).fields()
}

fn find_undecided(table: &Table, schema: Schema, path: &str, found: &mut Vec<String>) {
    match (table.entry(path), table.has_entries_below(path)) {
        (Some(_), _) => {}
        (None, false) => found.push(path.to_owned()),
        (None, true) => {
            members(schema)
                .into_iter()
                .for_each(|(name, inner)| find_undecided(table, inner, &format!("{path}.{name}"), found));
        }
    }
}

#[test]
fn every_field_is_carried_out_without_effect_or_refused() {
    let mut faults = Vec::new();
    // Clients cannot make objects of a kind without a table.
    for kind in KINDS.iter().filter(|kind| !kind.fields().is_empty()) {
        let (plural, table) = (kind.resource(), Table::of(kind.fields()));
        let root = schema::of(catalog::by_plural(plural).unwrap());
        let mut undecided = Vec::new();
        for (name, schema) in members(root).into_iter().filter(|(name, _)| !COMMON.contains(name)) {
            find_undecided(&table, schema, name, &mut undecided);
        }
        faults.extend(undecided.iter().map(|path| format!("{plural}: {path} has no entry")));

        let step = |parent: Schema, name: &str| parent.items().unwrap_or(parent).field(name).or(parent.values());
        let misspelt = table.0.iter().filter(|(path, _)| path.split('.').try_fold(root, step).is_none());
        faults.extend(misspelt.map(|(path, _)| format!("{plural}: {path} is not in the schema")));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn every_advertised_kind_is_carried_out_or_refused() {
    let stored = catalog::ALL.iter().filter(|resource| !resource.is_review());
    let undecided =
        stored.filter(|resource| resource.refusal.is_some() == registry::kind(resource.stored_as()).is_some());
    assert_eq!(Vec::from_iter(undecided.map(|resource| resource.plural)), [""; 0]);
}

fn verdict(usage: Use) -> Option<String> {
    match usage {
        Use::Done | Use::Like(_) => None,
        Use::NoEffect(why) => Some(format!("no effect | {why}")),
        Use::Refused(instead) => Some(format!("refused | {instead}")),
        Use::Only(values, instead) => Some(format!("only `{}` | {instead}", values.join("`, `"))),
    }
}

#[test]
fn the_page_of_fields_is_up_to_date() {
    let mut page = format!("{INTRODUCTION}\n| kind | fields | | reason, or what to use instead |\n|---|---|---|---|\n");
    let of_pods = Table::of(crate::pod::FIELDS);
    let name_of = |plural| match plural {
        catalog::ISTIO_GATEWAYS => "Gateway of Istio",
        _ => catalog::by_plural(plural).unwrap().kind,
    };
    let kinds = BTreeMap::from_iter(KINDS.iter().map(|kind| (name_of(kind.resource()), kind)));
    for (name, kind) in kinds {
        let table = Table::of(kind.fields());
        let mut rows: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for (path, _) in &table.0 {
            let as_in_pod = path.split_once(".template.spec.").and_then(|(_, rest)| verdict(of_pods.entry(rest)?));
            if let Some(text) = table.entry(path).and_then(verdict).filter(|text| as_in_pod.as_ref() != Some(text)) {
                rows.entry(text).or_default().insert(path);
            }
        }
        for (text, paths) in rows {
            writeln!(page, "| {name} | `{}` | {text} |", Vec::from_iter(paths).join("`, `")).unwrap();
        }
    }
    for (name, instead) in
        BTreeMap::from_iter(catalog::ALL.iter().filter_map(|resource| Some((resource.kind, resource.refusal?))))
    {
        writeln!(page, "| {name} | the whole kind | refused | {instead} |").unwrap();
    }
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(PAGE, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(PAGE).unwrap() == page,
        "the page is out of date: run this test with UPDATE_DOCS=1"
    );
}
