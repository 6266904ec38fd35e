//! Docker's API routes that pull, push, load, save, import and commit images, and the route that checks registry
//! credentials (`docker login`).

use std::future::Future;
use std::io;
use std::pin::Pin;

use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt};
use skep_api::image::ErrorLine;
use skep_image::{
    ByteStream, CommitOptions, ImageError, ImportOptions, Progress, ProgressSender, PullOptions, RegistryAuth,
};
use tokio::sync::mpsc;

use super::images::{check_platform, join_reference, platforms};
use crate::error::{ApiError, Result};
use crate::extract::{Params, Path, RawJson, registry_auth};
use crate::route::{HOST_JSON_BYTES, Need, Route, get, post};
use crate::stack_images::ImageCaller;
use crate::state::ServerState;
use crate::stream::lines::{line, streamed};

/// Progress lines that are buffered for a slow client.
const PROGRESS_BACKLOG: usize = 64;
/// Size limit of a login. A password can be a key file or a signed token.
const MAX_LOGIN_BYTES: usize = 256 << 10;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        post("/images/create", Need::Admin, create).upload(),
        post("/images/load", Need::AnyStack, load).upload(),
        get("/images/get", Need::Admin, save_many),
        get("/images/{*name}/get", Need::Admin, save_one),
        post("/images/{*name}/push", Need::Admin, push),
        post("/commit", Need::Admin, commit).body(HOST_JSON_BYTES),
        post("/auth", Need::AnyStack, auth).body(MAX_LOGIN_BYTES),
    ]
}

type Transfer = Pin<Box<dyn Future<Output = Result<(), ImageError>> + Send>>;

/// Runs a transfer and streams its progress. An error before the first line becomes the response's status, a later one
/// the last line of the stream. Closing the connection cancels the transfer.
async fn progress(
    state: &ServerState,
    mut transfer: Transfer,
    mut lines: mpsc::Receiver<Progress>,
) -> Result<Response> {
    let (first, transfer) = tokio::select! {
        biased;
        item = lines.recv() => (item, Some(transfer)),
        result = &mut transfer => {
            result?;
            // The transfer may have ended with lines still unread. It must not be polled again.
            (lines.recv().await, None)
        }
    };
    let Some(first) = first else {
        return Ok(streamed("application/json", futures_util::stream::empty(), state.stop()));
    };
    let running = Running { transfer, failed: None, lines };
    let body = futures_util::stream::iter([line(&first)]).chain(running.stream());
    Ok(streamed("application/json", body, state.stop()))
}

struct Running {
    transfer: Option<Transfer>,
    failed: Option<ImageError>,
    lines: mpsc::Receiver<Progress>,
}

impl Running {
    fn stream(self) -> impl Stream<Item = Bytes> + Send {
        futures_util::stream::unfold(self, |mut running| async move {
            let bytes = running.next().await?;
            Some((bytes, running))
        })
    }

    async fn next(&mut self) -> Option<Bytes> {
        while let Some(transfer) = &mut self.transfer {
            tokio::select! {
                biased;
                Some(item) = self.lines.recv() => return Some(line(&item)),
                result = transfer => {
                    self.failed = result.err();
                    self.transfer = None;
                }
            }
        }
        if let Some(item) = self.lines.recv().await {
            return Some(line(&item));
        }
        self.failed.take().map(|error| line(&ErrorLine::new(&error.sentence())))
    }
}

fn channel() -> (ProgressSender, mpsc::Receiver<Progress>) {
    let (sender, lines) = mpsc::channel(PROGRESS_BACKLOG);
    (ProgressSender::new(sender), lines)
}

pub(crate) fn body_stream(body: Body) -> ByteStream {
    Box::pin(body.into_data_stream().map_err(io::Error::other))
}

/// The name that an import or a commit gives its image.
fn new_name(query: &Params) -> Result<Option<String>> {
    match query.text("repo") {
        "" => Ok(None),
        repo => join_reference(repo, query.text("tag")).map(Some),
    }
}

async fn create(State(state): State<ServerState>, query: Params, request: Request) -> Result<Response> {
    let image = query.text("fromImage");
    if image.is_empty() {
        return import(&state, &query, request).await;
    }
    let auth = registry_auth(request.headers());
    let reference = join_reference(image.strip_suffix(':').unwrap_or(image), query.text("tag"))?;
    let parsed: skep_model::containers::reference::Reference = reference
        .parse()
        .map_err(|e: skep_model::containers::reference::InvalidReference| ApiError::invalid(e.to_string()))?;
    let platform = Some(query.text("platform").to_owned()).filter(|p| !p.is_empty());
    let images = state.images().clone();
    let (sender, lines) = channel();
    let options = PullOptions { auth, platform };
    let transfer = async move {
        match parsed.tag.is_none() && parsed.digest.is_none() {
            true => images.pull_all(&reference, options, sender).await,
            false => images.pull(&reference, options, sender).await.map(drop),
        }
    };
    progress(&state, Box::pin(transfer), lines).await
}

async fn import(state: &ServerState, query: &Params, request: Request) -> Result<Response> {
    if query.text("fromSrc") != "-" {
        return Err(ApiError::unserved("importing from a URL (send the archive itself)"));
    }
    let options = ImportOptions {
        reference: new_name(query)?,
        message: query.text("message").to_owned(),
        changes: query.all("changes").to_vec(),
        platform: Some(query.text("platform").to_owned()).filter(|p| !p.is_empty()),
    };
    let id = state.images().import(body_stream(request.into_body()), options).await?;
    let done = Progress::message(id.to_string());
    Ok(streamed("application/json", futures_util::stream::iter([line(&done)]), state.stop()))
}

