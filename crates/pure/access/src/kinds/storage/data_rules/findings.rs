//! Collects the results of the data-loss checks: the reasons to refuse a request, and the messages that tell the user
//! how the request affects stored data.

use std::collections::BTreeSet;

use skep_model::services::service::ServiceSpec;
use skep_store::View;

use super::comparison::Comparison;
use super::permit::Permit;
use crate::denied::{Denied, Result};

pub(super) struct Findings<'a> {
    view: &'a View,
    /// The values of `--give-up`.
    given_up: &'a [String],
    is_deploy: bool,
    is_rollback_of_service: bool,
    pub(super) effects: Vec<String>,
    pub(super) refusals: Vec<String>,
    /// The volumes, folders and variables that a sentence names already.
    pub(super) named: BTreeSet<String>,
}

impl<'a> Findings<'a> {
    pub(super) fn new(comparison: &Comparison<'a>, given_up: &'a [String]) -> Self {
        Self {
            view: comparison.view,
            given_up,
            is_deploy: !comparison.revisions.is_empty(),
            is_rollback_of_service: comparison.is_rollback_of_service,
            effects: Vec::new(),
            refusals: Vec::new(),
            named: BTreeSet::new(),
        }
    }

    fn permit(&self, spec: &ServiceSpec) -> Permit {
        match () {
            () if self.is_deploy => Permit::Flag,
            () if self.is_rollback_of_service => Permit::Rollback,
            () if spec.workload.is_some() => Permit::Annotation,
            () => Permit::Label,
        }
    }

    /// Says what a refusal has prevented.
    pub(super) fn outcome(&self, spec: &ServiceSpec) -> &'static str {
        let is_new = !self.is_deploy && self.view.service_named(&spec.name).is_none();
        if is_new { "nothing was created" } else { self.permit(spec).outcome() }
    }

    /// Returns what the user must add to give `name` up, or `None` if a flag or the service's label does so.
    pub(super) fn missing_consent(&mut self, spec: &ServiceSpec, name: &str) -> Option<String> {
        let is_given = self.has_flag_for(name) || Permit::is_in_label(spec, name);
        (!is_given).then(|| self.permit(spec).way_to_give_up(name))
    }

    pub(super) fn has_flag_for(&mut self, name: &str) -> bool {
        self.named.insert(name.to_owned());
        self.given_up.iter().any(|given| given == name)
    }

    pub(super) fn verdict(&mut self) -> Result<()> {
        self.refusals.dedup();
        if self.refusals.is_empty() { Ok(()) } else { Err(Denied::BadRequest(self.refusals.join("\n\n"))) }
    }

    /// `is_complete` is false for a batch that only prepares the write.
    pub(super) fn into_effects(mut self, is_complete: bool) -> Vec<String> {
        // The check of the files has the paths of the project.
        let unused = self.given_up.iter().filter(|name| !self.named.contains(*name) && !name.starts_with('.'));
        let remarks = unused.map(|name| format!("--give-up {name} has no effect: nothing of that name is given up."));
        self.effects.extend(remarks.filter(|_| is_complete));
        self.effects.dedup();
        self.effects
    }
}
