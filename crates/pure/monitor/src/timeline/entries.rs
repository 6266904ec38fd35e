//! Writes the entries of the swarm's event history (`skep timeline`). Their sources are changes of the swarm's state,
//! lines of the audit log, image builds and alerts.

use skep_control::deploy_plan::fields::RESTART_FIELD;
use skep_model::data::backup::{BackupRun, JobResult, Loader, SWARM_STATE, Work};
use skep_model::data::volume::Volume;
use skep_model::deploys::stack::sealed::{CopyPurpose, SealedCopy};
use skep_model::deploys::stack::{Origin, Revision, Stack};
use skep_model::monitoring::alerts::Problems;
use skep_model::monitoring::overview::Tone;
use skep_model::monitoring::timeline::{EntryKind, TimelineEntry};
use skep_model::monitoring::verdict::{FaultSeverity, SiteVerdict};
use skep_model::nodes::node::NodeDescription;
use skep_model::resource::{Kind, Resource, Stored};
use skep_model::services::check::CheckFailure;
use skep_model::services::task::{Task, TaskState};
use skep_model::text::plain;
use skep_model::{Labels, Timestamp};
use skep_store::{Event, Object, View};

use crate::health::{has_failed_try, stopped};
use crate::rows::hostname;
use crate::{sealed_copies, sentences};

/// Limit of a sentence, in characters.
const MAX_TEXT: usize = 1500;
/// This word comes before the fields that an update of a service has changed.
pub(crate) const CHANGED_FIELDS: &str = "Changed:";

/// The id is that of the kind and subject. Entries from the log get their position in it as well.
pub(super) fn entry(
    view: &View,
    at: Timestamp,
    kind: EntryKind,
    subject: &str,
    tone: Tone,
    text: &str,
) -> TimelineEntry {
    let stack = stack_of(view, subject);
    let production = view.sealed_copy_of(&stack).map(str::to_owned);
    TimelineEntry {
        // Of a sealed copy, only the result and the last lines of a crash are news.
        is_detail: production.is_some() && kind != EntryKind::Crash,
        id: format!("{kind}/{subject}"),
        time: at.sortable(),
        kind,
        tone,
        subject: subject.to_owned(),
        stack: production.unwrap_or(stack),
        text: stopped(&format!("{:.MAX_TEXT$}", plain(text))),
        ..TimelineEntry::default()
    }
}

/// Objects of a stack have its name and `_` before their own. The object may be gone by now.
fn stack_of(view: &View, name: &str) -> String {
    if let Some(service) = view.service_named(name) {
        return crate::services::stack_of(service).to_owned();
    }
    let mut candidates = [name].into_iter().chain(name.rmatch_indices('_').map(|(end, _)| &name[..end]));
    candidates.find(|stack| crate::stacks::exists(view, stack)).unwrap_or_default().to_owned()
}

