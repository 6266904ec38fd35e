//! The files in which a node saves its membership, so that it resumes as the same node after a restart. Everything else
//! comes from the managers.

use std::fs;
use std::io::{ErrorKind, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use skep_cluster::ca::{write_durable, write_private};
use skep_cluster::message::{Facts, RemoteManager};
use skep_cluster::{NodeError, Result};
use skep_model::NodeId;
use skep_model::data::volume::OrderKind;
use skep_model::worker::assignment::AssignmentSet;

use crate::disk_reserve::{Need, Reserve};

/// `swarm/state.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SavedState {
    pub(crate) node_id: NodeId,
    pub(crate) listen: SocketAddr,
    /// Address of this node's RPC while it is a manager.
    pub(crate) advertise: SocketAddr,
    /// True if the user gave the address or it is a NAT router's, false if it was detected on an interface.
    pub(crate) advertise_given: bool,
    pub(crate) data_path: Option<IpAddr>,
    /// Raft id while this node is a manager. It gets a new one after a demotion.
    pub(crate) raft_id: Option<u64>,
    /// Set while this manager takes over alone: the Raft id under which the log was written. The log continues under
    /// `raft_id`.
    #[serde(default)]
    pub(crate) alone_from: Option<u64>,
    /// Known managers, for the next start.
    pub(crate) managers: Vec<RemoteManager>,
}

/// Returns the address at which the manager with this folder is known to other hosts, also while no daemon runs.
pub fn manager_address(swarm_dir: &Path) -> Option<IpAddr> {
    let state = StateFiles::new(swarm_dir).load().ok()??;
    state.raft_id.map(|_| state.advertise.ip())
}

impl SavedState {
    /// Sets a new address of this host, also in the list of managers: a lone manager has no other one to learn it from.
    pub(crate) fn move_to(&mut self, address: SocketAddr) {
        let before = std::mem::replace(&mut self.advertise, address).to_string();
        for manager in self.managers.iter_mut().filter(|manager| manager.addr == before) {
            manager.addr = address.to_string();
        }
    }
}

/// `swarm/worker/assignments`: the node's last assignments, so that its containers are kept while no manager answers.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SavedAssignments {
    pub(crate) facts: SavedFacts,
    pub(crate) set: AssignmentSet,
    /// False if they are from a release without the plan journal. A journal is then from before a downgrade.
    #[serde(default)]
    pub(crate) has_journal: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct SavedFacts(pub(crate) Option<Facts>);

#[derive(Clone, Debug)]
pub(crate) struct StateFiles {
    directory: PathBuf,
}

impl StateFiles {
    pub(crate) fn new(swarm_dir: &Path) -> Self {
        Self { directory: swarm_dir.to_owned() }
    }

    pub(crate) fn raft_dir(&self) -> PathBuf {
        self.directory.join("raft")
    }

    pub(crate) fn has_raft(&self) -> bool {
        self.raft_dir().join("raft.db").exists()
    }

    pub(crate) fn load(&self) -> Result<Option<SavedState>> {
        let path = self.directory.join("state.json");
        match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map(Some)
                .map_err(|e| NodeError::Internal(format!("{} is damaged: {e}", path.display()))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(NodeError::file("read", path)(error)),
        }
    }

    pub(crate) fn save(&self, state: &SavedState) -> Result<()> {
        let json = serde_json::to_vec_pretty(state).map_err(|e| NodeError::Internal(e.to_string()))?;
        write_durable(&self.directory.join("state.json"), &json)
    }

    fn assignments_path(&self) -> PathBuf {
        self.directory.join("worker").join("assignments")
    }

    /// Loads the saved assignments. Damaged ones count as none, because a manager sends them again.
    pub(crate) fn load_assignments(&self) -> SavedAssignments {
        let path = self.assignments_path();
        let loaded = match fs::read(&path) {
            Ok(bytes) => skep_store::messagepack::decode(&bytes).map_err(|error| error.to_string()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(SavedAssignments::default()),
            Err(error) => Err(error.to_string()),
        };
        loaded.unwrap_or_else(|error| {
            tracing::warn!(error, path = %path.display(), "cannot read the saved assignments; waiting for a manager");
            SavedAssignments::default()
        })
    }

    pub(crate) fn save_assignments(&self, facts: Option<&Facts>, set: &AssignmentSet) -> Result<()> {
        let saved =
            SavedAssignments { facts: SavedFacts(facts.cloned()), set: without_secrets(set), has_journal: true };
        let bytes = skep_store::messagepack::encode(&saved).map_err(|e| NodeError::Internal(e.to_string()))?;
        write_private(&self.assignments_path(), &bytes)
    }

    /// Deletes all files of the swarm that this host was in.
    pub(crate) fn forget(&self) -> Result<()> {
        match fs::remove_dir_all(&self.directory) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(NodeError::file("remove", &self.directory)(error)),
        }
    }

