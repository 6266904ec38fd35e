//! Describes stacks for status output: their state, their services and volumes, their revisions, and the progress of a
//! deploy.
//!
//! A revision is a saved version of a stack. A stack that was only deployed with `docker stack deploy` has no
//! revisions, but is described too.

mod detail;
mod explain;
mod history;
pub mod progress;
mod sites;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use skep_model::Timestamp;
use skep_model::deploys::stack::git::GitSource;
use skep_model::deploys::stack::previews::{Preview, PreviewRules, split};
use skep_model::deploys::stack::{Content, Gate, Origin, Revision, Stack};
use skep_model::monitoring::overview::{
    GitRow, Health, HealthState, PreviewList, PreviewRow, ServiceRow, StackRow, Tone,
};
use skep_model::resource::Stored;
use skep_model::services::service::Service;
use skep_store::View;

pub use self::detail::detail;
pub use self::explain::{explain_absent, explain_deploy};
pub use self::history::{diff, history};
pub use self::sites::judge_domain;
use crate::health::{self, health};
use crate::services::service_rows;
use crate::urls::sites;

/// A service with its row.
type Member<'a> = (&'a Service, ServiceRow);

/// Returns all stacks, ordered by name.
pub fn rows(view: &View, now: Timestamp) -> Vec<StackRow> {
    rows_of(view, &service_rows(view, now))
}

pub(crate) fn rows_of(view: &View, services: &[Member<'_>]) -> Vec<StackRow> {
    let mut members = BTreeMap::from_iter(view.all::<Stack>().map(|stack| (stack.name, Vec::new())));
    for member in services.iter().filter(|(_, row)| !row.stack.is_empty()) {
        members.entry(&member.1.stack).or_default().push(member);
    }
    members.iter().map(|(name, members)| row(view, name, members)).collect()
}

pub fn previews(view: &View, production: &str, now: Timestamp) -> PreviewList {
    let Some(rules) = view.get::<PreviewRules>(production) else { return PreviewList::default() };
    let (mut rows, sites) = (rows(view, now), sites(view));
    let previews = view.previews_of(production).filter_map(|preview| {
        let deployed = rows.extract_if(.., |row| row.name == preview.name).next();
        let stack = deployed.or_else(|| (!preview.spec.is_removed).then(|| before_first_deploy(view, preview.name)))?;
        let urls = view.services_of(preview.name).filter_map(|service| sites.get(&service.spec.name)).flatten();
        let mut urls = Vec::from_iter(BTreeSet::from_iter(urls.cloned()));
        urls.sort_by_key(String::len);
        Some(PreviewRow { name: split(preview.name)?.1.to_owned(), branch: preview.spec.branch.clone(), urls, stack })
    });
    let waiting =
        rules.status.waiting.iter().map(|(branch, reason)| format!("The branch {branch} has no preview: {reason}."));
    let dismissed = rules
        .status
        .dismissed
        .keys()
        .map(|branch| format!("The preview of {branch} was removed, and returns with its next commit."));
    let notes = match view.get::<GitSource>(production) {
        _ if rules.spec.branches.is_empty() => Vec::new(),
        Some(_) => waiting.chain(dismissed).collect(),
        None => vec![format!(
            "Branches get no previews until {production} follows their repository: `skep deploy --git URL --watch`."
        )],
    };
    PreviewList { settings: Some(rules.spec.settings()), previews: previews.collect(), notes }
}

fn before_first_deploy(view: &View, stack: &str) -> StackRow {
    let row = row(view, stack, &[]);
    let health = match &row.git {
        Some(git) if !git.error.is_empty() => health(HealthState::NotDeployed, Tone::Warning, &git.error),
        Some(git) if git.commit.is_empty() => health(HealthState::Building, Tone::Busy, ""),
        Some(_) | None => health(HealthState::NotDeployed, Tone::Idle, ""),
    };
    StackRow { health, ..row }
}

/// Whether the stack has revisions or services.
pub fn exists(view: &View, stack: &str) -> bool {
    view.get::<Stack>(stack).is_some() || view.services_of(stack).next().is_some()
}

fn revision<'a>(view: &'a View, stack: &str, number: u64) -> Option<Stored<'a, Revision>> {
    view.get::<Revision>(&Revision::key(stack, number))
}