/// Describes one of Docker's events of the swarm. Those of secrets, configs and networks are left to the audit log.
pub fn of_docker_event(
    view: &View,
    at: Timestamp,
    kind: &str,
    action: &str,
    attributes: &Labels,
    change: Option<&Event>,
) -> Option<TimelineEntry> {
    let attribute = |key: &str| attributes.get(key).map_or("", String::as_str);
    let name = attribute("name");
    let (text, tone) = sentences::event(kind, action, "", attributes);
    let made = |kind: EntryKind, text: &str| entry(view, at, kind, name, tone, text);
    let is_deploying = |stack: &str| view.get::<Stack>(stack).is_some_and(|stack| stack.spec.is_busy(stack.status));
    // A stack's own entries say that its deploy has failed and is rolled back.
    let stack = stack_of(view, name);
    let is_detail = view.sealed_copy_of(&stack).is_some()
        || (!["", "updating"].contains(&attribute("updatestate.new")) && is_deploying(&stack));
    match (kind, change.map(|change| &change.object)) {
        // The end of its restore or test has an entry.
        ("service", _) if Loader::is_service_name(name) => None,
        ("stack", _) if sealed_copies::is_copy(view, name) => None,
        // The end of the try has an entry, and nothing is rolled back.
        ("stack", _)
            if ["rolling_back", "rolled_back"].contains(&attribute("state"))
                && attribute("revision").parse().is_ok_and(|number| has_failed_try(view, name, number)) =>
        {
            None
        }
        ("stack", _) => {
            let revision = attribute("revision").parse().ok().and_then(|number| view.revision(name, number));
            let origin = revision
                .filter(|_| ["requested", "deployed"].contains(&attribute("state")))
                .map(origin)
                .unwrap_or_default();
            Some(TimelineEntry {
                stack: name.to_owned(),
                ..made(EntryKind::Deploy, &format!("{}{origin}", text.trim_end_matches('.')))
            })
        }
        // Every node passes this state when the leader changes.
        ("node", _)
            if attribute("state.new") == "unknown"
                || (attribute("state.old"), attribute("state.new")) == ("unknown", "ready") =>
        {
            None
        }
        ("node", _) => {
            Some(TimelineEntry { node: name.to_owned(), stack: String::new(), ..made(EntryKind::Host, &text) })
        }
        ("automation", _) => Some(made(EntryKind::Automation, &text)),
        ("service", Some(Object::Service(Some(old), Some(new)))) if old.spec != new.spec => {
            let fields = Vec::from_iter(
                skep_control::deploy_plan::fields::changes(view, &old.spec, &new.spec)
                    .into_iter()
                    .map(|change| change.field),
            );
            let text = match &fields[..] {
                [] => text.clone(),
                [field] if field == RESTART_FIELD => format!("Service {name} was restarted"),
                _ => format!("{text} {CHANGED_FIELDS} {}.", fields.join(", ")),
            };
            // A stack's rollout has entries of its own.
            let is_deploy = old.spec.task != new.spec.task && !is_deploying(crate::services::stack_of(new));
            let kind = if is_deploy { EntryKind::Deploy } else { EntryKind::Service };
            Some(TimelineEntry { is_detail, ..made(kind, &text) })
        }
        ("service", _) if ["updating", "completed"].contains(&attribute("updatestate.new")) => None,
        ("service", _) => Some(TimelineEntry { is_detail, ..made(EntryKind::Service, &text) }),
        _ => None,
    }
}

fn origin(revision: &Revision) -> String {
    let source = match &revision.origin {
        Origin::Git { commit, subject } => format!("commit {commit:.8}, {subject}, "),
        Origin::Rollback { to } => format!("a rollback to {to}, "),
        _ => String::new(),
    };
    format!(" ({source}by {})", revision.author)
}

/// Describes the changes that have no event in Docker, but for the crashes of tasks.
pub fn of_change(view: &View, event: &Event) -> Vec<TimelineEntry> {
    let made = |kind: EntryKind, subject: &str, (tone, text): (Tone, String)| {
        entry(view, event.at, kind, subject, tone, &text)
    };
    match &event.object {
        Object::Task(Some(old), Some(new)) => {
            Vec::from_iter(of_check(view, old, new).map(|news| made(EntryKind::Check, &new.service_name, news)))
        }
        Object::Node(Some(old), Some(new)) => of_description(view, event.at, &old.description, &new.description),
        Object::Resource(old, Some(new)) => {
            let old = old.as_deref();
            if let Some((old, new)) = versions::<SiteVerdict>(old, new)
                && let Ok(service) = view.find_service(new.name)
            {
                let name = &service.spec.name;
                let is_served = view.tasks_of_service(&service.id).any(|task| view.is_up(task));
                Vec::from_iter(
                    of_verdict(name, old.map(|old| old.spec), new.spec, is_served)
                        .map(|news| made(EntryKind::Check, name, news)),
                )
            } else if let Some((Some(old), new)) = versions::<Volume>(old, new) {
                Vec::from_iter(of_volume(view, &old, &new).map(|news| made(EntryKind::Volume, new.name, news)))
            } else if let Some((Some(old), new)) = versions::<SealedCopy>(old, new)
                && old.status.end().is_none()
            {
                let is_try = matches!(new.spec.purpose, CopyPurpose::Release(_));
                let kind = if is_try { EntryKind::Deploy } else { EntryKind::Backup };
                Vec::from_iter(sealed_copies::result(view, &new).map(|news| made(kind, &new.spec.production, news)))
            } else if let Some((old, new)) = versions::<BackupRun>(old, new)
                && new.status.stage.has_ended()
                && old.is_none_or(|old| !old.status.stage.has_ended())
            {
                of_run(&new).map(|(name, news)| made(EntryKind::Backup, name, news)).collect()
            } else {
                Vec::new()
            }
        }
        _ => Vec::new(),
    }
}

