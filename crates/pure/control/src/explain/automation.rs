//! The part of `skep explain` about a service's automatic features, such as autoscaling. It shows each feature's state,
//! last decision and problems.

use std::collections::BTreeMap;

use skep_model::Timestamp;
use skep_model::monitoring::explain::{Explanation, Topic};
use skep_model::services::service::Service;
use skep_store::View;

use super::finding;
use super::words::span;
use crate::automation::describe;

pub(super) fn add(view: &View, service: &Service, now: Timestamp, explanation: &mut Explanation) {
    for row in describe(view, service) {
        explanation.automation.push(format!("Automation, {} ({}): {}.", row.feature, row.rule, row.state));
        if !row.problem.is_empty() {
            let advice = format!("`skep automation history {}` lists the decisions.", row.service);
            // A released CLI refuses a topic that it does not know.
            explanation.findings.push(finding(Topic::Update, row.problem, advice));
        }
    }
    let notes = view.automation(&service.id).into_iter().flat_map(|record| &record.notes);
    let last = BTreeMap::from_iter(notes.map(|note| (note.feature, note)));
    explanation.automation.extend(last.values().map(|note| format!("{} ago: {}", span(now.since(note.at)), note.text)));
}
