//! Simulates the HTTP requests with which the leader checks websites (modelled on the crate `observer`). Tasks answer
//! at once. Until the run stops injecting faults, some answers are errors.

use std::time::Duration;

use skep_control::visits::{Order, Report};
use skep_model::monitoring::explain::Listener;
use skep_model::monitoring::verdict::{FaultSource, HostAnswer, PageAnswer, SiteVerdict};

use super::Chore;
use crate::HostId;
use crate::world::World;
use crate::world::invariants::Holds;

const PERIOD: Duration = Duration::from_secs(1);

impl World {
    pub(super) fn visit_sites(&mut self, host: HostId) {
        self.plan_chore(host, PERIOD, Chore::Visits);
        let mut visitor = self.chores.visitors.remove(&host).unwrap_or_default();
        if self.leader(host).is_none() {
            return;
        }
        let round = visitor.step(&self.log.view(host), self.hosts[host.0].clock(self.now));
        for change in round.changes {
            self.write_resource(host, None, change);
        }
        for order in round.orders {
            let is_well = self.calm || !self.chores.dice.percent(30);
            visitor.take(match order {
                Order::Visit { task, pages, .. } => {
                    let answer = PageAnswer::Status(if is_well { 200 } else { 500 });
                    Report::Visited { task, answers: pages.into_iter().map(|page| (page, answer.clone())).collect() }
                }
                Order::Ask { node, question } => {
                    let open = Vec::from_iter(is_well.then_some(Listener { port: 80, ..Listener::default() }));
                    let listeners = question.containers.into_iter().map(|id| (id, open.clone())).collect();
                    Report::Asked { node, answer: Some(HostAnswer { listeners, ..HostAnswer::default() }) }
                }
            });
        }
        self.chores.visitors.insert(host, visitor);
    }

    pub(super) fn visits_settled(&self, leader: HostId) -> Holds {
        let view = self.log.view(leader);
        if let Some(task) = view.tasks().find(|task| task.is_live() && task.is_on_probation && task.status.can_serve())
        {
            return Err(format!("{} is still on probation", task.name()));
        }
        let mut faults = view.all::<SiteVerdict>().filter_map(|verdict| verdict.spec.fault.as_ref());
        faults.find(|fault| fault.source == FaultSource::Tasks).map_or(Ok(()), |fault| Err(fault.says.clone()))
    }
}
