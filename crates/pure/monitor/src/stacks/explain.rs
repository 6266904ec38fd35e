//! Adds the state of a stack's deploy to `skep explain` for one service: the service waits for a dependency, has not
//! been created yet, or has failed in the last deploy.

use skep_control::stacks::Step;
use skep_model::Timestamp;
use skep_model::deploys::stack::{Condition, Stack};
use skep_model::monitoring::explain::{Explanation, Finding, Topic};
use skep_store::View;

use super::{revision, service_named};
use crate::health::Deploy;
use crate::services::stack_of;

/// Adds that the service waits at a gate, or that its last deploy failed.
pub fn explain_deploy(view: &View, explanation: &mut Explanation, now: Timestamp) {
    let Some(service) = service_named(view, &explanation.service) else { return };
    let Some(stack) = view.get::<Stack>(stack_of(service)) else { return };
    explanation.checked.push("the last deploy of its stack".to_owned());
    let deploy = Deploy::of(view, &stack, now);
    let failure = deploy.failed.as_ref().filter(|(name, _)| *name == explanation.service).map(|(_, state)| Finding {
        about: Topic::Update,
        says: state.summary.clone(),
        advice: format!("See its changes with `skep stack diff {}`, mend them and deploy again.", stack.name),
    });
    if let Some(finding) = failure.or_else(|| at_gate(view, stack.name, &deploy, &explanation.service)) {
        explanation.findings.insert(0, finding);
        explanation.as_asked = false;
    } else if let Some((other, state)) = &deploy.failed {
        let place = if other.is_empty() { String::new() } else { format!(" at {other}") };
        explanation.past.push(format!("The last deploy of its stack failed{place}. {}", state.summary));
    }
}

/// Explains a service that a deploy has not created yet. Returns `None` if no deploy will create it.
pub fn explain_absent(view: &View, service: &str, now: Timestamp) -> Option<Explanation> {
    let mut busy = view.all::<Stack>().filter(|stack| stack.spec.is_busy(stack.status));
    busy.find_map(|stack| {
        let deploy = Deploy::of(view, &stack, now);
        let pending =
            Finding { about: Topic::Update, says: deploy.of_pending(service)?.summary, advice: String::new() };
        Some(Explanation {
            service: service.to_owned(),
            summary: format!("{service}: not created yet."),
            findings: vec![at_gate(view, stack.name, &deploy, service).unwrap_or(pending)],
            ..Explanation::default()
        })
    })
}

fn at_gate(view: &View, stack: &str, deploy: &Deploy, service: &str) -> Option<Finding> {
    let Step::Waiting(others) = deploy.steps.get(service).filter(|_| deploy.failed.is_none())? else { return None };
    let gates = &revision(view, stack, deploy.revision)?.spec.content.services.get(service)?.gates;
    let closed = Vec::from_iter(gates.iter().filter(|gate| others.contains(&gate.service)));
    let conditions = closed.iter().map(|gate| match gate.condition {
        Condition::Started => format!("{} has started", gate.service),
        Condition::Healthy => format!("{} is healthy", gate.service),
        Condition::Completed => format!("{} has completed", gate.service),
    });
    Some(Finding {
        about: Topic::Update,
        says: format!(
            "It gets revision {} of its stack once {}.",
            deploy.revision,
            Vec::from_iter(conditions).join(" and ")
        ),
        advice: format!("If that takes long, see `skep explain {}`.", closed.first()?.service),
    })
}
