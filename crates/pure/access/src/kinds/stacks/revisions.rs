//! The last step of admitting a deploy: stores the checked service specs as a new *revision* (version) of the stack,
//! which the leader then rolls out. No revision is made if nothing would change.

use skep_model::deploys::automation::cron::is_one_off;
use skep_model::deploys::stack::chores::ServiceStop;
use skep_model::deploys::stack::variables::Variables;
use skep_model::deploys::stack::{Content, DataStep, Origin, Outcome, Revision, Source, Stack, StackService};
use skep_model::resource::{Owner, Resource, ResourceKey};
use skep_model::services::service::Service;
use skep_store::{Batch, Change, Format, ObjectKey, View};

use super::kept_variables::keep_variables;
use super::present::Present;
use super::sealed::requests::Release;
use super::steps::{Step, encoded_bytes, guard};
use crate::admitted::WantedRevision;
use crate::audit::AuditLine;
use crate::denied::{Denied, Result};
use crate::operator::labelled_objects;
use crate::request::Request;

/// Limit of an encoded revision. A log entry must hold two: the new one, and the one that records what was found.
const MAX_REVISION_BYTES: usize = 700 * 1024;

pub(super) struct Draft<'a> {
    pub(super) origin: Origin,
    pub(super) author: &'a str,
    pub(super) content: Content,
    pub(super) source: &'a Source,
    pub(super) takes_back_writers: bool,
    pub(super) data_step: DataStep,
    /// The user's choice whether the revision is tried on a sealed copy first. Without one, the labels decide.
    pub(super) tries: Option<bool>,
    /// Stopped services that start when the deploy reaches them.
    pub(super) starts: Vec<&'a Service>,
}

/// A swarm of an older format takes no backup before a deploy anyway.
pub(super) fn backup_unless(view: &View, is_skipped: bool) -> DataStep {
    if is_skipped && view.has_full_backups() { DataStep::Skip } else { DataStep::BackUp }
}

/// `base` is [`Present::base`].
pub(super) fn propose(
    request: &Request<'_>,
    present: &Present<'_>,
    base: &Content,
    mut draft: Draft<'_>,
) -> Result<Step> {
    let (view, name) = (present.view, present.name);
    let mut admitted = request.admit(Vec::new());
    // A deploy that is under way goes on in a change of variables.
    if let (Origin::Variables { .. }, Some(coming)) = (&draft.origin, present.coming) {
        (draft.takes_back_writers, draft.data_step) = (coming.takes_back_writers, coming.data_step.clone());
    }
    // A deploy under way may wait for a backup, or be about to restore.
    let changes_data = match present.coming {
        Some(coming) => coming.data_step != draft.data_step && draft.data_step != DataStep::BackUp,
        None => !draft.data_step.replaced_volumes().is_empty(),
    };
    let waiting = view.current_files(name).map(|current| current.source.waiting.clone()).unwrap_or_default();
    let changes_variables = !draft.source.files.is_empty()
        && (draft.source.variables != view.stack_variables(name)
            || (matches!(draft.origin, Origin::Variables { .. }) && draft.source.waiting != waiting));
    let has_effect = changes_data || changes_variables || !draft.starts.is_empty();
    if let Some(number) = unchanged(present, base, &draft.content).filter(|_| !has_effect) {
        // A change of variables starts from the stored files, so they must be the newest.
        let is_deploy = matches!(draft.origin, Origin::Files | Origin::Git { .. });
        if let Some(same) = view.revision(name, number).filter(|same| is_deploy && same.source != *draft.source) {
            admitted.batch.changes.push(storing(present, Revision { source: draft.source.clone(), ..same.clone() })?);
        }
        admitted.reply.revisions.push(WantedRevision { stack: name.to_owned(), number, is_new: false });
        return Ok(admitted.into());
    }
    let release =
        Release { content: &draft.content, origin: &draft.origin, data_step: &draft.data_step, tries: draft.tries };
    let is_tried = release.is_tried(present);
    if is_tried {
        admitted.reply.warnings.extend(release.check(present)?);
    }
    let Draft { origin, author, content, source, takes_back_writers, data_step, starts, tries: _ } = draft;
    let action = if matches!(origin, Origin::Rollback { .. }) { "stack.rollback" } else { "stack.deploy" };
    let specs = content.services.values().map(|entry| &entry.spec);
    let mut used = Vec::from_iter(specs.flat_map(labelled_objects));
    used.extend(content.networks.keys().cloned().map(ObjectKey::Network));
    used.sort();
    used.dedup();
    guard(view, &mut admitted.batch, used);

    let way_back = with_new_networks(present, &content).map(|good| storing(present, good)).transpose()?;

    let mut number = present.stored.as_ref().map_or(0, |stored| stored.spec.wanted);
    let mut next_revision = |origin, content, source: Source, data_step, is_tried| {
        number += 1;
        let (stack, author) = (name.to_owned(), author.to_owned());
        let revision =
            Revision { stack, number, origin, author, content, source, takes_back_writers, data_step, is_tried };
        storing(present, revision)
    };
    let mut revisions = Vec::new();
    if must_record_found(request, present) {
        let source = view.current_source(name).map(|revision| revision.source.clone()).unwrap_or_default();
        revisions.push(next_revision(Origin::Found, present.found(), source, DataStep::default(), false)?);
    }
    revisions.push(next_revision(origin, content, source.clone(), data_step, is_tried)?);
    // Otherwise every write to a service changes the stack, which guards the batch.
    if present.is_edited() {
        guard(view, &mut admitted.batch, present.live.values().map(|service| ObjectKey::Service(service.id.clone())));
    }
    let status = present.stored.as_ref().map(|stored| stored.status.clone()).unwrap_or_default();
    let stack = Stack { wanted: number, ..Stack::default() };
    admitted.batch.changes.push(view.put(Resource::with_status(name, stack, status)));
    admitted.batch.changes.extend(revisions.into_iter().chain(way_back).chain(super::keys::remember(present)));
    // This copy counts if the deploy fails, and no earlier revision has files.
    let has_fallback = !source.files.is_empty() && present.good.is_some_and(|good| !good.source.files.is_empty());
    let kept = if has_fallback { Variables::new() } else { view.stack_variables(name) };
    admitted.batch.changes.extend(keep_variables(view, name, kept));
    admitted.batch.changes.extend(starts.iter().map(|service| view.put_stop(&service.id, ServiceStop::Deploying)));
    admitted.audit.push(AuditLine { action: action.to_owned(), id: number.to_string(), name: name.to_owned() });
    admitted.reply.revisions.push(WantedRevision { stack: name.to_owned(), number, is_new: true });
    Ok(admitted.into())
}

