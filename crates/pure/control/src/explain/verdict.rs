//! Explains why running tasks serve no requests: either the leader's test requests to the tasks fail, or the tasks'
//! health checks fail.

use skep_model::monitoring::explain::{Finding, Topic};
use skep_model::monitoring::verdict::{ProofState, SiteFault};
use skep_model::services::task::TaskState;

use super::{ServiceContext, finding};

impl ServiceContext<'_> {
    pub(super) fn visitors(&self, out: &mut Vec<Finding>) {
        for task in self.with(|task| self.view.is_up(task) || (task.is_live() && task.spec.pod.is_some())) {
            let Some(check) = &task.status.check else { continue };
            let name = self.view.task_name(&task);
            if task.status.state == TaskState::Running && task.survives(check.kind) {
                let advice = format!(
                    "It keeps running, because it writes data. `docker service update --force {}` replaces it.",
                    self.name()
                );
                out.push(finding(Topic::Failing, format!("{name} is unhealthy: {check}."), advice));
            } else {
                out.push(finding(Topic::Starting, format!("{name} is not healthy: {check}."), ""));
            }
        }
        let Some(stored) = self.view.service(&self.service.id) else { return };
        let fault = self.view.verdict(&stored.id).and_then(|verdict| verdict.fault.as_ref());
        out.extend(fault.map(SiteFault::finding));
        if let Some(ProofState::Pending(says)) = crate::stacks::proof(self.view, stored)
            && !says.is_empty()
            && fault.is_none_or(|fault| fault.says != *says)
        {
            out.push(finding(Topic::Route, says, ""));
        }
    }
}
