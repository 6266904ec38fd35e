//! `skep backup state import`: restores a backup of a swarm's state as a swarm of one manager.
//!
//! The restored state is built in the folder `swarm.restoring`, which is then renamed to `swarm/`. The previous state
//! is kept in `swarm.replaced` until the restored manager has become the leader. If the manager fails to become the
//! leader, the previous state is put back. After a crash in between, the next start of the daemon either finishes or
//! undoes the restore.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use skep_cluster::ca::{CertificateFiles, NodeKey, Signer, parse_unlock_key};
use skep_cluster::message::RemoteManager;
use skep_cluster::{NodeError, Result};
use skep_control::recovery::{Prepared, Restorer, Source, prepare, revived_keys};
use skep_model::NodeId;
use skep_model::data::volume::Marker;
use skep_model::error::RpcCode;
use skep_model::nodes::node::Role;
use skep_store::View;

use super::{Inner, Membership, new_raft_id};
use crate::address;
use crate::backup;
use crate::config::RestoreRequest;
use crate::state::{SavedState, StateFiles};

impl Inner {
    fn beside(&self, name: &str) -> PathBuf {
        self.config.swarm_dir().with_extension(name)
    }

    /// Directory of the replaced state, kept until the restored one works.
    fn replaced(&self) -> PathBuf {
        self.beside("replaced")
    }

    pub(crate) fn may_restore(&self, request: &RestoreRequest) -> Result<()> {
        if request.is_dry_run { Ok(()) } else { self.may_be_replaced(&self.get(), request.force) }
    }

    /// Returns this node's id and the plan.
    pub(crate) async fn restore(
        self: &Arc<Self>,
        request: RestoreRequest,
        file: Vec<u8>,
        source: Option<Source>,
    ) -> Result<(NodeId, Vec<String>)> {
        let _guard = self.transition.lock().await;
        let before = self.get();
        self.may_restore(&request)?;
        let listen = address::listen(&request.listen_addr)?;
        let advertise = address::advertise(&request.advertise_addr, self.config.default_advertise.as_deref(), listen)?;
        address::check_for_overlays(address::data_path(&request.data_path_addr)?.unwrap_or(advertise.ip()))?;
        let key = request.key.clone();
        let opened = tokio::task::spawn_blocking(move || backup::open(&file, &key));
        let view = opened.await.map_err(|error| NodeError::Internal(error.to_string()))??;
        // A manager that restores its own swarm keeps its node id, so that its tasks stay as well.
        let own = self.files().0.load().ok().flatten().map(|state| state.node_id);
        let own = own.filter(|id| view.node(id).is_some());
        if own.is_some() && !request.is_dry_run && source.as_ref().is_some_and(|source| source.listings.is_some()) {
            return Err(NodeError::BadRequest(
                "this host is a member of the swarm in the backup, and a recovery would end that swarm: use an empty \
                 host, or `skep backup restore` for its data"
                    .to_owned(),
            ));
        }
        let node_id = own.filter(|_| !request.is_dry_run).unwrap_or_else(|| NodeId::from_bits(rand::random()));
        let markers = if source.is_some() { self.markers_of_volumes().await? } else { BTreeMap::new() };
        let restorer = Restorer {
            markers,
            node: node_id.clone(),
            hostname: self.config.hostname.get(),
            address: advertise.ip(),
            is_production: request.is_production,
            replaced: self.manager().ok().map(|manager| manager.view()),
            source,
            now: crate::clock::now(),
        };
        let revived = revived_keys(&view, &restorer);
        if let Some(reason) = revived.as_ref().filter(|_| !request.takes_old_keys && !request.is_dry_run) {
            return Err(NodeError::BadRequest(format!("nothing was changed. {reason}")));
        }
        let Prepared { view, mut plan } =
            prepare(&view, &restorer, &mut rand::random::<u128>).map_err(NodeError::Store)?;
        plan.extend(revived);
        if request.is_dry_run {
            return Ok((node_id, plan));
        }
        let raft_id = new_raft_id();
        let state = SavedState {
            node_id: node_id.clone(),
            listen,
            advertise,
            advertise_given: !request.advertise_addr.is_empty(),
            data_path: address::data_path(&request.data_path_addr)?,
            raft_id: Some(raft_id),
            alone_from: Some(raft_id),
            managers: vec![RemoteManager { node_id: node_id.clone(), addr: advertise.to_string() }],
        };
        let staged = self.beside("restoring");
        self.stage(&StateFiles::new(&staged), &CertificateFiles::new(&staged), &state, &view).await?;

        self.set(Membership::Joining);
        match before {
            Membership::Inside(member) => member.stop().await,
            Membership::Locked(locked) => locked.stop().await,
            Membership::Outside | Membership::Joining | Membership::Broken(_) => {}
        }
        let swapped = self.swap(&staged);
        if swapped.is_ok()
            && let Some(unlock_key) = view.cluster().and_then(|cluster| cluster.unlock_key.as_ref())
        {
            self.certificates.unlock(&parse_unlock_key(&unlock_key.0)?)?;
        }
        self.take_up().await;
        let failed = swapped.err().or_else(|| match self.get() {
            Membership::Broken(error) => Some(NodeError::Internal(error)),
            Membership::Outside | Membership::Joining | Membership::Inside(_) | Membership::Locked(_) => None,
        });
        self.settle_restore().await;
        let Some(error) = failed else { return Ok((node_id, plan)) };
        // Without a replaced state, there was nothing to put back.
        if matches!(self.get(), Membership::Broken(_)) {
            return Err(self.undo(error));
        }
        Err(error)
    }