/// Returns the last good revision of a stack that is taken down, with the networks that `content` has created in place
/// of its own. A failure of the deploy can then return to it.
fn with_new_networks(present: &Present<'_>, content: &Content) -> Option<Revision> {
    let good = present.good.filter(|_| present.view.is_taken_down(present.name))?;
    Some(Revision { content: good.content.with_networks_of(content), ..good.clone() })
}

pub(super) fn storing(present: &Present<'_>, mut revision: Revision) -> Result<Change> {
    if present.view.format() < Format::FIFTH {
        let source = &mut revision.source;
        (source.waiting, source.commit, source.builds) = Default::default();
    }
    let key = Revision::key(present.name, revision.number);
    let owner = Owner::Resource(ResourceKey::of::<Stack>(present.name));
    let change = present.view.put(Resource::new(&key, revision).owned_by(Some(owner)));
    let bytes = encoded_bytes(&Batch::new(Default::default(), vec![change.clone()]));
    if bytes > MAX_REVISION_BYTES {
        return Err(Denied::BadRequest(format!(
            "the stack {} takes {} KiB with its Compose files and variables, and may take {}: split it, or move long \
             values into configs",
            present.name,
            bytes.div_ceil(1024),
            MAX_REVISION_BYTES / 1024
        )));
    }
    Ok(change)
}

/// Returns the revision that has this content already, and runs or is being rolled out. After any other end of the
/// wanted revision a new one is made, so that the good files clear the stack's failure.
pub(super) fn unchanged(present: &Present<'_>, base: &Content, content: &Content) -> Option<u64> {
    if let Some(coming) = present.coming {
        return (coming.content == *content).then_some(coming.number);
    }
    let running = present.good.filter(|_| present.outcome() == Some(&Outcome::Deployed))?;
    let is_same = |(name, entry): (&String, &StackService)| {
        let has_same_terms = base.services.get(name).is_some_and(|old| {
            old.gates == entry.gates
                && old.declared_labels == entry.declared_labels
                && old.declared_image == entry.declared_image
                && old.declared_replicas == entry.declared_replicas
        });
        has_same_terms && present.live_spec(name) == Some(&entry.spec)
    };
    let has_same_services = content.services.len() == present.live.len() && content.services.iter().all(is_same);
    (has_same_services && content.networks == base.networks).then_some(running.number)
}

/// A failure returns to the last good revision. That must not undo an edit, nor give an operator back a privilege that
/// an admin's unfinished deploy has taken away.
fn must_record_found(request: &Request<'_>, present: &Present<'_>) -> bool {
    if present.is_edited() {
        return !present.live.is_empty() || present.good.is_some();
    }
    let old_specs = present.good.iter().flat_map(|good| good.content.services.values()).map(|entry| &entry.spec);
    old_specs.filter(|old| !is_one_off(old)).any(|old| {
        let live = present.live_spec(&old.name);
        live != Some(old) && request.authorize(|operator| operator.may_run(old, live)).is_err()
    })
}
