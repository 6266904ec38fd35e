//! Switches previews on and off for a stack. A preview is a disposable copy of the stack, and each git branch that is
//! selected for previews gets one.

use std::collections::BTreeMap;

use skep_model::STACK_LABEL;
use skep_model::containers::secret::SecretBytes;
use skep_model::data::volume::Volume;
use skep_model::deploys::stack::Stack;
use skep_model::deploys::stack::git::{GitSource, GitStatus};
use skep_model::deploys::stack::previews::{
    ALL, MAX_STACK_BYTES, Preview, PreviewRules, PreviewSettings, split, stack_name,
};
use skep_model::deploys::validate;
use skep_model::resource::{Owner, Resource, ResourceKey};
use skep_store::{Change, PreviewName, View};

use crate::admitted::Admitted;
use crate::audit::AuditLine;
use crate::denied::{Denied, Result};
use crate::kinds::stacks::present::{being_removed, may_change_stack};
use crate::kinds::stacks::removal;
use crate::request::Request;

/// Limit of the waiting branches that are recorded.
const MAX_WAITING: usize = 10;

/// `seed` counts only the first time.
pub(crate) fn enable(
    request: &Request<'_>,
    stack: &str,
    settings: &PreviewSettings,
    seed: &SecretBytes,
) -> Result<Admitted> {
    let view = request.view;
    let stored = view.get::<PreviewRules>(stack);
    if stored.is_none() {
        check_names(view, stack)?;
    }
    let old = stored.as_ref().map_or_else(|| PreviewRules::new(seed.clone()), |stored| stored.spec.clone());
    let rules = old.with(settings.clone()).map_err(|invalid| Denied::BadRequest(invalid.0))?;
    if let Some(other) =
        view.all::<PreviewRules>().find(|other| other.name != stack && other.spec.domain == rules.domain)
    {
        return Err(Denied::BadRequest(format!("the previews of {} have that domain: choose another", other.name)));
    }
    let status = stored.map(|stored| stored.status.clone()).unwrap_or_default();
    let mut changes = vec![view.put(Resource::with_status(stack, rules, status))];
    let source = view.get::<GitSource>(stack);
    changes.extend(
        source.map(|source| view.put(source.with_status(GitStatus { is_asked: true, ..source.status.clone() }))),
    );
    Ok(request.admit_as("previews.enable", stack, changes))
}

/// No ordinary stack may turn into a preview, whose data is disposable.
fn check_names(view: &View, stack: &str) -> Result<()> {
    if validate::name(stack).is_err() || stack.len() > MAX_STACK_BYTES || view.as_preview(stack).is_some() {
        return Err(Denied::BadRequest(format!(
            "a stack with previews is no preview itself, and its name has up to {MAX_STACK_BYTES} letters"
        )));
    }
    let mut others = stacks_in_use(view).chain(view.all::<PreviewRules>().map(|rules| rules.name));
    match others.find(|other| split(other).is_some_and(|(production, _)| production == stack)) {
        Some(other) => Err(Denied::BadRequest(format!(
            "the stack {other} has the name of a preview: remove it and its volumes first"
        ))),
        None => Ok(()),
    }
}

fn stacks_in_use(view: &View) -> impl Iterator<Item = &str> {
    let volumes = view.all::<Volume>().filter(|volume| volume.status.home.node().is_some());
    let labels = volumes.map(|volume| &volume.spec.labels).chain(view.services().map(|service| &service.spec.labels));
    labels.filter_map(|labels| labels.get(STACK_LABEL)).map(String::as_str)
}

pub(crate) fn disable(request: &Request<'_>, stack: &str) -> Result<Admitted> {
    let view = request.view;
    let mut changes = vec![view.delete::<PreviewRules>(stack).ok_or_else(|| are_off(stack))?];
    for preview in view.previews_of(stack).filter(|preview| !preview.spec.is_removed) {
        changes.extend(removal::changes(view, preview.name));
    }
    Ok(request.admit_as("previews.disable", stack, changes))
}

fn are_off(stack: &str) -> Denied {
    Denied::BadRequest(format!("the previews of {stack} are off: see `skep preview enable --help`"))
}

/// Makes the record before the first deploy, so that the stack's operators may build and upload for it.
pub(crate) fn reserve(request: &Request<'_>, stack: &str) -> Result<Admitted> {
    may_change_stack(request.view, request.caller, stack)?;
    let preview = request.view.as_preview(stack).ok_or_else(|| are_off(split(stack).map_or(stack, |(of, _)| of)))?;
    Ok(request.admit_as("preview.create", stack, creation(request.view, preview)?))
}

/// Returns no changes if the preview exists.
pub(in crate::kinds::stacks) fn creation(view: &View, preview: PreviewName<'_>) -> Result<Vec<Change>> {
    match view.get::<Preview>(preview.stack) {
        Some(stored) if stored.spec.is_removed => return Err(being_removed(preview.stack)),
        Some(_) => return Ok(Vec::new()),
        None => {}
    }
    if let Some(reason) = obstacle(view, preview, 0) {
        return Err(Denied::BadRequest(format!("cannot create the preview {}: {reason}", preview.name)));
    }
    // Writing the rules has one of two creations refused that saw the same free place.
    let guard =
        view.get::<PreviewRules>(preview.production).map(|rules| view.put(rules.with_status(rules.status.clone())));
    Ok(guard.into_iter().chain([view.put(Resource::new(preview.stack, Preview::default()))]).collect())
}