    async fn markers_of_volumes(&self) -> Result<BTreeMap<String, Marker>> {
        let store = self.engine().volumes().clone();
        let found = skep_os::blocking(move || store.survey(&BTreeSet::new())).await;
        let found = found.map_err(|error| NodeError::Internal(skep_model::error::sentence(&error)))?;
        Ok(found.volumes.into_iter().filter_map(|(name, volume)| Some((name, volume.marker?))).collect())
    }

    fn may_be_replaced(&self, membership: &Membership, force: bool) -> Result<()> {
        match membership {
            Membership::Outside => Ok(()),
            Membership::Joining => Err(NodeError::AlreadyInSwarm),
            Membership::Inside(_) | Membership::Locked(_) | Membership::Broken(_) if !force => {
                Err(NodeError::Refused {
                    code: RpcCode::FailedPrecondition,
                    text: "this node is already part of a swarm; to put the backup in its place, add --give-up swarm"
                        .into(),
                    kind: skep_model::ErrorKind::Conflict,
                })
            }
            Membership::Locked(_) | Membership::Broken(_) => Ok(()),
            Membership::Inside(member) => {
                let managers = member.manager().ok_or(NodeError::NotManager)?.consensus().members().len();
                if managers > 1 {
                    return Err(NodeError::Refused {
                        code: RpcCode::FailedPrecondition,
                        text: format!(
                            "this node is one of {managers} managers, and the others would go on with the state they have; demote or remove them first, or restore on a host outside the swarm"
                        ),
                        kind: skep_model::ErrorKind::Conflict,
                    });
                }
                Ok(())
            }
        }
    }

    /// Writes all of a member's files, from which the state is then resumed.
    async fn stage(
        &self,
        state_files: &StateFiles,
        certificates: &CertificateFiles,
        state: &SavedState,
        view: &View,
    ) -> Result<()> {
        state_files.forget()?;
        let cluster = view.cluster().ok_or(NodeError::NoSwarm)?;
        let key = NodeKey::generate()?;
        let signed = Signer::of(&cluster.root_ca)?.sign(
            &key.request_pem()?,
            &state.node_id,
            Role::Manager,
            &cluster.id,
            cluster.spec.node_cert_expiry,
        )?;
        certificates.follow(cluster.unlock_key.as_ref(), cluster.meta.version)?;
        certificates.save(&cluster.root_ca.cert_pem, &signed.cert_pem, &key.pem(), Role::Manager)?;
        let raft_id = state.raft_id.ok_or_else(|| NodeError::Internal("the restored manager has no raft id".into()))?;
        let log = skep_consensus::Config::new(
            state_files.raft_dir(),
            raft_id,
            state.advertise.to_string(),
            certificates.log_key()?,
        );
        skep_consensus::restore(&log, view).await.map_err(|error| NodeError::Internal(error.to_string()))?;
        state_files.save(state)
    }

    fn swap(&self, staged: &std::path::Path) -> Result<()> {
        let (current, replaced) = (self.config.swarm_dir(), self.replaced());
        remove(&replaced)?;
        if current.exists() {
            fs::rename(&current, &replaced).map_err(NodeError::file("move aside", &current))?;
        }
        self.certificates.forget();
        fs::rename(staged, &current).map_err(NodeError::file("put in place", &current))
    }

    /// Undoes a restore that was interrupted between its two renames. Must run before the state is resumed.
    pub(super) fn undo_half_a_restore(&self) {
        let (current, replaced) = (self.config.swarm_dir(), self.replaced());
        if replaced.exists()
            && !current.exists()
            && let Err(error) = fs::rename(&replaced, &current)
        {
            tracing::error!(%error, path = %replaced.display(), "cannot roll back a restore");
        }
        if let Err(error) = remove(&self.beside("restoring")) {
            tracing::warn!(%error, "cannot clean up");
        }
    }

    /// Removes the state that a restore replaced if the restored one works, and puts it back otherwise. Runs after the
    /// state was resumed.
    pub(super) async fn settle_restore(self: &Arc<Self>) {
        let (current, replaced) = (self.config.swarm_dir(), self.replaced());
        let settled = match self.get() {
            Membership::Inside(_) => remove(&replaced),
            // The outcome is still open.
            Membership::Locked(_) | Membership::Joining => Ok(()),
            Membership::Outside | Membership::Broken(_) if replaced.exists() => {
                tracing::error!("the restored state is unusable; rolling back to the previous state");
                self.certificates.forget();
                let put_back = remove(&current)
                    .and_then(|()| fs::rename(&replaced, &current).map_err(NodeError::file("put back", &replaced)));
                self.take_up().await;
                put_back
            }
            Membership::Outside | Membership::Broken(_) => Ok(()),
        };
        if let Err(error) = settled {
            tracing::error!(%error, "cannot complete a restore");
        }
    }
}

fn remove(directory: &std::path::Path) -> Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(NodeError::file("remove", directory)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}
