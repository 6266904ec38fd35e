//! The attributes of a stack's events: `name`, `state`, and for some states `revision` and `reason`.

use std::collections::BTreeMap;

use skep_model::deploys::stack::git::GitSource;
use skep_model::deploys::stack::{Outcome, Phase, Stack};
use skep_model::resource::{Resource, Stored};
use skep_store::Action;

/// A stack's new state, the revision that it is about, and the reason of a failure.
type News = (&'static str, Option<u64>, String);

/// Returns `None` for other resources, and for the steps of a rollout that are no news to a user.
pub(super) fn describe(old: Option<&Resource>, new: Option<&Resource>) -> Option<(Action, BTreeMap<String, String>)> {
    let mut attributes = BTreeMap::from([("name".to_owned(), new.or(old)?.name.clone())]);
    let (action, (state, revision, reason)) = match (old.and_then(Resource::of_kind), new.and_then(Resource::of_kind)) {
        (Some(_), None) => return Some((Action::Remove, attributes)),
        (None, Some(new)) => (Action::Create, of_stack(None, &new)?),
        (Some(old), Some(new)) => (Action::Update, of_stack(Some(&old), &new)?),
        (None, None) => (Action::Update, of_branch(old, new)?),
    };
    attributes.insert("state".to_owned(), state.to_owned());
    attributes.extend(revision.map(|number| ("revision".to_owned(), number.to_string())));
    attributes.extend((!reason.is_empty()).then(|| ("reason".to_owned(), reason)));
    Some((action, attributes))
}

fn of_stack(old: Option<&Stored<'_, Stack>>, new: &Stored<'_, Stack>) -> Option<News> {
    if new.spec.is_removed {
        return old.is_none_or(|old| !old.spec.is_removed).then(|| ("removing", None, String::new()));
    }
    if new.spec.is_down {
        return old.is_none_or(|old| !old.spec.is_down).then(|| ("taken_down", None, String::new()));
    }
    if new.spec.wanted != old.map_or(0, |old| old.spec.wanted) {
        return Some(("requested", Some(new.spec.wanted), String::new()));
    }
    let old = old?.status;
    if let Some((number, ended)) = new.status.ended.iter().rfind(|(number, _)| !old.ended.contains_key(number)) {
        let state = match ended.outcome {
            Outcome::Deployed => "deployed",
            Outcome::TakenBack { .. } => "rolled_back",
            Outcome::NotRestored { .. } => "failed",
            Outcome::Superseded => "superseded",
            Outcome::Interrupted => "interrupted",
        };
        let reason = ended.outcome.failure().map(|failure| failure.reason.clone());
        return Some((state, Some(*number), reason.unwrap_or_default()));
    }
    let rollout = new.status.rollout.as_ref()?;
    let Phase::TakingBack { failure, .. } = &rollout.phase else { return None };
    let is_new = old.rollout.as_ref().is_none_or(|old| old.phase != rollout.phase);
    is_new.then(|| ("rolling_back", Some(rollout.revision), failure.reason.clone()))
}

fn of_branch(old: Option<&Resource>, new: Option<&Resource>) -> Option<News> {
    let state = |resource: Option<&Resource>| {
        let status = resource?.of_kind::<GitSource>()?.status;
        Some(match (status.problem(), status.waiting()) {
            (problem, _) if !problem.is_empty() => ("behind", None, problem),
            (_, waiting) if !waiting.is_empty() => ("waiting", None, waiting),
            _ => ("following", None, String::new()),
        })
    };
    match (state(old), state(new)) {
        (old, new) if old == new => None,
        (_, None) => Some(("unfollowed", None, String::new())),
        (_, news) => news,
    }
}
