//! Lists the revisions (saved versions) of a stack, and compares two revisions.

use std::collections::BTreeSet;

use skep_model::deploys::stack::plan::{PlannedAction, ServicePlan};
use skep_model::deploys::stack::{Content, Origin, Stack};
use skep_model::monitoring::overview::{HealthState, RevisionRow, Tone};
use skep_store::View;

use super::revision;
use crate::health::{health, of_revision};
use crate::rows::time;

/// Returns the kept revisions, the oldest first.
pub fn history(view: &View, name: &str) -> Vec<RevisionRow> {
    let Some(stack) = view.get::<Stack>(name) else { return Vec::new() };
    let current = view.last_good(name).map(|revision| revision.number);
    let nothing = Content::default();
    let mut before = &nothing;
    let mut rows = Vec::new();
    for kept in view.revisions(name) {
        let commit = kept.commit().unwrap_or_default();
        let (origin, description) = match &kept.origin {
            Origin::Files if commit.subject.is_empty() => ("files", "deploy from files".to_owned()),
            Origin::Files => ("files", commit.subject),
            Origin::Git { .. } => ("git", commit.subject),
            Origin::Rollback { to } => ("rollback", format!("rollback to revision {to}")),
            Origin::ImageUpdate { image } => ("image update", skep_model::containers::reference::shortened(image)),
            Origin::Rotation { name } => ("rotation", format!("new value of {name}")),
            Origin::Variables { names } => ("variables", format!("change of {}", names.join(", "))),
            Origin::Found => ("found", "changes outside a deploy, such as scaling".to_owned()),
        };
        let outcome = match kept.origin {
            Origin::Found => {
                health(HealthState::Found, Tone::Idle, "It records services that were made or changed by hand.")
            }
            _ => of_revision(view, &stack, kept.number),
        };
        rows.push(RevisionRow {
            number: kept.number,
            created_at: time(revision(view, name, kept.number).map(|stored| stored.meta.created_at)),
            ended_at: time(stack.status.ended.get(&kept.number).map(|ended| ended.at)),
            author: kept.author.clone(),
            origin: origin.to_owned(),
            description,
            commit: commit.hash,
            branch: commit.branch,
            has_changes: commit.has_changes,
            outcome,
            current: current == Some(kept.number),
            changed: changed(&before.with_networks_of(&kept.content), &kept.content),
            has_files: !kept.source.files.is_empty(),
        });
        before = &kept.content;
    }
    rows
}

fn changed(old: &Content, new: &Content) -> Vec<String> {
    let names = BTreeSet::from_iter(old.services.keys().chain(new.services.keys()));
    let differs = |name: &&String| {
        old.services.get(*name).map(|service| &service.spec) != new.services.get(*name).map(|service| &service.spec)
    };
    names.into_iter().filter(differs).cloned().collect()
}

/// Returns the numbers that were compared and the services that differ. `to` is the newest revision by default, and
/// `from` the one before `to`. The error is the number of a revision that is not kept.
pub fn diff(view: &View, name: &str, from: Option<u64>, to: Option<u64>) -> Result<(u64, u64, Vec<ServicePlan>), u64> {
    let numbers = Vec::from_iter(view.revisions(name).into_iter().map(|kept| kept.number));
    let to = to.or(numbers.last().copied()).unwrap_or(1);
    let new = &revision(view, name, to).ok_or(to)?.spec.content;
    let from = from.or_else(|| numbers.iter().copied().rfind(|number| *number < to));
    let nothing = Content::default();
    let old = match from {
        Some(from) => &revision(view, name, from).ok_or(from)?.spec.content,
        None => &nothing,
    };
    let mut services = skep_control::deploy_plan::compare(view, &old.with_networks_of(new), new);
    services.retain(|service| service.action != PlannedAction::Keep);
    Ok((from.unwrap_or_default(), to, services))
}
