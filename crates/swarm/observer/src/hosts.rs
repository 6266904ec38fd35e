//! The interface through which the observer's loops call the API of other nodes. The crate `server` makes the actual
//! calls.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skep_model::NodeId;

pub(crate) const PARALLEL_NODES: usize = 16;

/// The reason of a call whose route the node does not know.
pub const TOO_OLD: &str = "its daemon is too old for this check";

pub struct HostCall {
    pub node: NodeId,
    pub path: &'static str,
    /// With a body the method is POST, and otherwise GET.
    pub body: Option<Bytes>,
    pub limit: Duration,
}

/// The error is a reason for people.
pub type Call = dyn Fn(HostCall) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync;

impl HostCall {
    pub(crate) fn new(node: &NodeId, path: &'static str) -> Self {
        Self { node: node.clone(), path, body: None, limit: Duration::from_secs(10) }
    }

    pub(crate) async fn ask<T: DeserializeOwned>(self, call: &Call, question: &impl Serialize) -> Result<T, String> {
        let body = serde_json::to_vec(question).map_err(|error| error.to_string())?;
        let answer = call(Self { body: Some(body.into()), ..self }).await?;
        serde_json::from_slice(&answer).map_err(|error| format!("its answer is invalid: {error}"))
    }
}