/// Unlike [`View::find_service`], this takes no prefix of an id for a name.
fn service_named<'a>(view: &'a View, name: &str) -> Option<&'a Service> {
    view.find_service(name).ok().map(|service| &**service).filter(|service| service.spec.name == name)
}

/// Returns for each service the length of the longest chain of services that it waits for.
fn depths(content: &Content) -> BTreeMap<&str, u32> {
    let mut depths = BTreeMap::new();
    let mut pending = Vec::from_iter(&content.services);
    for depth in 0.. {
        let waits =
            |gate: &Gate| content.services.contains_key(&gate.service) && !depths.contains_key(gate.service.as_str());
        let ready = Vec::from_iter(pending.extract_if(.., |(_, service)| !service.gates.iter().any(waits)));
        if ready.is_empty() {
            break;
        }
        depths.extend(ready.into_iter().map(|(name, _)| (name.as_str(), depth)));
    }
    depths
}

fn row(view: &View, name: &str, members: &[&Member<'_>]) -> StackRow {
    let stack = view.get::<Stack>(name);
    let newest = stack.as_ref().and_then(|stack| revision(view, name, stack.spec.wanted));
    let last_change = || members.iter().map(|(service, _)| service.meta.updated_at).max();
    let lasting = || members.iter().filter(|(service, _)| is_lasting(view, service)).map(|(_, row)| row);
    let failed = stack.as_ref().filter(|stack| health::standing_failure(stack).is_some());
    let git = view.get::<GitSource>(name).map(|source| git_row(&source));
    StackRow {
        name: name.to_owned(),
        health: state(view, stack.as_ref(), members, git.as_ref()),
        revision: stack.as_ref().map_or(0, |stack| stack.spec.wanted),
        services: members.len() as u64,
        running: lasting().map(|row| row.running).sum(),
        desired: lasting().map(|row| row.desired).fold(0, u64::saturating_add),
        deployed_at: crate::rows::time(newest.as_ref().map(|revision| revision.meta.created_at).or_else(last_change)),
        author: newest.map(|revision| revision.spec.author.clone()).unwrap_or_default(),
        deploying: stack.as_ref().is_some_and(|stack| stack.spec.is_busy(stack.status)),
        edited: stack.as_ref().is_some_and(|stack| stack.spec.is_edited),
        deploy_failure: failed
            .map(|stack| health::of_revision(view, stack, stack.spec.wanted).summary)
            .unwrap_or_default(),
        git,
        commit: view.running_revision(name).filter(|_| !members.is_empty()).and_then(Revision::commit).map(Into::into),
        preview_of: view
            .get::<Preview>(name)
            .and_then(|preview| preview.spec.sealed_copy_of.clone().or_else(|| Some(split(name)?.0.to_owned())))
            .unwrap_or_default(),
    }
}

/// Whether the service is meant to keep its tasks running.
fn is_lasting(view: &View, service: &Service) -> bool {
    !service.spec.mode.is_job() && !view.is_scheduled(&service.spec)
}

fn git_row(source: &Stored<'_, GitSource>) -> GitRow {
    let address = &source.spec.requested.address;
    GitRow {
        url: address.url.clone(),
        branch: address.branch.clone(),
        path: address.path.clone(),
        interval_seconds: source.spec.interval.as_secs(),
        author: source.spec.identity.name().to_owned(),
        commit: source.status.commit.clone(),
        building: source.status.building.clone(),
        error: source.status.problem(),
        waits_for_ci: source.spec.waits_for_ci,
        waiting: source.status.waiting(),
        status_error: source.status.send_error.clone(),
    }
}

/// A stack with a stopped service is not green, and has no fault either.
fn of_stopped(view: &View, members: &[&Member<'_>]) -> Option<Health> {
    let stopped = members.iter().filter(|(service, _)| view.is_stopped(&service.id));
    if stopped.clone().any(|(service, _)| view.is_sleeper(service)) {
        return Some(health::asleep());
    }
    let names = Vec::from_iter(stopped.map(|(service, _)| service.spec.short_name())).join(", ");
    let state =
        if members.iter().any(|(_, row)| row.running > 0) { HealthState::PartlyStopped } else { HealthState::Stopped };
    (!names.is_empty()).then(|| health(state, Tone::Idle, format!("A user has stopped {names}.")))
}

/// A deploy that is under way decides, unless a site is down. Otherwise the worst of the last deploy, the branch and
/// the services does.
fn state(view: &View, stack: Option<&Stored<'_, Stack>>, members: &[&Member<'_>], git: Option<&GitRow>) -> Health {
    let last_deploy = match stack {
        Some(stack) if stack.spec.is_removed => {
            return health(HealthState::Removing, Tone::Busy, "It is being removed.");
        }
        Some(stack) if stack.spec.is_down => {
            let summary =
                "Its volumes and its history are kept. `skep deploy` starts it, and `skep down -v` gives them up.";
            return health(HealthState::TakenDown, Tone::Idle, summary);
        }
        Some(stack) if stack.spec.is_busy(stack.status) => {
            let deploy = health::of_revision(view, stack, stack.spec.wanted);
            let Some((_, row)) = members.iter().find(|(_, row)| row.health.state == HealthState::Down) else {
                return deploy;
            };
            return Health {
                summary: format!("{}: {} {}", row.name, row.health.summary, deploy.summary),
                ..row.health.clone()
            };
        }
        Some(stack) => health::standing_failure(stack).map(|_| health::of_revision(view, stack, stack.spec.wanted)),
        None => None,
    };
    let branch =
        git.filter(|git| !git.error.is_empty()).map(|git| health(HealthState::Behind, Tone::Warning, &git.error));
    let ci =
        git.filter(|git| !git.waiting.is_empty()).map(|git| health(HealthState::Waiting, Tone::Busy, &git.waiting));
    let build = git.filter(|git| !git.building.is_empty()).map(|git| {
        let commit = skep_model::deploys::stack::git::short(&git.building);
        health(
            HealthState::Building,
            Tone::Busy,
            format!("Commit {commit} is being built. A newer commit cancels that."),
        )
    });
    let worst = members.iter().max_by_key(|(service, row)| {
        let is_scheduled = view.is_scheduled(&service.spec);
        // A scheduled run is no change of the stack. Among good states, that of a service with tasks is the stack's.
        let tone = if is_scheduled && row.health.tone == Tone::Busy { Tone::Good } else { row.health.tone };
        let is_template = row.health.state == HealthState::Template;
        (tone, !is_template, is_lasting(view, service), is_scheduled, row.desired > 0)
    });
    let of_services = match worst {
        None => health(HealthState::Empty, Tone::Idle, "It has no services."),
        Some((_, row)) if row.health.summary.is_empty() || row.health.tone == Tone::Idle => row.health.clone(),
        Some((_, row)) => Health { summary: format!("{}: {}", row.name, row.health.summary), ..row.health.clone() },
    };
    let of_services = of_stopped(view, members).filter(|_| of_services.tone <= Tone::Good).unwrap_or(of_services);
    let wanted = stack.filter(|_| git.is_some()).and_then(|stack| view.revision(stack.name, stack.spec.wanted));
    let by_hand = wanted.filter(|revision| matches!(revision.origin, Origin::Rollback { .. })).map(|_| {
        health(
            HealthState::RolledBack,
            Tone::Good,
            "A user has rolled it back. That holds until a commit changes its files.",
        )
    });
    // The last of equally bad states wins.
    [
        Some(of_services),
        by_hand.filter(|_| members.iter().any(|(_, row)| row.running > 0)),
        ci,
        build,
        branch,
        last_deploy,
    ]
    .into_iter()
    .flatten()
    .max_by_key(|state| state.tone)
    .unwrap_or_default()
}
