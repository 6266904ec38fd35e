//! Encodes batches and whole stores as a small header followed by MessagePack with named fields.
//!
//! Because the fields are named, a later release can add fields and still read what an older release wrote. The header
//! names the [`Format`] that a reader must know to decode the data.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skep_model::containers::secret::{Config, Secret};
use skep_model::networking::network::Network;
use skep_model::nodes::cluster::{Cluster, LimitedToken};
use skep_model::nodes::node::Node;
use skep_model::resource::Resource;
use skep_model::services::service::Service;
use skep_model::services::task::Task;
use skep_model::{NetworkId, NodeId, ServiceId, Timestamp};

use crate::change::Batch;
use crate::format::{Format, Needs, needed};
use crate::messagepack::{self, Malformed};
use crate::requests::Requests;
use crate::restart::{FailureRecord, RestartRecord, SlotKey};
use crate::{Store, View};

/// First bytes of every encoded store. The format follows.
const SNAPSHOT_MAGIC: &[u8; 8] = b"skepsnap";

#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error("not a snapshot of a store")]
    NotASnapshot,
    #[error("state format {found} is too new: this release of skep reads formats up to {newest}")]
    TooNew { found: Format, newest: Format },
    #[error("truncated: nothing after the header")]
    Empty,
    #[error("failed to decode")]
    Decode { source: Malformed },
    #[error("failed to encode")]
    Encode { source: rmp_serde::encode::Error },
}

fn write<T: Serialize>(mut out: Vec<u8>, value: &T) -> Result<Vec<u8>, CodecError> {
    rmp_serde::encode::write_named(&mut out, value).map_err(|source| CodecError::Encode { source })?;
    Ok(out)
}

fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    messagepack::decode(bytes).map_err(|source| CodecError::Decode { source })
}

/// Splits off the format, and fails if it is newer than `newest`.
fn open(bytes: &[u8], newest: Format) -> Result<(Format, &[u8]), CodecError> {
    let (format, rest) = bytes.split_first().ok_or(CodecError::Empty)?;
    let found = Format(*format).max(Format::FIRST);
    if found > newest { Err(CodecError::TooNew { found, newest }) } else { Ok((found, rest)) }
}

impl Batch {
    /// The state formats that hosts must read before the batch may be written.
    pub fn needs(&self) -> Needs {
        needed(self).max(Needs { managers: self.format, workers: self.worker_format })
    }

    /// The format in the header of a decoded batch.
    pub fn format(&self) -> Format {
        self.format
    }

    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        let needs = self.needs();
        let header = vec![needs.managers.0];
        if needs.workers > self.worker_format {
            return write(header, &self.clone().needing_on_workers(needs.workers));
        }
        write(header, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Self::decode_up_to(bytes, Format::NEWEST)
    }

    /// Decodes as a program would that reads formats up to `newest`.
    pub fn decode_up_to(bytes: &[u8], newest: Format) -> Result<Self, CodecError> {
        let (format, rest) = open(bytes, newest)?;
        Ok(Self { format, ..read(rest)? })
    }
}

/// The tables, without the indexes that are derived from them.
#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
pub(crate) struct Contents {
    index: u64,
    term: u64,
    highest_raft_id: u64,
    cluster: Option<Arc<Cluster>>,
    nodes: Vec<Arc<Node>>,
    services: Vec<Arc<Service>>,
    tasks: Vec<Arc<Task>>,
    networks: Vec<Arc<Network>>,
    secrets: Vec<Arc<Secret>>,
    configs: Vec<Arc<Config>>,
    restarts: Vec<(ServiceId, SlotKey, RestartRecord)>,
    failures: Vec<(ServiceId, FailureRecord)>,
    revoked: Vec<(NodeId, Timestamp)>,
    join_tokens: Vec<LimitedToken>,
    cursors: Vec<(NetworkId, Ipv4Addr)>,
    requests: (u64, Vec<(u64, u128)>),
    #[serde(skip_serializing_if = "Format::is_first")]
    worker_format: Format,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    migrated: bool,
    /// Without those that are derived from an old form.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    resources: Vec<Arc<Resource>>,
}

