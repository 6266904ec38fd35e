//! Automatic image updates: decides when the leader asks a registry for a newer image, and which steps install that
//! image.
//!
//! ```text
//!   Watching --scheduled check: new image is old enough--> Fetching --> BackingUp --> Installing --> Watching
//! ```
//!
//! The stage of an update is in the store, so a new leader continues the update.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_model::containers::reference::shortened;
use skep_model::data::backup::BackupRun;
use skep_model::deploys::automation::Feature;
use skep_model::deploys::automation::images::{ImageCandidate, ImageStage, ImageUpdates, ImageWatch};
use skep_model::deploys::stack::{Outcome, Stack};
use skep_model::nodes::node::NodeState;
use skep_model::nodes::node::normal_architecture;
use skep_model::schedule::CLOCK_MARGIN;
use skep_model::services::service::{Service, UpdateState};
use skep_model::time::in_words;
use skep_model::worker::images::{HostImages, ImageState};
use skep_model::{STACK_LABEL, Timestamp};
use skep_store::{Change, View};

/// Time after a due time in which an update may begin. People choose the hour for a reason.
const WINDOW: Duration = Duration::from_hours(1);
/// A look within this time after its due time counts as made then, so that an age of one period takes one period.
const PUNCTUAL: Duration = Duration::from_mins(1);
const FIRST_RETRY: Duration = Duration::from_secs(5);
const LONGEST_RETRY: Duration = Duration::from_mins(10);
const KEPT_REFUSALS: usize = 20;

/// The next thing to do for a service.
#[derive(Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "a step is carried out at once, and never kept")]
pub enum Step {
    /// Nothing, until the View changes or this time comes.
    Wait(Option<Timestamp>),
    Write(Change),
    /// Ask the registry, and write [`after_look`] or [`after_outage`].
    Look {
        due: Timestamp,
    },
    /// Start a backup of these volumes, and write [`backing_up`].
    BackUp(BTreeSet<String>),
    /// Send [`skep_access::Intent::InstallImage`].
    Install,
}

/// A registry's answer.
pub struct Found {
    /// With tag and digest.
    pub image: String,
    /// The [`content`] of that image and of the service's, if [`is_news`] has asked for them.
    pub contents: Option<[String; 2]>,
}

fn watch_of<'a>(view: &'a View, service: &Service) -> Option<&'a ImageWatch> {
    view.automation(&service.id)?.image.as_ref()
}

/// Returns a change of the service's watch. `edit` returns a sentence if it is a decision.
fn change(
    view: &View,
    service: &Service,
    now: Timestamp,
    edit: impl FnOnce(&mut ImageWatch) -> Option<String>,
) -> Change {
    view.edit_automation(service, |record| {
        if let Some(text) = edit(record.image.get_or_insert_default()) {
            record.note(Feature::Image, now, &text);
        }
    })
}

pub fn next(view: &View, service: &Service, now: Timestamp) -> Step {
    let image = &service.spec.task.container.image;
    let (policy, watch) = match (view.policy::<ImageUpdates>(&service.spec), watch_of(view, service)) {
        (None, None) => return Step::Wait(None),
        (None, Some(_)) => return Step::Write(view.edit_automation(service, |record| record.image = None)),
        (Some(_), None) => return Step::Look { due: now },
        (Some(policy), Some(watch)) => (policy, watch),
    };
    let waited = match &watch.stage {
        ImageStage::Installing(revision) => return judge(view, service, *revision, now),
        _ if watch.running != *image => {
            return Step::Write(change(view, service, now, |watch| follow_user(watch, image)));
        }
        ImageStage::Watching if watch.checked_at > now.plus(CLOCK_MARGIN) => return Step::Look { due: now },
        ImageStage::Watching => {
            let due = policy.schedule.latest_between(watch.checked_at, now);
            return due
                .map_or_else(|| Step::Wait(policy.schedule.next_after(watch.checked_at)), |due| Step::Look { due });
        }
        ImageStage::Fetching(attempt) => after_fetch(view, service, watch, *attempt, now),
        ImageStage::BackingUp(run) => after_backup(view, service, run),
    };
    waited.unwrap_or_else(|reason| Step::Write(postponed(view, service, &reason, now)))
}

/// Somebody has given the service another image. If that undoes an update, the update is not made again.
fn follow_user(watch: &mut ImageWatch, image: &str) -> Option<String> {
    let undone = watch.installed.take_if(|(_, replaced)| replaced == image);
    let ImageWatch { checked_at, refused, installed, .. } = std::mem::take(watch);
    *watch = ImageWatch { checked_at, refused, installed, running: image.to_owned(), ..ImageWatch::default() };
    let (undone, _) = undone?;
    refuse(watch, &undone);
    Some(format!("{} was rolled back, and is not installed again.", shortened(&undone.image)))
}