    /// Tests whether the disk accepts writes: more than consensus needs to restart, so that it does not fail again at
    /// once.
    pub(crate) fn try_disk(&self) -> Result<()> {
        const BYTES: usize = 4 << 20;
        let data_root = self.directory.parent().unwrap_or(&self.directory);
        Reserve::of(data_root).release(Need::State(2 * BYTES as u64));
        let path = self.directory.join("room");
        let tried = fs::File::create(&path).and_then(|mut file| {
            // Unlinked first, so that nothing is left behind however this ends.
            fs::remove_file(&path)?;
            file.write_all(&vec![0; BYTES])?;
            file.sync_all()
        });
        tried.map_err(NodeError::file("write", path))
    }

    /// Deletes the Raft log. A demoted manager must not keep it.
    pub(crate) fn forget_raft(&self) -> Result<()> {
        match fs::remove_dir_all(self.raft_dir()) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(NodeError::file("remove", self.raft_dir())(error)),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// Leaves out secrets, configs, network keys, and the credentials of registries and backups: a worker never writes
/// those to a file unencrypted.
pub(crate) fn without_secrets(set: &AssignmentSet) -> AssignmentSet {
    let mut set = set.clone();
    set.secrets.clear();
    set.configs.clear();
    set.pod_inputs.clear();
    set.data_sets.clear();
    set.service_variables.clear();
    set.tunnel_keys.clear();
    set.runs.clear();
    set.images.clear();
    for network in set.networks.values_mut() {
        network.keys = None;
    }
    for task in set.tasks.values_mut() {
        if task.spec.containers().any(|container| container.pull_auth.is_some()) {
            Arc::make_mut(&mut Arc::make_mut(task).spec).remove_credentials();
        }
    }
    for order in set.volumes.values_mut() {
        if let OrderKind::Fetch { images, .. } | OrderKind::Standby { images, .. } = &mut order.kind {
            images.clear();
        }
        if let Some(copy) = &mut order.replication.copy {
            copy.images.clear();
            copy.link.iter_mut().for_each(|link| link.secret.0.clear());
        }
    }
    set
}

#[cfg(test)]
mod tests {
    use skep_model::containers::secret::SecretBytes;
    use skep_model::data::backup::{Credential, Details, Job, JobOrder, RunOrder, Stage, Target};
    use skep_model::networking::network::{Network, NetworkKeys, NetworkSpec};
    use skep_model::{NetworkId, Timestamp};

    use super::*;

    #[test]
    fn a_manager_with_another_address_looks_for_itself_there() {
        let node_id: NodeId = "a".parse().unwrap();
        let at = |addr: &str| RemoteManager { node_id: node_id.clone(), addr: addr.into() };
        let mut state = SavedState {
            node_id: node_id.clone(),
            listen: "0.0.0.0:2377".parse().unwrap(),
            advertise: "10.0.0.1:2377".parse().unwrap(),
            advertise_given: false,
            data_path: None,
            raft_id: Some(1),
            alone_from: None,
            managers: vec![at("10.0.0.2:2377"), at("10.0.0.1:2377")],
        };
        state.move_to("10.0.0.7:2377".parse().unwrap());
        assert_eq!(state.managers, [at("10.0.0.2:2377"), at("10.0.0.7:2377")]);
        assert_eq!(state.advertise.to_string(), "10.0.0.7:2377");
    }

    #[test]
    fn keys_of_networks_are_neither_on_disk_nor_in_what_is_printed() {
        let folder = tempfile::tempdir().unwrap();
        let files = StateFiles::new(folder.path());
        let secret = SecretBytes(b"a key that is on no worker's disk".to_vec());
        let id: NetworkId = "enc".parse().unwrap();
        let spec = NetworkSpec { name: "enc".into(), ..NetworkSpec::default() };
        let keys = Some(NetworkKeys::new(secret.clone(), secret.clone(), Timestamp::ZERO));
        let tunnel_keys = keys.iter().map(|keys| (1, keys.clone())).collect();
        let network = Network { keys, ..Network::new(id.clone(), spec) };
        let set = AssignmentSet { networks: [(id.clone(), network)].into(), tunnel_keys, ..AssignmentSet::default() };
        files.save_assignments(None, &set).unwrap();
        let bytes = fs::read(files.assignments_path()).unwrap();
        assert!(!bytes.windows(8).any(|part| part == &secret.0[..8]));
        assert_eq!(files.load_assignments().set.networks[&id].keys, None);
        assert!(!format!("{set:?}").contains(&format!("{:?}", &secret.0[..4])[1..14]));
    }

    #[test]
    fn passwords_of_backups_are_neither_on_disk_nor_in_what_is_printed() {
        let folder = tempfile::tempdir().unwrap();
        let files = StateFiles::new(folder.path());
        let password = "a password that is on no worker's disk";
        let job = Job::SaveState { details: Details::default() };
        let jobs = [("_swarm".to_owned(), JobOrder { job, password: Credential::new(password), may_begin: true })];
        let order = RunOrder {
            target: Target::Folder("/backups".into()),
            is_local: false,
            stage: Stage::Preparing,
            jobs: jobs.into(),
        };
        let set = AssignmentSet { runs: [("run".to_owned(), order)].into(), ..AssignmentSet::default() };
        files.save_assignments(None, &set).unwrap();
        assert!(!String::from_utf8_lossy(&fs::read(files.assignments_path()).unwrap()).contains(password));
        assert!(!format!("{set:?}").contains(password));
    }
}
