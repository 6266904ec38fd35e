//! Limits an operator's search of the logs to the role's stacks.

use skep_model::admin::access::Role;
use skep_model::monitoring::timeline::LogSearch;
use skep_store::View;

use crate::operator::Operator;

/// Returns the searches that stand for the wanted one, or `None` if it names logs of another stack. Only its name tells
/// the stack of a service that is gone, and nothing tells that of a forgotten task.
pub fn searches_of(view: &View, role: &Role, wanted: &LogSearch) -> Option<Vec<LogSearch>> {
    let Role::Operator(stacks) = role else { return Some(vec![wanted.clone()]) };
    if !wanted.task.is_empty() {
        let task = view.find_task(&wanted.task).ok()?;
        return role.may_read_logs_of(&task.service_labels).then(|| vec![wanted.clone()]);
    }
    let of_stack = |stack: &String| {
        let services = view.services_and_runs_of(stack).map(|service| service.spec.name.clone()).collect();
        LogSearch { stack: stack.clone(), services, ..wanted.clone() }
    };
    if stacks.contains(&wanted.stack) {
        return Some(vec![of_stack(&wanted.stack)]);
    }
    if wanted.services.is_empty() {
        return Some(stacks.iter().map(of_stack).collect());
    }
    let is_own = |name: &String| match view.service_named(name) {
        Some(service) => role.may_read_logs_of(&service.spec.labels),
        None => Operator { stacks, view }.may_name(name).is_ok(),
    };
    wanted.services.iter().all(is_own).then(|| vec![LogSearch { stack: String::new(), ..wanted.clone() }])
}
