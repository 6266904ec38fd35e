//! Prometheus metrics of stacks. Every manager reports them for the whole swarm.

use skep_model::monitoring::overview::{StackRow, Tone};
use skep_os::clock::now;
use skep_store::View;

use super::Page;

/// Returns `None` for a value that the stack does not have.
type Reading = fn(&StackRow) -> Option<u64>;

const READINGS: [(&str, Reading); 7] = [
    ("skep_stack_revision", |stack| Some(stack.revision)),
    ("skep_stack_running_tasks", |stack| Some(stack.running)),
    ("skep_stack_desired_tasks", |stack| Some(stack.desired)),
    ("skep_stack_failing", |stack| Some((stack.health.tone == Tone::Bad).into())),
    ("skep_stack_deploying", |stack| Some(stack.deploying.into())),
    ("skep_stack_deploy_failed", |stack| Some((!stack.deploy_failure.is_empty()).into())),
    ("skep_stack_git_failing", |stack| Some((!stack.git.as_ref()?.error.is_empty()).into())),
];

impl Page {
    pub(super) fn stacks(&mut self, view: &View) {
        let stacks = skep_monitor::stacks::rows(view, now());
        for (name, read) in READINGS {
            self.declare(name, "gauge");
            for (stack, value) in stacks.iter().filter_map(|stack| Some((&stack.name, read(stack)?))) {
                self.sample(name, &[("stack", stack)], value);
            }
        }
    }
}