/// A crash of one of skep's processes has its own time, because the node reports it later.
fn of_description(view: &View, at: Timestamp, old: &NodeDescription, new: &NodeDescription) -> Vec<TimelineEntry> {
    let name = &new.hostname;
    let made = |at: Timestamp, tone: Tone, text: &str| TimelineEntry {
        node: name.clone(),
        stack: String::new(),
        ..entry(view, at, EntryKind::Host, name, tone, text)
    };
    let crashes = new.crashes.iter().filter(|crash| !old.crashes.contains(crash));
    let mut entries = Vec::from_iter(crashes.map(|crash| made(crash.at.min(at), Tone::Bad, &crash.sentence(name))));
    let (before, now) = (&old.engine_version, &new.engine_version);
    if before != now && !before.is_empty() {
        entries.push(made(at, Tone::Idle, &format!("Node {name} went from version {before} to {now}")));
    }
    entries
}

fn versions<'a, K: Kind>(
    old: Option<&'a Resource>,
    new: &'a Resource,
) -> Option<(Option<Stored<'a, K>>, Stored<'a, K>)> {
    Some((old.and_then(Resource::of_kind), new.of_kind()?))
}

/// A check that fails at the start is usual, unless it cannot run at all.
fn of_check(view: &View, old: &Task, new: &Task) -> Option<(Tone, String)> {
    let name = view.task_name(new);
    let runs = old.status.state == TaskState::Running && new.status.state == TaskState::Running;
    match (&old.status.check, &new.status.check) {
        (None, Some(check)) if runs || check.kind == CheckFailure::CannotRun => {
            Some((Tone::Bad, format!("{name} is unhealthy: {check}")))
        }
        (Some(_), None) if runs => Some((Tone::Good, format!("{name} is healthy again"))),
        _ => None,
    }
}

fn of_verdict(name: &str, old: Option<&SiteVerdict>, new: &SiteVerdict, is_served: bool) -> Option<(Tone, String)> {
    let [before, now] = [old, Some(new)]
        .map(|verdict| verdict?.fault.as_ref().filter(|fault| fault.severity > FaultSeverity::Starting));
    match now {
        _ if before.map(|fault| fault.severity) == now.map(|fault| fault.severity) => None,
        Some(fault) if fault.severity == FaultSeverity::Down => {
            Some((Tone::Bad, format!("Service {name} is down. {}", fault.says)))
        }
        Some(fault) => Some((Tone::Warning, format!("Service {name} is degraded. {}", fault.says))),
        None => is_served.then(|| (Tone::Good, format!("Service {name} serves its visitors again"))),
    }
}

fn of_volume(view: &View, old: &Stored<'_, Volume>, new: &Stored<'_, Volume>) -> Option<(Tone, String)> {
    let (name, old, new) = (new.name, old.status, new.status);
    let pairs = old.replication.pair.as_ref().zip(new.replication.pair.as_ref());
    if let Some((from, to)) = old.home.node().zip(new.home.node())
        && from != to
    {
        let is_planned = new.failover == old.failover && pairs.is_none_or(|(old, new)| old.takeover == new.takeover);
        let (tone, verb) = if is_planned { (Tone::Idle, "moved") } else { (Tone::Warning, "failed over") };
        Some((tone, format!("Volume {name} {verb} from {} to {}", hostname(view, from), hostname(view, to))))
    } else if let Some(failure) = &new.failure
        && old.failure.as_ref().is_none_or(|old| old.at != failure.at)
    {
        Some((Tone::Warning, format!("Volume {name} could not be moved: {}", failure.reason)))
    } else if let Some((old, new)) = pairs
        && old.phase.has_both() != new.phase.has_both()
    {
        Some(if new.phase.has_both() {
            (Tone::Good, format!("Volume {name} has two copies in sync"))
        } else {
            (Tone::Warning, format!("Volume {name} has one valid copy"))
        })
    } else if let (None, Some(moving)) = (&old.moving, &new.moving) {
        Some((Tone::Busy, format!("Volume {name} is moving to {}", hostname(view, &moving.to))))
    } else {
        None
    }
}