fn refuse(watch: &mut ImageWatch, candidate: &ImageCandidate) {
    watch.refused.insert(0, candidate.content.clone());
    watch.refused.truncate(KEPT_REFUSALS);
}

/// Whether the manifests must be read. Registries count that against their rate limits, and a HEAD request not.
pub fn is_news(view: &View, service: &Service, image: &str) -> bool {
    let is_known = watch_of(view, service).is_some_and(|watch| watch.newest == image);
    !is_known && image != service.spec.task.container.image
}

/// Names an image by its manifests for the nodes' architectures, because an index also changes with those of others.
/// `manifests` has architectures and digests; the architecture of an image without an index is empty.
pub fn content(view: &View, manifests: &[(String, String)]) -> String {
    let is_used = |architecture: &str| {
        let mut nodes = view.nodes().map(|node| normal_architecture(&node.description.architecture));
        architecture.is_empty() || nodes.any(|own| own == normal_architecture(architecture))
    };
    let used = manifests.iter().filter(|(architecture, _)| is_used(architecture)).map(|(_, digest)| digest.as_str());
    Vec::from_iter(BTreeSet::from_iter(used.take(16))).join(" ")
}

/// `service` is the one that the registry was asked for.
pub fn after_look(
    view: &View,
    service: &Service,
    due: Timestamp,
    found: &Result<Found, String>,
    now: Timestamp,
) -> Change {
    let policy = view.policy::<ImageUpdates>(&service.spec);
    change(view, service, now, |watch| {
        // The first look only starts the waiting time.
        let is_in_window = !watch.checked_at.is_zero() && watch.checked_at < due && now.since(due) < WINDOW;
        watch.checked_at = due;
        watch.running.clone_from(&service.spec.task.container.image);
        watch.error = found.as_ref().err().map_or_else(String::new, |error| format!("{error:.300}"));
        let seen_at = if now.since(due) < PUNCTUAL { due } else { now };
        let is_new = note_newest(watch, found.as_ref().ok()?, seen_at);
        let (policy, candidate) = policy.zip(watch.candidate.as_mut())?;
        candidate.first_seen = candidate.first_seen.min(seen_at);
        let (name, age) = (shortened(&candidate.image), seen_at.since(candidate.first_seen));
        if policy.only_notifies || !is_in_window || age < policy.min_age {
            return is_new.then(|| format!("The registry has a newer image: {name}."));
        }
        if awaits_user(view, service) {
            let text = format!("The update to {name} waits: the last update has failed. Deploy or roll back first.");
            return (std::mem::replace(&mut watch.failure, text.clone()) != text).then_some(text);
        }
        watch.stage = ImageStage::Fetching(view.index());
        watch.outrun = 0;
        Some(format!("The nodes pull {name}, which has been known for {}.", in_words(age)))
    })
}

/// Records that the registry was busy or away. The look stays due for as long as its update may begin.
pub fn after_outage(view: &View, service: &Service, due: Timestamp, reason: String, now: Timestamp) -> Change {
    let is_scheduled = watch_of(view, service).is_some_and(|watch| watch.checked_at < due);
    if !is_scheduled || retry_at(due, now).since(due) >= WINDOW {
        return after_look(view, service, due, &Err(reason), now);
    }
    change(view, service, now, |watch| {
        watch.error = format!("{reason:.300}");
        None
    })
}

/// The earliest time for another look after one that has failed. The pauses double.
pub fn retry_at(due: Timestamp, now: Timestamp) -> Timestamp {
    now.plus(now.since(due).clamp(FIRST_RETRY, LONGEST_RETRY))
}

/// Returns whether there is a new candidate.
fn note_newest(watch: &mut ImageWatch, found: &Found, seen_at: Timestamp) -> bool {
    if std::mem::replace(&mut watch.newest, found.image.clone()) == found.image {
        return false;
    }
    let earlier = watch.candidate.take();
    let Some([offered, running]) = &found.contents else { return false };
    if offered.is_empty() || offered == running || watch.refused.contains(offered) {
        return false;
    }
    let known_since = earlier.as_ref().filter(|earlier| earlier.content == *offered).map(|earlier| earlier.first_seen);
    watch.outrun = watch.outrun.saturating_add((earlier.is_some() && known_since.is_none()).into());
    let first_seen = known_since.unwrap_or(seen_at);
    watch.candidate = Some(ImageCandidate { image: found.image.clone(), content: offered.clone(), first_seen });
    known_since.is_none()
}

