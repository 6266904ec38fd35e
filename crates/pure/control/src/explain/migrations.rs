//! Warns of a task that runs on a node where its migration has not run.
//!
//! A migration is a job that other services wait for. A global migration runs on every node, but only during a deploy.
//! So a failover can move a task to a node that has missed the migration. The leader starts the task anyway, because a
//! failover must not wait for the next deploy.

use std::collections::BTreeSet;

use skep_model::STACK_LABEL;
use skep_model::deploys::stack::Condition;
use skep_model::services::service::{Mode, Service};

use super::ServiceContext;
use super::words::hosts;
use crate::census::is_barred_migration;
use crate::fit::fits_service;

impl ServiceContext<'_> {
    pub(super) fn missed_migrations(&self) -> Vec<String> {
        let revision = self.service.spec.labels.get(STACK_LABEL).and_then(|stack| self.view.last_good(stack));
        let Some(entry) = revision.and_then(|revision| revision.content.services.get(self.name())) else {
            return Vec::new();
        };
        let awaited = entry.gates.iter().filter(|gate| gate.condition == Condition::Completed);
        let jobs = awaited.filter_map(|gate| self.view.service_named(&gate.service));
        jobs.filter(|job| job.spec.mode == Mode::GlobalJob && is_barred_migration(self.view, job))
            .filter_map(|job| self.missed(job))
            .collect()
    }

    fn missed(&self, job: &Service) -> Option<String> {
        let run = self.view.tasks_of_service(&job.id).filter(|task| job.is_current(task));
        let reached = BTreeSet::from_iter(run.filter_map(|task| task.node_id.as_ref()));
        let fits = fits_service(&job.spec);
        let unprepared = self.with(|task| {
            task.is_live() && self.node(task).is_some_and(|node| fits(node) && !reached.contains(&node.id))
        });
        (!unprepared.is_empty()).then(|| {
            format!(
                "{} has tasks on {}, where its migration {} has not run. To run that on all nodes again, deploy \
                 with a change to the migration, such as a new variable",
                self.name(),
                hosts(self.view, &unprepared),
                job.spec.name
            )
        })
    }
}