fn of_run<'a>(run: &'a Stored<'_, BackupRun>) -> impl Iterator<Item = (&'a String, (Tone, String))> {
    let work = match run.spec.work {
        Work::Backup(_) if run.spec.is_local => "local snapshot",
        Work::Backup(_) => "backup",
        Work::SaveSetAside(_) => "backup of the set-aside data",
        Work::Upkeep(_) => "test restore or removal of old snapshots",
        Work::DatabaseTest(_) => "test of the backup",
        _ => "restore",
    };
    let target = if run.spec.slot.is_first() { "" } else { " in the second target" };
    let failed = run.status.failures.iter().map(move |(name, reason)| match run.spec.work {
        Work::DatabaseTest(_) => (name, (Tone::Warning, format!("The {work} of {name} came to no result: {reason}"))),
        _ => (name, (Tone::Bad, format!("The {work} of {name}{target} failed: {reason}"))),
    });
    let done =
        run.status.results.iter().filter(|(name, _)| *name != SWARM_STATE).filter_map(
            move |(name, result)| match result {
                JobResult::Saved { .. } if run.spec.is_local => {
                    Some((name, (Tone::Good, format!("{name} got a snapshot on its own disk"))))
                }
                JobResult::Saved { snapshot, .. } if snapshot.details.is_set_aside => {
                    Some((name, (Tone::Good, format!("Set-aside data of {name} was backed up as {:.8}", snapshot.id))))
                }
                JobResult::Saved { snapshot, .. } => {
                    Some((name, (Tone::Good, format!("{name} was backed up{target} as {:.8}", snapshot.id))))
                }
                JobResult::Restored => Some((name, (Tone::Warning, format!("{name} was restored from a backup")))),
                JobResult::Opened => {
                    Some((name, (Tone::Good, format!("The database has opened the backup of {name}"))))
                }
                JobResult::NotOpened(reason) => {
                    Some((name, (Tone::Bad, format!("The database did not open the backup of {name}: {reason}"))))
                }
                JobResult::Tidied { .. } | JobResult::Postponed(_) => None,
            },
        );
    failed.chain(done)
}

/// Leaves out requests that change the swarm's state, because the change has a line of its own.
pub fn of_audit_line(view: &View, at: Timestamp, who: &str, what: &str, name: &str) -> Option<TimelineEntry> {
    // Such a line is a side effect of a change that has its own.
    if what == "other" {
        return None;
    }
    if what == "request" && !["/containers/", "/file ", "/prune"].iter().any(|part| name.contains(part)) {
        return None;
    }
    let (noun, _) = what.split_once('.').unwrap_or_default();
    let subject = if what == "request" { "" } else { name.split(' ').next().unwrap_or_default() };
    let mut made = entry(view, at, EntryKind::Change, subject, Tone::Idle, &sentences::audit(who, what, "", name));
    // An account may have the name of a stack, whose operators read its entries.
    if !["stack", "service", "secret", "config", "network", "volume"].contains(&noun) {
        made.stack.clear();
    }
    made.is_detail = match what {
        // The entries of a deploy name its author, and those of a host say that it has joined or become a manager.
        "stack.deploy" | "stack.rollback" | "node.join" | "node.manages" | "node.manages-no-more" => true,
        // These come with every new swarm or stack.
        "settings.create" | "overlay-encryption.create" => true,
        "network.create" => name == "ingress" || !made.stack.is_empty(),
        "service.rollback" => who == "this node",
        _ => false,
    };
    Some(made)
}

/// `error` is `None` after a success. Only the lines have it, because it may show the build's arguments.
pub fn of_build(
    view: &View,
    at: Timestamp,
    stack: &str,
    service: &str,
    output: &str,
    error: Option<&str>,
) -> TimelineEntry {
    let name = format!("{stack}_{service}");
    let (tone, verb) = if error.is_some() { (Tone::Bad, "could not be built") } else { (Tone::Idle, "was built") };
    let lines = output
        .lines()
        .chain(error)
        .filter(|line| !line.trim().is_empty())
        .map(|line| format!("{:.MAX_TEXT$}", plain(line)))
        .collect();
    TimelineEntry {
        stack: stack.to_owned(),
        lines,
        ..entry(view, at, EntryKind::Build, &name, tone, &format!("The image of {name} {verb}"))
    }
}

/// Describes the alerts that have started or ended.
pub fn of_alerts(view: &View, at: Timestamp, before: &Problems, now: &Problems) -> Vec<TimelineEntry> {
    let started =
        now.iter().filter(|(key, _)| !before.contains_key(*key)).map(|(key, text)| (key, Tone::Bad, text.clone()));
    let ended = before
        .iter()
        .filter(|(key, _)| !now.contains_key(*key))
        .map(|(key, text)| (key, Tone::Good, format!("Resolved: {text}")));
    let entries = started.chain(ended).map(|(key, tone, text)| {
        let (_, subject) = key.split_once('/').unwrap_or_default();
        TimelineEntry { id: key.clone(), ..entry(view, at, EntryKind::Alert, subject, tone, &text) }
    });
    entries.collect()
}