fn after_fetch(
    view: &View,
    service: &Service,
    watch: &ImageWatch,
    attempt: u64,
    now: Timestamp,
) -> Result<Step, String> {
    let candidate = watch.candidate.as_ref().ok_or("the registry has no newer image")?;
    let live = view.tasks_of_service(&service.id).filter(|task| task.is_live());
    let nodes = live.filter_map(|task| view.node(task.node_id.as_ref()?));
    let mut is_ready = !is_busy(view, service);
    for node in nodes.filter(|node| node.status.state != NodeState::Down) {
        match view.get::<HostImages>(node.id.as_str()).and_then(|report| report.spec.images.get(&candidate.image)) {
            Some(ImageState::Failed { attempt: failed, reason }) if *failed == attempt => {
                return Err(format!("{} cannot pull it: {reason}", node.description.hostname));
            }
            state => is_ready &= state.is_some_and(ImageState::is_held),
        }
    }
    let window_ends = watch.checked_at.plus(WINDOW);
    if window_ends <= now {
        return Err(format!("the pull or another update took more than {}", in_words(WINDOW)));
    }
    if !is_ready {
        return Ok(Step::Wait(Some(window_ends)));
    }
    let volumes = skep_access::volumes_to_back_up(view, service);
    Ok(if volumes.is_empty() { Step::Install } else { Step::BackUp(volumes) })
}

fn after_backup(view: &View, service: &Service, run: &str) -> Result<Step, String> {
    let status = view.get::<BackupRun>(run).ok_or("its backup has become too old")?.status;
    match status.failures.first_key_value() {
        Some((volume, reason)) => Err(format!("the backup of {volume} failed: {reason}")),
        None if status.stage.has_ended() && !is_busy(view, service) => Ok(Step::Install),
        None => Ok(Step::Wait(None)),
    }
}

fn is_busy(view: &View, service: &Service) -> bool {
    let stack = service.spec.labels.get(STACK_LABEL).and_then(|name| view.get::<Stack>(name));
    let update = service.update_status.as_ref().map(|update| update.state);
    stack.is_some_and(|stack| stack.spec.is_busy(stack.status))
        || matches!(update, Some(UpdateState::Updating | UpdateState::RollbackStarted))
}

/// Whether admission control would refuse a new image. A backup at each due time would then push out the one from
/// before the failure.
fn awaits_user(view: &View, service: &Service) -> bool {
    let Some(stack) = service.spec.labels.get(STACK_LABEL).and_then(|name| view.get::<Stack>(name)) else {
        let update = service.update_status.as_ref().map(|update| update.state);
        return matches!(update, Some(UpdateState::Paused | UpdateState::RollbackPaused));
    };
    let outcome = stack.status.ended.get(&stack.spec.wanted).map(|ended| &ended.outcome);
    !stack.spec.is_edited && matches!(outcome, Some(Outcome::NotRestored { .. }))
}

pub fn backing_up(view: &View, service: &Service, run: String, now: Timestamp) -> Change {
    change(view, service, now, |watch| {
        watch.stage = ImageStage::BackingUp(run);
        Some("The service's volumes are backed up before its image changes.".to_owned())
    })
}

/// Gives up until the next due time, for a reason that is not the image's fault.
pub fn postponed(view: &View, service: &Service, reason: &str, now: Timestamp) -> Change {
    change(view, service, now, |watch| {
        watch.stage = ImageStage::Watching;
        let name = shortened(&watch.candidate.as_ref()?.image);
        watch.failure = format!("The update to {name} waits for the next due time: {reason:.300}.");
        Some(watch.failure.clone())
    })
}

/// Records the end of the update, once it has one.
fn judge(view: &View, service: &Service, revision: Option<u64>, now: Timestamp) -> Step {
    let stack = service.spec.labels.get(STACK_LABEL).and_then(|name| view.get::<Stack>(name));
    let outcome = stack.zip(revision).and_then(|(stack, number)| Some(&stack.status.ended.get(&number)?.outcome));
    let update = service.update_status.as_ref().filter(|_| revision.is_none());
    let has_image = view.is_installing_image(service);
    let has_not_begun = revision.is_none() && update.is_none() && has_image && !view.is_scheduled(&service.spec);
    if has_not_begun || (outcome.is_none() && is_busy(view, service)) {
        return Step::Wait(None);
    }
    let of_update = update.and_then(|update| match update.state {
        UpdateState::Completed => None,
        UpdateState::RollbackCompleted => Some("the service was rolled back"),
        _ => Some(update.message.as_str()),
    });
    let failure = outcome.and_then(Outcome::failure).map(|failure| failure.reason.as_str()).or(of_update);
    if failure.is_none() && !has_image {
        return Step::Write(postponed(view, service, "another change of the service or its stack came first", now));
    }
    Step::Write(change(view, service, now, |watch| {
        watch.stage = ImageStage::Watching;
        let replaced = std::mem::replace(&mut watch.running, service.spec.task.container.image.clone());
        let candidate = watch.candidate.take()?;
        let name = shortened(&candidate.image);
        if let Some(reason) = failure {
            refuse(watch, &candidate);
            watch.failure = format!("The update to {name} failed, and is not tried again: {reason:.300}.");
            return Some(watch.failure.clone());
        }
        watch.failure.clear();
        let text = format!("Updated from {} to {name}.", shortened(&replaced));
        watch.installed = Some((candidate, replaced));
        Some(text)
    }))
}