/// `added` counts the previews that the same batch creates.
fn obstacle(view: &View, preview: PreviewName<'_>, added: usize) -> Option<String> {
    let (stack, limit) = (preview.stack, preview.rules.limit);
    if preview.name == ALL {
        return Some("that name stands for all previews".to_owned());
    }
    if view.get::<Preview>(stack).is_some() || view.services_of(stack).next().is_some() {
        return Some(format!("the name {stack} is in use"));
    }
    let count = view.previews_of(preview.production).filter(|other| !other.spec.is_removed).count();
    (count + added >= limit).then(|| {
        format!(
            "the limit of {limit} is reached. Remove one with `skep preview rm`, or use `skep preview enable --limit`"
        )
    })
}

/// `branches` has the commits of all branches but the stack's own. With `is_pushed`, a webhook has caused the look.
pub(crate) fn follow_branches(
    request: &Request<'_>,
    stack: &str,
    branches: &BTreeMap<String, String>,
    is_pushed: bool,
) -> Admitted {
    let view = request.view;
    let Some((rules, source)) = view.get::<PreviewRules>(stack).zip(view.get::<GitSource>(stack)) else {
        return request.admit(Vec::new());
    };
    let mut wanted = BTreeMap::from_iter(branches.iter().filter(|(branch, _)| rules.spec.wants(branch)));
    let mut changes = Vec::new();
    for preview in view.previews_of(stack).filter(|preview| !preview.spec.branch.is_empty()) {
        let branch = &preview.spec.branch;
        match wanted.remove(branch) {
            _ if preview.spec.is_removed => {}
            Some(commit) => {
                changes.extend(follow(view, preview.name, source.spec, branch, is_pushed.then_some(commit)))
            }
            None => changes.extend(removal::changes(view, preview.name)),
        }
    }
    let mut left_out = rules.status.clone();
    for (branch, commit) in left_out.dismissed.iter_mut().filter(|(_, commit)| commit.is_empty()) {
        commit.extend(branches.get(branch).cloned());
    }
    left_out.dismissed.retain(|branch, commit| branches.get(branch) == Some(commit));
    left_out.waiting.clear();
    let mut added = Vec::new();
    for branch in wanted.into_keys().filter(|branch| !left_out.dismissed.contains_key(*branch)) {
        let name = stack_name(stack, branch);
        let Some(preview) = view.as_preview(&name).filter(|_| !added.contains(&name)) else { continue };
        if left_out.waiting.len() == MAX_WAITING {
            break;
        }
        // A branch takes over a preview of its name that was deployed by hand.
        let by_hand = view.get::<Preview>(&name).filter(|stored| *stored.spec == Preview::default());
        if let Some(reason) = obstacle(view, preview, added.len()).filter(|_| by_hand.is_none()) {
            left_out.waiting.insert(branch.clone(), reason);
            continue;
        }
        let sleepers = by_hand.map(|stored| stored.status.clone()).unwrap_or_default();
        changes.push(view.put(Resource::with_status(
            &name,
            Preview { branch: branch.clone(), ..Preview::default() },
            sleepers,
        )));
        changes.extend(follow(view, &name, source.spec, branch, None));
        added.push(name);
    }
    if left_out != *rules.status || !changes.is_empty() {
        changes.push(view.put(rules.with_status(left_out)));
    }
    let audit = changes.iter().filter_map(audit_line).collect();
    Admitted { audit, ..request.admit(changes) }
}

fn audit_line(change: &Change) -> Option<AuditLine> {
    let Change::Put(resource) = change else { return None };
    let preview = resource.of_kind::<Preview>()?;
    let action = if preview.spec.is_removed { "preview.remove" } else { "preview.create" };
    Some(AuditLine { action: action.to_owned(), id: String::new(), name: preview.name.to_owned() })
}

/// Has a preview follow its branch as production follows its own, but without production's variables. It does not
/// wait for CI, because people look at a preview to find out why a test fails.
fn follow(view: &View, preview: &str, production: &GitSource, branch: &str, pushed: Option<&String>) -> Option<Change> {
    let mut source = production.clone();
    branch.clone_into(&mut source.requested.address.branch);
    source.requested.env_file = SecretBytes::default();
    source.waits_for_ci = false;
    let stored = view.get::<GitSource>(preview);
    let mut status = stored.as_ref().map(|stored| stored.status.clone()).unwrap_or_default();
    status.is_asked |= pushed.is_some_and(|commit| *commit != status.commit);
    let is_same = stored.is_some_and(|stored| *stored.spec == source && *stored.status == status);
    let owner = Owner::Resource(ResourceKey::of::<Preview>(preview));
    (!is_same).then(|| view.put(Resource::with_status(preview, source, status).owned_by(Some(owner))))
}

/// Has the commits tried again that a change of this stack's variables may help, also those whose try is under way.
pub(crate) fn retry_refused(view: &View, stack: &str) -> Vec<Change> {
    let sources = match view.as_preview(stack) {
        Some(changed) => {
            let is_reached = |name: &str| name == stack || (changed.name == ALL && view.get::<Stack>(name).is_none());
            let previews = view.previews_of(changed.production).filter(|preview| is_reached(preview.name));
            Vec::from_iter(previews.filter_map(|preview| view.get::<GitSource>(preview.name)))
        }
        None => Vec::from_iter(view.get::<GitSource>(stack).filter(|source| !source.status.refusal.is_empty())),
    };
    let asked = sources.into_iter().map(|source| {
        let status = if source.status.refusal.is_empty() { source.status.clone() } else { GitStatus::default() };
        view.put(source.with_status(GitStatus { is_asked: true, ..status }))
    });
    asked.collect()
}
