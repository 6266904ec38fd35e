//! The dry run of a deploy: computes what the deploy would change.
//!
//! `fields` compares the specs. `simulation` runs the leader's real decisions on a scratch copy of the store, so that
//! the plan shows the same tasks and nodes as the deploy would.

pub mod fields;
mod moves;
mod simulation;

use skep_access::next_runs;
use skep_model::data::volume::Volume;
use skep_model::deploys::stack::plan::{DataPlan, PlannedAction, ServicePlan, StackPlan};
use skep_model::deploys::stack::variables;
use skep_model::deploys::stack::{Content, Origin, Revision, Stack};
use skep_model::services::service::ServiceSpec;
use skep_model::{Labels, STACK_LABEL, Timestamp};
use skep_store::View;

use self::fields::changes;
use crate::stacks::{in_order, service_of};

/// Returns what a deploy will do. `after` is `before` with the deploy's admitted batches, and `data` what their
/// admission found. The caller fills in the basis and the warnings. Once `is_abandoned` says that nobody waits for
/// the plan, the work ends, and the result is incomplete.
pub fn plan_deploy(
    before: &View,
    after: &View,
    stack: &str,
    data: DataPlan,
    now: Timestamp,
    is_abandoned: impl Fn() -> bool + 'static,
) -> StackPlan {
    let wanted_in = |view: &View| view.get::<Stack>(stack).map_or(0, |stored| stored.spec.wanted);
    let mut plan = StackPlan { stack: stack.to_owned(), data, ..StackPlan::default() };
    let Some(wanted) = after.revision(stack, wanted_in(after)).filter(|wanted| wanted.number != wanted_in(before))
    else {
        let kept = |name: &String| ServicePlan { name: name.clone(), ..ServicePlan::default() };
        plan.services = before.services_of(stack).map(|service| kept(&service.spec.name)).collect();
        plan.services.sort_by(|a, b| a.name.cmp(&b.name));
        return plan;
    };
    plan.revision = wanted.number;
    let live = Vec::from_iter(before.services_of(stack).map(|service| &service.spec));
    let old_spec = |name: &str| service_of(before, stack, name).map(|service| &service.spec);
    plan.services = differences(after, &old_spec, &live, &wanted.content);
    note_overwritten(before, after, wanted, &mut plan.services);
    let end = simulation::run(after, stack, now, &mut plan.services, is_abandoned);
    plan.data.changes.extend(moves::sentences(before, &end));
    plan.data.moves = moves::volumes(before, &end);
    for import in &mut plan.data.imports {
        let home = end.get::<Volume>(&import.volume).and_then(|volume| end.node(volume.status.home.node()?));
        import.node = home.map(|node| node.id.to_string()).unwrap_or_default();
    }
    plan.others = other_objects(before, after, wanted);
    plan.others.extend(wanted.content.services.values().filter_map(|entry| next_runs(before, &entry.spec, now)));
    let is_kept = |service: &ServicePlan| service.action == PlannedAction::Keep && service.stops.is_empty();
    let follows_failure = before.get::<Stack>(stack).is_some_and(|stored| {
        stored.status.ended.get(&stored.spec.wanted).is_some_and(|ended| ended.outcome.failure().is_some())
    });
    if follows_failure && plan.services.iter().all(is_kept) {
        plan.others.push(format!("The stack no longer shows the failure of revision {}.", wanted_in(before)));
    }
    plan
}

/// Returns the differences between two revisions, without tasks and nodes.
pub fn compare(view: &View, old: &Content, new: &Content) -> Vec<ServicePlan> {
    let all_old = Vec::from_iter(old.services.values().map(|entry| &entry.spec));
    differences(view, &|name| old.services.get(name).map(|entry| &entry.spec), &all_old, new)
}