async fn push(
    State(state): State<ServerState>,
    Path(name): Path<String>,
    query: Params,
    headers: HeaderMap,
) -> Result<Response> {
    let auth = registry_auth(&headers);
    let reference = join_reference(&name, query.text("tag"))?;
    check_platform(&state, &reference, query.all("platform"))?;
    let images = state.images().clone();
    let (sender, lines) = channel();
    let transfer = async move { images.push(&reference, auth, sender).await };
    progress(&state, Box::pin(transfer), lines).await
}

/// The status is always 200, and errors are in the body, as in moby. Without `quiet=0` the response comes when the load
/// is done, so that a client need not read it.
async fn load(
    State(state): State<ServerState>,
    caller: ImageCaller,
    query: Params,
    request: Request,
) -> Result<Response> {
    let images = state.images().clone();
    let input = body_stream(request.into_body());
    let (sender, mut lines) = channel();
    let platforms = platforms(query.all("platform"))?;
    let transfer = async move { images.load_checked(input, platforms, caller.name_check(), sender).await.map(|_| ()) };
    if !query.flag_or("quiet", true) {
        let running = Running { transfer: Some(Box::pin(transfer)), failed: None, lines };
        return Ok(streamed("application/json", running.stream(), state.stop()));
    }
    let names = async {
        let mut names = Vec::new();
        while let Some(item) = lines.recv().await {
            names.extend(item.stream.is_some().then(|| line(&item)));
        }
        names
    };
    let (loaded, mut body) = tokio::join!(transfer, names);
    body.extend(loaded.err().map(|error| line(&ErrorLine::new(&error.sentence()))));
    Ok(streamed("application/json", futures_util::stream::iter(body), state.stop()))
}

async fn save(state: &ServerState, names: &[String]) -> Result<Response> {
    let stream = state.images().save(names).await?;
    Response::builder()
        .header(header::CONTENT_TYPE, "application/x-tar")
        .body(Body::from_stream(stream))
        .map_err(|e| ApiError::internal(e.to_string()))
}

async fn save_one(State(state): State<ServerState>, Path(name): Path<String>, query: Params) -> Result<Response> {
    check_platform(&state, &name, query.all("platform"))?;
    save(&state, &[name]).await
}

async fn save_many(State(state): State<ServerState>, query: Params) -> Result<Response> {
    let names = query.all("names");
    if names.is_empty() {
        return Err(ApiError::invalid("no image names given: names=NAME[&names=NAME...]"));
    }
    names.iter().try_for_each(|name| check_platform(&state, name, query.all("platform")))?;
    save(&state, names).await
}

async fn commit(State(state): State<ServerState>, query: Params, RawJson(body): RawJson) -> Result<Response> {
    let record = state.engine().inspect(query.text("container"))?;
    let mut config = record.config.clone();
    let given: skep_model::containers::container::ContainerConfig = skep_api::go_json::decode(&body)?;
    merge_config(&mut config, given);
    let options = CommitOptions {
        reference: new_name(&query)?,
        parent: record.image_id.parse().ok(),
        upper_dir: record.graph.upper.clone(),
        container_id: record.id.to_string(),
        config,
        changes: query.all("changes").to_vec(),
        author: query.text("author").to_owned(),
        comment: query.text("comment").to_owned(),
    };
    // If the container wrote while its layer is read, the image would have a state that never existed.
    // A container that does not run, or ends meanwhile, need not be paused.
    let id = record.id.as_str();
    let is_paused = query.flag_or("pause", true) && state.engine().pause(id).await.is_ok();
    let committed = state.images().commit(options).await;
    if is_paused {
        let _ = state.engine().unpause(id).await;
    }
    let image = committed?.to_string();
    state.engine().emit(&record, "commit", &[("imageID", image.clone())]);
    Ok((StatusCode::CREATED, Json(serde_json::json!({ "Id": image }))).into_response())
}

/// Merges the configuration in a commit's body into the container's.
fn merge_config(
    config: &mut skep_model::containers::container::ContainerConfig,
    given: skep_model::containers::container::ContainerConfig,
) {
    config.env.extend(given.env);
    config.labels.extend(given.labels);
    config.exposed_ports.extend(given.exposed_ports);
    config.on_build.extend(given.on_build);
    if given.cmd.is_some() {
        config.cmd = given.cmd;
    }
    if given.entrypoint.is_some() {
        config.entrypoint = given.entrypoint;
    }
    if !given.user.is_empty() {
        config.user = given.user;
    }
    if !given.working_dir.is_empty() {
        config.working_dir = given.working_dir;
    }
}

async fn auth(State(state): State<ServerState>, RawJson(body): RawJson) -> Result<Json<serde_json::Value>> {
    let auth: RegistryAuth = skep_api::go_json::decode(&body)?;
    let status = state.images().login(auth).await.map_err(|error| {
        let status = ApiError::from(error);
        // Only this route returns 401, on which the CLI asks for the password again.
        if status.status == StatusCode::FORBIDDEN {
            ApiError::new(StatusCode::UNAUTHORIZED, status.message)
        } else {
            status
        }
    })?;
    Ok(Json(serde_json::json!({ "Status": status, "IdentityToken": "" })))
}
