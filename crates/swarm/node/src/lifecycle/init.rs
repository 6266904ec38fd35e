//! `docker swarm init`: founds a swarm with this host as its first manager.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use skep_cluster::ca::{NodeKey, Signer, new_tokens, new_unlock_key};
use skep_cluster::message::RemoteManager;
use skep_cluster::transport::{LiveTls, TlsMaterial};
use skep_cluster::{NodeError, Result};
use skep_model::containers::secret::SecretBytes;
use skep_model::networking::network::NetworkKeys;
use skep_model::nodes::cluster::{Cluster, DEFAULT_POOL, DEFAULT_SUBNET_SIZE};
use skep_model::nodes::node::{ManagerInfo, Role};
use skep_model::{ClusterId, NodeId};
use skep_store::Batch;

use super::{Inner, Membership};
use crate::address;
use crate::clock::now;
use crate::config::{DEFAULT_DATA_PATH_PORT, InitRequest};
use crate::manager::{Manager, listen};
use crate::member::Member;
use crate::state::SavedState;

impl Inner {
    pub(crate) async fn init(self: &Arc<Self>, request: InitRequest) -> Result<NodeId> {
        let _guard = self.transition.lock().await;
        if request.force_new_cluster && !matches!(self.get(), Membership::Outside) {
            return self.force_new_cluster(&request).await;
        }
        self.refuse_if_inside()?;
        skep_model::deploys::validate::cluster(&request.spec)?;
        let listen_at = address::listen(&request.listen_addr)?;
        let advertise =
            address::advertise(&request.advertise_addr, self.config.default_advertise.as_deref(), listen_at)?;
        let data_path = address::data_path(&request.data_path_addr)?;
        address::check_for_overlays(data_path.unwrap_or(advertise.ip()))?;
        if request.data_path_port != 0 && !(1024..=49151).contains(&request.data_path_port) {
            return Err(NodeError::Invalid(format!(
                "Invalid data path port number: {}. Please use port number within the range 1024-49151",
                request.data_path_port
            )));
        }
        self.set(Membership::Joining);
        match Box::pin(self.found(request, listen_at, advertise, data_path)).await {
            Ok(member) => {
                let node_id = member.node_id().clone();
                self.set(Membership::Inside(member));
                Ok(node_id)
            }
            Err(error) => Err(self.undo(error)),
        }
    }

    async fn found(
        self: &Arc<Self>,
        request: InitRequest,
        listen_at: SocketAddr,
        advertise: SocketAddr,
        data_path: Option<std::net::IpAddr>,
    ) -> Result<Arc<Member>> {
        let (state_files, certificates) = self.files();
        self.forget()?;
        let listener = listen(listen_at).await?;
        let node_id = NodeId::from_bits(rand::random());
        let cluster = new_cluster(&request)?;

        let key = NodeKey::generate()?;
        let signed = Signer::of(&cluster.root_ca)?.sign(
            &key.request_pem()?,
            &node_id,
            Role::Manager,
            &cluster.id,
            cluster.spec.node_cert_expiry,
        )?;
        certificates.follow(cluster.unlock_key.as_ref(), 0)?;
        certificates.save(&cluster.root_ca.cert_pem, &signed.cert_pem, &key.pem(), Role::Manager)?;
        let tls = LiveTls::new(TlsMaterial::new(&cluster.root_ca.cert_pem, &signed.cert_pem, &key.pem())?);
        let raft_id = 1;
        let state = SavedState {
            node_id: node_id.clone(),
            listen: listen_at,
            advertise,
            advertise_given: !request.advertise_addr.is_empty(),
            data_path,
            raft_id: Some(raft_id),
            alone_from: None,
            managers: vec![RemoteManager { node_id: node_id.clone(), addr: advertise.to_string() }],
        };
        let manager = Manager::start(self.manager_config(&state, raft_id, &tls, &certificates)?, listener).await?;
        let internal = |error: skep_consensus::Error| NodeError::Internal(error.to_string());
        let founding = async {
            manager.consensus().bootstrap().await.map_err(internal)?;
            let mut ids = rand::random::<u128>;
            let mut changes = skep_control::membership::found(cluster, &mut ids);
            let view = manager.view();
            changes.extend(skep_control::membership::admit(
                &view,
                &node_id,
                Role::Manager,
                request.availability,
                &self.config.hostname.get(),
                now(),
            ));
            changes.push(skep_store::Change::SetNodeManager {
                node_id: node_id.clone(),
                manager: Some(ManagerInfo { raft_id, address: advertise }),
            });
            if self.config.format >= skep_store::Format::RESOURCES {
                changes.push(skep_store::Change::Migrate);
            }
            manager.propose(Batch::new(now(), changes).needing(self.config.format)).await?;
            // In the first batch, the settings would be written in their old form.
            if self.config.format >= skep_store::Format::THIRD {
                let [current, next] = rand::random::<[[u8; 32]; 2]>().map(|key| SecretBytes(key.to_vec()));
                let defaults = skep_control::encryption::of_new_swarm(NetworkKeys::new(current, next, now()));
                manager.propose(Batch::new(now(), defaults.into())).await?;
            }

            state_files.save(&state)
        };
        if let Err(error) = founding.await {
            manager.stop().await;
            return Err(error);
        }
        let member = self.member_of(state, tls, Some(manager)).await;
        // `docker node ls` right after `swarm init` must show a ready node.
        member.wait_connected(Duration::from_secs(5)).await;
        Ok(member)
    }
}

fn new_cluster(request: &InitRequest) -> Result<Cluster> {
    let root_ca = skep_cluster::ca::first_root(&request.root, now())?;
    let join_tokens = new_tokens(&root_ca.digest)?;
    let pools = if request.default_address_pools.is_empty() {
        vec![DEFAULT_POOL.parse().map_err(|_| NodeError::Internal("the default pool is no network".into()))?]
    } else {
        request.default_address_pools.clone()
    };
    let subnet_size = if request.subnet_size == 0 { DEFAULT_SUBNET_SIZE } else { request.subnet_size };
    if subnet_size > 29 {
        return Err(NodeError::BadRequest("invalid default-addr-pool-mask-length: must be at most 29".into()));
    }
    if let Some(pool) = pools.iter().find(|pool| pool.prefix_len() > subnet_size) {
        return Err(NodeError::BadRequest(format!(
            "invalid CIDR: subnet size {subnet_size} is larger than pool {pool}"
        )));
    }
    Ok(Cluster {
        spec: request.spec.clone(),
        root_ca,
        join_tokens,
        unlock_key: request.spec.auto_lock_managers.then(new_unlock_key),
        default_address_pools: pools,
        subnet_size,
        data_path_port: if request.data_path_port == 0 { DEFAULT_DATA_PATH_PORT } else { request.data_path_port },
        root_rotated_at: now(),
        gossip_key: Some(skep_cluster::gossip::new_key()),
        ..Cluster::new(ClusterId::from_bits(rand::random()))
    })
}