fn differences<'a>(
    view: &View,
    old_spec: &dyn Fn(&str) -> Option<&'a ServiceSpec>,
    all_old: &[&ServiceSpec],
    new: &Content,
) -> Vec<ServicePlan> {
    let mut plans = Vec::new();
    for name in in_order(new) {
        let entry = &new.services[name];
        let (old, spec) = (old_spec(name), &entry.spec);
        let action = match old {
            Some(old) if old == spec => PlannedAction::Keep,
            Some(old) if std::mem::discriminant(&old.mode) != std::mem::discriminant(&spec.mode) => {
                PlannedAction::Replace
            }
            _ if spec.mode.is_job() => PlannedAction::Run,
            Some(_) => PlannedAction::Update,
            None => PlannedAction::Create,
        };
        plans.push(ServicePlan {
            name: name.to_owned(),
            action,
            changes: old.map_or_else(|| fields::of_new(spec), |old| changes(view, old, spec)),
            after: entry.gates.iter().map(|gate| gate.service.clone()).collect(),
            ..ServicePlan::default()
        });
    }
    let mut removed =
        Vec::from_iter(all_old.iter().map(|spec| &spec.name).filter(|name| !new.services.contains_key(*name)));
    removed.sort();
    let removal =
        |name: &String| ServicePlan { name: name.clone(), action: PlannedAction::Remove, ..Default::default() };
    plans.extend(removed.into_iter().map(removal));
    plans
}

/// Names the fields that were edited since the last deploy, and that this one changes.
fn note_overwritten(before: &View, after: &View, wanted: &Revision, plans: &mut [ServicePlan]) {
    let stack = &wanted.stack;
    if !before.get::<Stack>(stack).is_some_and(|stored| stored.spec.is_edited) {
        return;
    }
    let mut deployed = before.revisions(stack);
    deployed.retain(|revision| revision.origin != Origin::Found);
    for plan in plans {
        let Some(live) = service_of(before, stack, &plan.name) else { continue };
        // The last deploy may have been rolled back, so a field is edited only if it is in neither revision.
        let good = before.last_good(stack);
        let earlier = deployed.last().copied().into_iter().chain(good);
        let specs = earlier.filter_map(|revision| revision.content.services.get(&plan.name));
        let edits = Vec::from_iter(specs.map(|entry| changes(after, &entry.spec, &live.spec)));
        let is_edited = |field: &&String| edits.iter().all(|edits| edits.iter().any(|edit| edit.field == **field));
        plan.overwritten = plan.changes.iter().map(|change| &change.field).filter(is_edited).cloned().collect();
    }
}

fn other_objects(before: &View, after: &View, wanted: &Revision) -> Vec<String> {
    let is_own = |labels: &Labels| labels.get(STACK_LABEL) == Some(&wanted.stack);
    let networks = after.networks().filter(|network| before.network(&network.id).is_none());
    let secrets = after.secrets().filter(|secret| before.secret(&secret.id).is_none());
    let configs = after.configs().filter(|config| before.config(&config.id).is_none() && !config.is_shipped());
    let mut sentences =
        Vec::from_iter(networks.map(|network| format!("The network {} is created.", network.spec.name)));
    sentences.extend(secrets.map(|secret| format!("The secret {} is created.", secret.numbered_name())));
    sentences.extend(configs.map(|config| format!("The config {} is created.", config.numbered_name())));
    let (old, new) = (before.stack_variables(&wanted.stack), after.stack_variables(&wanted.stack));
    let changed = variables::differences(&old, &new);
    sentences.extend(changed.iter().map(|(name, verb)| format!("The stack's variable {name} is {verb}.")));
    let earlier = after.revisions(&wanted.stack);
    for network in after.networks().filter(|network| is_own(&network.spec.labels)) {
        let has_it = |revision: &Revision| revision.content.networks.contains_key(&network.id);
        if !has_it(wanted) && earlier.iter().any(|revision| has_it(revision)) {
            sentences.push(format!("The network {} is removed once nothing uses it.", network.spec.name));
        }
    }
    sentences
}
