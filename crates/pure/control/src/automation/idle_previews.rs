//! Stops a preview (a temporary copy of a stack for one git branch) when it is idle, and starts it again when it gets a
//! request.
//!
//! All services of a preview stop and start together, and a request to any of them counts as use.

use std::collections::{BTreeMap, BTreeSet};

use skep_access::{put_to_sleep, wake_up};
use skep_model::deploys::stack::Stack;
use skep_model::{ServiceId, Timestamp};

use super::meters::Meters;
use crate::plan::Plan;

/// The time of each preview's last use. A new leader begins with the present.
#[derive(Default)]
pub(super) struct IdlePreviews(BTreeMap<String, Timestamp>);

impl IdlePreviews {
    /// `visited` has the services that have had a request since the last call.
    pub(super) fn decide(&mut self, plan: &mut Plan, meters: &Meters, visited: &BTreeSet<ServiceId>) {
        let (view, now) = (plan.view().clone(), plan.now());
        let measured = meters.0.keys().filter_map(|id| view.preview_with(&view.service(id)?.spec));
        let measured = BTreeMap::from_iter(measured.map(|preview| (preview.stack, preview.rules.sleep_after)));
        self.0.retain(|stack, _| measured.contains_key(stack.as_str()));
        for (stack, idle_time) in measured {
            let is_deploying = view.get::<Stack>(stack).is_some_and(|stored| stored.spec.is_busy(stored.status));
            let is_used = view
                .services_and_runs_of(stack)
                .any(|service| visited.contains(&service.id) || view.one_off_run(&service.id).is_some());
            let is_asleep = view.services_of(stack).any(|service| view.is_sleeper(service))
                && put_to_sleep(&view, stack).is_empty();
            let used_at = self.0.entry(stack.to_owned()).or_insert(now);
            // Whatever starts a sleeping preview gets the whole time.
            if is_used || is_deploying || is_asleep {
                *used_at = now;
            }
            let changes = match idle_time {
                Some(time) if now.since(*used_at) >= time => put_to_sleep(&view, stack),
                Some(_) if is_asleep && !is_used => Vec::new(),
                Some(_) | None => wake_up(&view, stack),
            };
            changes.into_iter().for_each(|change| plan.push(change));
        }
    }
}
