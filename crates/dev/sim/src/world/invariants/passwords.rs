//! Invariant: a host gets only the passwords that its own backup jobs need.
//!
//! Each volume is backed up to a restic repository with a password of its own. The leader gives a repository to only
//! one job at a time.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::NodeId;
use skep_model::data::backup::{BackupRun, Job};
use skep_store::View;

use super::{Holds, Invariant};
use crate::world::volumes::{CopyEvent, recovery_key};

#[derive(Default)]
pub(crate) struct Passwords {
    /// All parts that the log has had: their node, run and repository.
    parts: BTreeSet<(NodeId, String, String)>,
}

impl Passwords {
    fn follow(&mut self, view: &View) -> Holds {
        let mut users: BTreeMap<&str, &Job> = BTreeMap::new();
        for run in view.all::<BackupRun>() {
            for (name, part) in &run.status.parts {
                let repository = part.job.repository(name);
                self.parts.insert((part.node.clone(), run.name.to_owned(), repository.to_owned()));
                if let Some(other) = users.insert(repository, &part.job) {
                    return Err(format!("two jobs have the repository {repository}: {other:?} and {:?}", part.job));
                }
            }
        }
        Ok(())
    }
}

impl Invariant for Passwords {
    fn copies(&mut self, event: &CopyEvent<'_>) -> Holds {
        if let CopyEvent::State { view, .. } = event {
            return self.follow(view);
        }
        let CopyEvent::Ordered { node, runs } = event else { return Ok(()) };
        for (run, order) in *runs {
            if order.jobs.is_empty() {
                return Err(format!("{node} gets the target's credentials without a job"));
            }
            for (name, ordered) in &order.jobs {
                let repository = ordered.job.repository(name);
                let is_own = self.parts.contains(&((*node).clone(), run.clone(), repository.to_owned()));
                if !is_own || ordered.password != recovery_key().restic_password(repository) {
                    return Err(format!("{node} gets a password for {name} that no job of its own needs"));
                }
            }
        }
        Ok(())
    }
}
