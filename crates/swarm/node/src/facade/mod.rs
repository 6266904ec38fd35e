//! This crate's public API, which the HTTP API in the crate `server` calls: operations on the swarm, nodes, services,
//! tasks, networks, secrets, configs, logs and events.
//!
//! Each kind of object has one file with its read operations. Every write by a user goes through [`Node::write`]. That
//! call returns when the write is committed and applied on this manager, so the next call of [`Node::view`] sees the
//! write.

mod admission;
mod backups;
mod confirm;
mod dashboard;
mod doctor;
mod images;
mod info;
mod join_tokens;
mod key_change;
mod kubernetes;
mod listeners;
mod logs;
mod networks;
mod nodes;
mod proxy;
mod reach;
mod secrets;
mod services;
#[cfg(test)]
mod shorthand;
mod stacks;
mod surveys;
mod swarm;
mod tasks;
mod visits;
mod volumes;

use std::sync::Arc;

use skep_builder::Builder;
use skep_cluster::Result;
use skep_engine::Engine;
use skep_model::Labels;
use skep_net::Net;
use skep_os::locked;
use skep_store::View;

pub use self::backups::{SnapshotPath, StateInTarget};
pub use images::registry_auth;
pub use info::Managers;
pub use logs::LogStream;
pub use reach::RemoteContainer;
pub use stacks::Accepted;

use crate::audit::AuditLog;
use crate::boxed;
use crate::config::NodeConfig;
use crate::events::{EventFeed, EventsFrom, SwarmEvent};
use crate::lifecycle::Inner;
use crate::loops::Loops;
use crate::sandboxes::NetSandboxes;
use crate::stand_in::StandIn;

/// This host as a node, in a swarm or outside one. Cheap to clone.
#[derive(Clone)]
pub struct Node {
    pub(crate) inner: Arc<Inner>,
}

impl Node {
    /// Resumes the state of the last run: a member of a swarm returns as the same member and adopts its containers.
    #[boxed]
    pub async fn start(config: NodeConfig, engine: Engine, builder: Builder, sandboxes: NetSandboxes) -> Result<Self> {
        Ok(Self { inner: Inner::start(config, engine, builder, sandboxes).await? })
    }

    /// Starts a worker whose containers exist only in memory. It can join a swarm, but has no engine and no network.
    #[boxed]
    pub async fn start_stand_in(config: NodeConfig) -> Result<Self> {
        let executor = StandIn::new(&config.hostname.get());
        Ok(Self { inner: Inner::start_without_host(config, executor).await? })
    }

    /// Asks the leader to keep this host's tasks here while the daemon restarts. The caller must call
    /// [`Self::shutdown`] next.
    #[boxed]
    pub async fn announce_restart(&self) {
        self.inner.announce_restart().await;
    }

    /// Stops RPC, sessions and loops in order; containers keep running.
    #[boxed]
    pub async fn shutdown(&self) {
        self.inner.shutdown().await;
    }

    /// Replaces `engine.labels`. The leader gets them with the next description of this host.
    pub fn set_labels(&self, labels: Labels) {
        self.inner.config.labels.send_replace(labels);
    }

    /// Returns the swarm's events. The stream is silent while this node is not a manager, and continues when the host
    /// leaves or joins a swarm.
    pub fn events(&self, from: EventsFrom) -> Result<(Vec<SwarmEvent>, EventFeed)> {
        self.inner.events.subscribe(from)
    }

    /// Signals every change of this manager's view, of the leader, and of the managers' roles and reachability.
    pub fn changes(&self) -> tokio::sync::watch::Receiver<()> {
        self.inner.events.changed.subscribe()
    }

    /// Returns the driver of the leader's loops.
    pub fn loops(&self) -> &Loops {
        &self.inner.config.loops
    }

    pub fn audit(&self) -> AuditLog {
        AuditLog::new(&self.inner.config.data_root, self.timeline_queue().clone())
    }

    pub fn timeline_queue(&self) -> &crate::timeline_events::TimelineQueue {
        &self.inner.events.timeline_queue
    }

    pub fn engine(&self) -> &Engine {
        self.inner.engine()
    }

    pub fn net(&self) -> &Net {
        self.inner.net()
    }

    /// Returns the managers' connections to the API of this host's containers, for the caller to serve; `None` from the
    /// second call on.
    pub fn connections(&self) -> Option<tokio::sync::mpsc::Receiver<tokio::io::DuplexStream>> {
        locked(&self.inner.connections).take()
    }

    /// Returns the replicated state as this manager knows it. Fails with [`crate::NodeError::NoSwarm`] or
    /// [`crate::NodeError::NotManager`] on other hosts.
    pub fn view(&self) -> Result<View> {
        Ok(self.inner.manager()?.view())
    }
}