impl View {
    /// Encodes the whole state. Equal states give equal bytes.
    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        let resources = self.resources.iter().filter(|(key, _)| !self.is_in_old_form(key));
        let contents = Contents {
            worker_format: self.worker_format,
            migrated: self.converted,
            resources: resources.map(|(_, resource)| resource.clone()).collect(),
            index: self.index,
            term: self.term,
            highest_raft_id: self.highest_raft_id,
            cluster: self.cluster.clone(),
            nodes: self.nodes.values().cloned().collect(),
            services: self.services.values().cloned().collect(),
            tasks: self.tasks.values().cloned().collect(),
            networks: self.networks.values().cloned().collect(),
            secrets: self.secrets.by_id.values().cloned().collect(),
            configs: self.configs.by_id.values().cloned().collect(),
            restarts: self.restarts.iter().map(|((s, k), r)| (s.clone(), k.clone(), r.clone())).collect(),
            failures: self.failures.iter().map(|(s, r)| (s.clone(), r.clone())).collect(),
            join_tokens: self.join_tokens.values().cloned().collect(),
            revoked: self.revoked.iter().map(|(n, at)| (n.clone(), *at)).collect(),
            requests: self.requests.contents(),
            cursors: self.addresses.iter().filter_map(|(n, a)| Some((n.clone(), a.cursor?))).collect(),
        };
        let mut header = SNAPSHOT_MAGIC.to_vec();
        header.push(self.format.0);
        write(header, &contents)
    }
}

impl Store {
    /// See [`View::encode`].
    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        self.view.encode()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Self::decode_up_to(bytes, Format::NEWEST)
    }

    /// Decodes as a program would that reads formats up to `newest`.
    pub fn decode_up_to(bytes: &[u8], newest: Format) -> Result<Self, CodecError> {
        let rest = bytes.strip_prefix(SNAPSHOT_MAGIC.as_slice()).ok_or(CodecError::NotASnapshot)?;
        let (format, rest) = open(rest, newest)?;
        let contents: Contents = read(rest)?;
        let mut view = View {
            format,
            index: contents.index,
            term: contents.term,
            highest_raft_id: contents.highest_raft_id,
            worker_format: contents.worker_format,
            converted: contents.migrated,
            requests: Requests::from_contents(contents.requests.0, contents.requests.1),
            ..View::default()
        };
        contents.cluster.into_iter().for_each(|o| view.put_cluster(o));
        contents.networks.into_iter().for_each(|o| view.put_network(o));
        contents.nodes.into_iter().for_each(|o| view.put_node(o));
        contents.services.into_iter().for_each(|o| view.put_service(o));
        with_shared_templates(contents.tasks).for_each(|o| view.put_task(o));
        contents.secrets.into_iter().for_each(|o| view.put_blob(o));
        contents.configs.into_iter().for_each(|o| view.put_blob(o));
        contents.resources.iter().for_each(|resource| view.put_resource(resource));
        for (service, slot, record) in contents.restarts {
            view.restarts.insert((service, slot), record);
        }
        view.failures.extend(contents.failures);
        view.revoked.extend(contents.revoked);
        view.join_tokens.extend(contents.join_tokens.into_iter().map(|t| (t.id.clone(), t)));
        for (network, cursor) in contents.cursors {
            view.addresses.entry(network).or_default().cursor = Some(cursor);
        }
        Ok(Self { view })
    }
}

/// A snapshot has a copy of the template in every task, and that is most of a task's memory.
fn with_shared_templates(tasks: Vec<Arc<Task>>) -> impl Iterator<Item = Arc<Task>> {
    let mut templates = BTreeMap::new();
    tasks.into_iter().map(move |mut task| {
        let first = templates.entry((task.service_id.clone(), task.spec_version)).or_insert_with(|| task.spec.clone());
        if *first == task.spec {
            Arc::make_mut(&mut task).spec = first.clone();
        }
        task
    })
}
