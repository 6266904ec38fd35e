//! Starts the background loops of the crate `deployer`, which deploy stacks from git and update services' images. Also
//! lets that crate build images, on this host or on another node.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use skep_builder::ClassicRequest;
use skep_deployer::{Author, Host, Messages};
use skep_model::{Labels, NodeId};
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::StreamReader;

use crate::error::{ApiError, Result};
use crate::remote;
use crate::routes::image_transfer::body_stream;
use crate::routes::registries::with_stored_logins;
use crate::stack_images::ImageCaller;
use crate::state::ServerState;

pub(crate) fn start(state: &ServerState) {
    let following = skep_deployer::follow_branches(state.deployer().clone(), Arc::new(state.clone()));
    tokio::spawn(state.stop().clone().run_until_cancelled_owned(following));
    tokio::spawn(state.stop().clone().run_until_cancelled_owned(skep_deployer::update_images(state.node().clone())));
    let statuses = skep_deployer::send_commit_statuses(state.node().clone());
    tokio::spawn(state.stop().clone().run_until_cancelled_owned(statuses));
}

impl Host for ServerState {
    fn build<'a>(
        &'a self,
        author: &Author,
        node: Option<&'a str>,
        request: ClassicRequest,
    ) -> BoxFuture<'a, Result<Messages, String>> {
        let caller = ImageCaller::new(self, &author.label, &author.caller.role);
        let request = if node.is_none() { with_stored_logins(self, &author.caller.role, request) } else { request };
        Box::pin(async move {
            match node {
                None => caller.builder().build(request).await.map_err(|error| error.to_string()),
                Some(node) => build_on(self, &caller, node, request).await.map_err(|error| error.message),
            }
        })
    }

    fn tag<'a>(
        &'a self,
        author: &Author,
        node: Option<&'a NodeId>,
        id: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), String>> {
        let caller = ImageCaller::new(self, &author.label, &author.caller.role);
        Box::pin(async move { tag_on(self, &caller, node, id, name).await.map_err(|error| error.message) })
    }

    fn free_memory(&self) -> std::collections::BTreeMap<NodeId, u64> {
        let of_view = |view| skep_os::locked(&self.observer().metrics).free_memory(&view);
        self.node().view().map(of_view).unwrap_or_default()
    }

    fn network_options(&self) -> Labels {
        self.about().default_network_options.get("overlay").cloned().unwrap_or_default()
    }
}

async fn tag_on(state: &ServerState, caller: &ImageCaller, node: Option<&NodeId>, id: &str, name: &str) -> Result<()> {
    caller.may_name(name)?;
    let Some(node) = node else { return Ok(state.images().tag(id, name).await?) };
    let query = form_urlencoded::Serializer::new(String::new()).append_pair("repo", name).finish();
    let request = remote::json_post(&format!("/images/{id}/tag?{query}"), &())?;
    remote::request_bytes(remote::connect(state, node).await?, request).await.map(drop)
}

async fn build_on(state: &ServerState, caller: &ImageCaller, node: &str, build: ClassicRequest) -> Result<Messages> {
    const MAX_LINE_BYTES: usize = 1 << 20;
    let pairs = build.query.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value)));
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
    let head = Request::post(format!("/build?{query}"))
        .header("x-registry-config", build.logins)
        .header("x-skep-build-secrets", build.secrets);
    let mut request =
        head.body(Body::from_stream(build.context)).map_err(|error| ApiError::internal(error.to_string()))?;
    caller.hand_over(&mut request)?;
    let node = state.node().node_inspect(node)?.id;
    let response = remote::request(state, &node, request).await?;
    let is_refused = !response.status().is_success();
    let body = StreamReader::new(body_stream(response.into_body()));
    let messages = FramedRead::new(body, LinesCodec::new_with_max_length(MAX_LINE_BYTES)).map(move |line| {
        match line.ok().and_then(|line| serde_json::from_str::<Value>(&line).ok()) {
            Some(refusal) if is_refused => json!({ "error": refusal["message"] }),
            Some(message) => message,
            None => json!({ "error": "the node was lost", "errorDetail": { "temporary": true } }),
        }
    });
    Ok(messages.boxed())
}
