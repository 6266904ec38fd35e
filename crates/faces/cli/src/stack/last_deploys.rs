//! This machine's memory of the deploys from a project's folder: the swarm that each stack went to, and digests of its
//! values (ADR 0062). Without it, a deploy only loses two of its checks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use skep_model::deploys::stack::project::ProjectFolder;

use crate::context::read_json;
use crate::known_swarms::{docker_directory, store};

/// Limit of the deploys in a folder's file. Beyond it, the oldest are forgotten.
const MAX_DEPLOYS: usize = 32;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LastDeploy {
    pub(super) stack: String,
    /// See [`skep_model::deploys::stack::target::KnownStack::swarm`].
    pub(super) swarm: String,
    /// The flag that has led to that swarm.
    pub(super) swarm_flag: String,
    pub(super) env_files: Vec<String>,
    /// Digests of the variables and secrets, by name.
    pub(super) values: BTreeMap<String, String>,
}

impl LastDeploy {
    /// Returns the names whose digests are new or have changed.
    pub(super) fn edited(&self, values: &BTreeMap<String, String>) -> BTreeSet<String> {
        values
            .iter()
            .filter(|(name, digest)| self.values.get(*name) != Some(digest))
            .map(|(name, _)| name.clone())
            .collect()
    }
}

#[derive(Clone)]
pub(super) struct LastDeploys {
    file: PathBuf,
    /// The last deploy of each stack to each swarm, the newest first.
    all: Vec<LastDeploy>,
}

impl LastDeploys {
    pub(super) fn of(folder: &ProjectFolder) -> Self {
        let name = Sha256::digest(if folder.id.is_empty() { &folder.path } else { &folder.id });
        let file = docker_directory().join(format!("skep/folders/{}.json", hex::encode(&name[..16])));
        Self { all: read_json(&file).unwrap_or_default(), file }
    }

    /// Returns the deploys of a stack, the newest first.
    pub(super) fn of_stack(&self, stack: &str) -> impl Iterator<Item = &LastDeploy> {
        self.all.iter().filter(move |deploy| deploy.stack == stack)
    }

    pub(super) fn add(mut self, deploy: LastDeploy) {
        if self.of_stack(&deploy.stack).next() == Some(&deploy) {
            return;
        }
        self.all.retain(|earlier| (&earlier.stack, &earlier.swarm) != (&deploy.stack, &deploy.swarm));
        self.all.insert(0, deploy);
        self.all.truncate(MAX_DEPLOYS);
        // A job of CI may have no home to write to, and has no next deploy either.
        let _ = serde_json::to_vec(&self.all).map(|json| store(&self.file, &json));
    }
}
