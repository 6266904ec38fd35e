//! Both ends of the internal calls for importing, exporting or copying a volume. A manager asks a node to read a
//! volume's files or to write new files to a staging folder, and the node's routes do so.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::{Method, Request};
use axum::response::{IntoResponse, Response};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use skep_api::volume_home::Effect;
use skep_api::volume_transfer::{SIZE_HEADER, TransferLine};
use skep_image::ByteStream;
use skep_model::NodeId;
use skep_node::transfer::{self, Source, Stage};
use tokio_stream::StreamExt;

use super::lines::{self, LINES, Progress};
use crate::error::{ApiError, Result};
use crate::extract::{Params, header};
use crate::remote;
use crate::route::{FORM_BYTES, Forward, Need, Route, delete, doc, get, post, put};
use crate::routes::image_transfer::body_stream;
use crate::state::ServerState;

pub(super) const TAR: &str = "application/x-tar";
const PATH: &str = "/skep/volume-staging";
const ORDER: &str = "order";
const ORDER_MEANING: &str = "A manager's order, as JSON.";
/// An upload that sends nothing for this long is given up, so that its files do not stay.
const MAX_SILENCE: Duration = Duration::from_mins(10);

pub(super) fn routes() -> Vec<Route> {
    let about = |summary| doc(summary).query(ORDER, ORDER_MEANING);
    let routes = [
        get(PATH, Need::Admin, read).manual(about("For managers: reads a volume of a node.").returns_bytes(TAR)),
        put(PATH, Need::Admin, stage_tar).upload().manual(about("For managers: stages a tar's files.").takes_bytes()),
        post(PATH, Need::Admin, stage_copy)
            .manual(about("For managers: stages a volume's files.").streams::<TransferLine>(LINES)),
        delete(PATH, Need::Admin, discard).manual(about("For managers: deletes staged files.")),
    ];
    routes.map(|route| route.forward(Forward::ToNamedNode)).into()
}

pub(super) fn json_parameter<T: DeserializeOwned>(query: &Params, key: &str) -> Result<T> {
    serde_json::from_str(query.text(key))
        .map_err(|error| ApiError::invalid(format!("invalid parameter {key}: {error}")))
}

pub(super) fn upload(body: Body) -> ByteStream {
    let silence = |_| io::Error::other(format!("nothing has arrived for {} s", MAX_SILENCE.as_secs()));
    Box::pin(body_stream(body).timeout(MAX_SILENCE).map(move |chunk| chunk.map_err(silence)?))
}

pub(super) fn tar_response((bytes, tar): (u64, ByteStream)) -> Response {
    ([("content-type", TAR), (SIZE_HEADER, &bytes.to_string())], Body::from_stream(tar)).into_response()
}

async fn read(State(state): State<ServerState>, query: Params) -> Result<Response> {
    Ok(tar_response(transfer::read(state.engine().clone(), json_parameter(&query, ORDER)?).await?))
}

async fn stage_tar(State(state): State<ServerState>, query: Params, body: Body) -> Result<()> {
    Ok(transfer::stage_tar(state.engine().clone(), json_parameter(&query, ORDER)?, upload(body)).await?)
}

async fn stage_copy(State(state): State<ServerState>, query: Params) -> Result<Response> {
    let (source, stage) = json_parameter(&query, ORDER)?;
    let engine = state.engine().clone();
    Ok(lines::respond(&state, |progress| {
        Box::pin(async move {
            transfer::stage_copy(engine, source, stage, progress).await?;
            Ok(Effect::default())
        })
    }))
}

async fn discard(State(state): State<ServerState>, query: Params) -> Result<()> {
    let stage: Stage = json_parameter(&query, ORDER)?;
    Ok(skep_os::try_blocking(move || state.volumes().discard(&stage.marker.key())).await?)
}

/// A node, which may be this one.
pub(super) struct Host<'a> {
    pub(super) state: &'a ServerState,
    pub(super) id: &'a NodeId,
}

impl Host<'_> {
    /// A manager reaches itself like any node. Tars take a shorter way, which saves encrypting them.
    fn is_own(&self) -> bool {
        self.state.node().info().node_id.as_ref() == Some(self.id)
    }

    pub(super) async fn read(&self, source: Source) -> Result<(u64, ByteStream)> {
        if self.is_own() {
            return Ok(transfer::read(self.state.engine().clone(), source).await?);
        }
        let answer = self.call(Method::GET, json!(source), Body::empty()).await?;
        let bytes = header(answer.headers(), SIZE_HEADER).parse().unwrap_or(0);
        Ok((bytes, body_stream(answer.into_body())))
    }

    pub(super) async fn stage_tar(&self, stage: &Stage, tar: ByteStream) -> Result<()> {
        if self.is_own() {
            return Ok(transfer::stage_tar(self.state.engine().clone(), stage.clone(), tar).await?);
        }
        self.call(Method::PUT, json!(stage), Body::from_stream(tar)).await.map(drop)
    }

    pub(super) async fn stage_copy(&self, source: Source, stage: &Stage, progress: Progress) -> Result<()> {
        let answer = self.call(Method::POST, json!([source, stage]), Body::empty()).await?;
        lines::follow(body_stream(answer.into_body()), progress).await
    }

    pub(super) async fn discard(&self, stage: &Stage) -> Result<()> {
        self.call(Method::DELETE, json!(stage), Body::empty()).await.map(drop)
    }

    async fn call(&self, method: Method, order: Value, body: Body) -> Result<Response> {
        let uri = format!("{PATH}?{ORDER}={}", utf8_percent_encode(&order.to_string(), NON_ALPHANUMERIC));
        let request = Request::builder().method(method).uri(uri).header("host", "skep").body(body);
        let request = request.map_err(|error| ApiError::invalid(error.to_string()))?;
        let answer = remote::request(self.state, self.id, request).await?;
        let status = answer.status();
        if status.is_success() {
            return Ok(answer);
        }
        let body = axum::body::to_bytes(answer.into_body(), FORM_BYTES).await.unwrap_or_default();
        let refusal: Value = serde_json::from_slice(&body).unwrap_or_default();
        let reason = refusal["message"].as_str().unwrap_or("the volume's node gave no reason; see its log");
        Err(ApiError::new(status, reason))
    }
}
