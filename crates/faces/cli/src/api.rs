//! The CLI's requests to the daemon's API: plain JSON calls, responses that are streamed as lines, and connections that
//! switch to another protocol.

use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use skep_api::RefusalKind;
use skep_client::{Body, Client};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, Lines};

use crate::context::{Daemon, SwarmChoice};
use crate::lost_daemon::{self, CrashLoop, Losses};

/// Time limit for a response.
const TIMEOUT: Duration = Duration::from_secs(45);
/// Time limit for a response that may need the backup target. The daemon's own limits end sooner, and name the cause.
const TARGET_TIMEOUT: Duration = Duration::from_mins(15);
/// Time limit for a response that may need a build on the daemon.
const LONG_TIMEOUT: Duration = Duration::from_mins(120);
/// Time for which failed requests are repeated. It covers an election, and a restart of the daemon.
pub(crate) const PATIENCE: Duration = Duration::from_mins(1);
/// Header with the logins of registries.
pub(crate) const LOGINS: &str = "x-registry-config";

#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) client: Client,
    pub(crate) swarm: Arc<SwarmChoice>,
    /// Has the socket of the shared SSH connection.
    ssh_folder: Option<Arc<tempfile::TempDir>>,
    losses: Arc<Losses>,
}

impl Api {
    pub(crate) fn of(daemon: &Daemon) -> anyhow::Result<Self> {
        Ok(Self { swarm: Arc::new(daemon.choice()?), ..Self::new(daemon.client()?)? })
    }

    /// Its requests share their connections. Over SSH the user signs in once, as firewalls and hardware keys need it.
    pub(crate) fn new(mut client: Client) -> anyhow::Result<Self> {
        client.pool = (!client.host.starts_with("unix://")).then(skep_client::Pool::default);
        // The ssh of Windows cannot share a connection.
        if cfg!(windows) || !client.host.starts_with("ssh://") {
            return Ok(Self { client, swarm: Arc::default(), ssh_folder: None, losses: Arc::default() });
        }
        // The path of a socket has at most 108 bytes, for which TMPDIR may be too long.
        let folder =
            tempfile::tempdir_in("/tmp").or_else(|_| tempfile::tempdir()).context("cannot make a temporary folder")?;
        let options = ["ControlMaster=auto", "ControlPersist=5", "ServerAliveInterval=5"];
        client.ssh_options.extend(options.map(str::to_owned));
        client.ssh_options.push(format!("ControlPath={}/ssh", folder.path().display()));
        Ok(Self { client, swarm: Arc::default(), ssh_folder: Some(Arc::new(folder)), losses: Arc::default() })
    }

    /// Fails at once if SSH does, for commands that would repeat their requests.
    pub(crate) async fn signed_in(daemon: &Daemon) -> anyhow::Result<Self> {
        let api = Self::of(daemon)?;
        if api.client.host.starts_with("ssh://") {
            api.call("GET", "/_ping", Vec::new()).await?;
        }
        Ok(api)
    }

    pub(crate) fn is_remote(&self) -> bool {
        !self.client.host.starts_with("unix://")
    }

    /// The dashboard's port may be shared, so `Host` must be the real one.
    pub(crate) fn host(&self) -> &str {
        self.client
            .host
            .strip_prefix("tcp://")
            .or(self.client.host.strip_prefix("https://"))
            .map_or("skep", |address| address.trim_end_matches('/'))
    }

    pub(crate) fn head(&self, method: &str, path: &str) -> hyper::http::request::Builder {
        Request::builder().method(method).uri(path).header("host", self.host())
    }

    pub(crate) fn request(&self, method: &str, path: &str, body: Bytes) -> anyhow::Result<Request<Body>> {
        let head = self.head(method, path).header("content-type", "application/json");
        Ok(head.body(Full::from(body).map_err(|never| match never {}).boxed_unsync())?)
    }

    pub(crate) async fn call(&self, method: &str, path: &str, body: Vec<u8>) -> anyhow::Result<Bytes> {
        self.call_within(TIMEOUT, method, path, body).await
    }

    /// Sends a request for which the daemon may have to read the backup target.
    pub(crate) async fn call_patiently<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        body: &impl Serialize,
    ) -> anyhow::Result<T> {
        decode(&self.call_within(TARGET_TIMEOUT, method, path, encode(body)?).await?)
    }

    async fn call_within(&self, limit: Duration, method: &str, path: &str, body: Vec<u8>) -> anyhow::Result<Bytes> {
        self.exchange(limit, self.request(method, path, body.into())?).await
    }

    async fn exchange(&self, limit: Duration, request: Request<Body>) -> anyhow::Result<Bytes> {
        let began = Instant::now();
        self.with_crashes(began, self.bare_exchange(limit, request).await).await
    }

    async fn bare_exchange(&self, limit: Duration, request: Request<Body>) -> anyhow::Result<Bytes> {
        let exchange = async { Ok(self.client.send(request).await?.collect().await?.to_bytes()) };
        tokio::time::timeout(limit, exchange).await.context("the daemon did not answer")?
    }

    /// Sends a request whose response is a stream. It has no time limit.
    pub(crate) async fn send(&self, request: Request<Body>) -> anyhow::Result<Response<Incoming>> {
        let began = Instant::now();
        self.with_crashes(began, self.client.send(request).await.map_err(anyhow::Error::from)).await
    }

    /// Passes a request's result on. After a broken connection it first prints whether skep has crashed on the host.
    async fn with_crashes<T>(&self, began: Instant, result: anyhow::Result<T>) -> anyhow::Result<T> {
        let is_lost = result.as_ref().is_err_and(lost_daemon::is_loss);
        if is_lost {
            self.losses.note(began);
        }
        if is_lost || result.is_ok() {
            Box::pin(self.report_crashes()).await;
        }
        if is_lost && self.losses.is_crash_loop() { Err(CrashLoop.into()) } else { result }
    }

    /// Passes on the exit code of a command in a container. The engine gives 255 for one that its supervisor has lost.
    pub(crate) async fn exit_code(&self, code: u64) -> ExitCode {
        if i64::try_from(code) == Ok(skep_model::services::task_end::LOST_WITH_HOST) {
            self.losses.note(Instant::now().checked_sub(lost_daemon::ANSWER_LIMIT).unwrap_or_else(Instant::now));
            Box::pin(self.report_crashes()).await;
        }
        ExitCode::from(code as u8)
    }

    async fn report_crashes(&self) {
        // Over SSH, only the shared connection is used: a new one could prompt for a password again.
        let is_signed_in = !self.client.host.starts_with("ssh://")
            || self.ssh_folder.as_ref().is_some_and(|folder| folder.path().join("ssh").exists());
        if !self.losses.is_unexplained() || !is_signed_in {
            return;
        }
        let Ok(request) = self.request("GET", "/skep/crashes", Bytes::new()) else { return };
        let crashes = match self.bare_exchange(lost_daemon::ANSWER_LIMIT, request).await {
            Ok(answer) => decode(&answer).unwrap_or_default(),
            // The question is asked again after the next request that gets through.
            Err(error) if is_temporary(&error) => return,
            Err(_) => Vec::new(),
        };
        for sentence in self.losses.explain(crashes) {
            eprintln!("{}", skep_model::text::plain(&sentence));
        }
    }

    /// Sends a request for which the daemon may have to ask registries, clone a repository or wait for tasks.
    pub(crate) async fn call_with_logins(
        &self,
        method: &str,
        path: &str,
        logins: &str,
        body: Bytes,
    ) -> anyhow::Result<Bytes> {
        let mut request = self.request(method, path, body)?;
        request.headers_mut().insert(LOGINS, logins.parse()?);
        self.exchange(LONG_TIMEOUT, request).await
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        decode(&self.call("GET", path, Vec::new()).await?)
    }

    /// With `&()` the request has no body. Use [`decode`] if the response has one.
    pub(crate) async fn post(&self, path: &str, body: &impl Serialize) -> anyhow::Result<Bytes> {
        self.call("POST", path, encode(body)?).await
    }

    /// Prints each name that was removed. As with docker, a failure does not stop the others.
    pub(crate) async fn remove(&self, path: &str, names: &[String]) -> anyhow::Result<()> {
        self.remove_with(path, names, "").await
    }

    /// The same with a query. It prints the consequences, if the daemon names any.
    pub(crate) async fn remove_with(&self, path: &str, names: &[String], query: &str) -> anyhow::Result<()> {
        let mut errors = Vec::new();
        for name in names {
            match self.call("DELETE", &format!("{path}/{}{query}", escaped(name)), Vec::new()).await {
                Ok(answer) => {
                    println!("{name}");
                    crate::consent::explain_answer(&answer);
                }
                Err(error) => errors.push(format!("{error:#}")),
            }
        }
        anyhow::ensure!(errors.is_empty(), errors.join("\n"));
        Ok(())
    }

    pub(crate) async fn lines(&self, path: &str) -> anyhow::Result<Lines<impl AsyncBufRead + use<>>> {
        Ok(self.lines_of(self.send(self.request("GET", path, Bytes::new())?).await?))
    }

    pub(crate) fn lines_of(&self, response: Response<Incoming>) -> Lines<impl AsyncBufRead + use<>> {
        let api = self.clone();
        let chunks = TryStreamExt::or_else(response.into_data_stream(), move |error| {
            let api = api.clone();
            async move {
                api.losses.note(Instant::now());
                api.report_crashes().await;
                Err(io::Error::other(error))
            }
        });
        tokio_util::io::StreamReader::new(StreamExt::boxed(chunks)).lines()
    }

    pub(crate) async fn upgrade(&self, path: &str, body: &impl Serialize) -> anyhow::Result<TokioIo<Upgraded>> {
        let mut request = self.request("POST", path, encode(body)?.into())?;
        request.headers_mut().insert("connection", "Upgrade".parse()?);
        request.headers_mut().insert("upgrade", "tcp".parse()?);
        Ok(TokioIo::new(hyper::upgrade::on(self.send(request).await?).await?))
    }
}

pub(crate) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let done = runtime.block_on(work);
    // A blocked read of stdin must not keep the program running.
    runtime.shutdown_background();
    done
}

/// Whether the same request may succeed later.
pub(crate) fn is_temporary(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(skep_client::Error::Refused { status, .. }) => status.is_server_error(),
        Some(skep_client::Error::Connect { .. } | skep_client::Error::NoAnswer(_)) => true,
        Some(skep_client::Error::Request { .. } | skep_client::Error::UnknownRequest(_)) => false,
        // The others are time-outs and connections that broke in the body.
        None => !error.is::<serde_json::Error>() && !error.is::<CrashLoop>(),
    }
}

/// Whether the daemon lacks the route. It refuses an unknown route to all but admins.
pub(crate) fn lacks_route(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(skep_client::Error::UnknownRequest(_)))
        || refusal(error) == Some(StatusCode::FORBIDDEN)
}

/// Returns the status with which the daemon refused a request.
pub(crate) fn refusal(error: &anyhow::Error) -> Option<StatusCode> {
    match error.downcast_ref()? {
        skep_client::Error::Refused { status, .. } => Some(*status),
        _ => None,
    }
}

/// Whether the daemon refused a request for this reason.
pub(crate) fn is_refusal(error: &anyhow::Error, wanted: RefusalKind) -> bool {
    let Some(skep_client::Error::Refused { kind, message, .. }) = error.downcast_ref() else { return false };
    wanted.matches(kind.as_deref(), message)
}

fn encode(body: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(body).map(|json| if json == b"null" { Vec::new() } else { json })
}

pub(crate) fn decode<T: DeserializeOwned>(answer: &[u8]) -> anyhow::Result<T> {
    serde_json::from_slice(answer).context("cannot parse the daemon's response")
}

/// Path of the snapshots of some volumes or of a stack. Without either, it lists all in the target.
pub(crate) fn snapshots_path(volumes: &[String], stack: Option<&str>) -> String {
    let volumes = volumes.iter().map(|name| format!("volume={}", escaped(name)));
    let query = Vec::from_iter(volumes.chain(stack.map(|name| format!("stack={}", escaped(name)))));
    format!("/skep/snapshots?{}", query.join("&"))
}

/// Returns a query with its `?`. Parameters with an empty value are left out.
pub(crate) fn query(parameters: &[(&str, &str)]) -> String {
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    let pairs = Vec::from_iter(given.map(|(name, value)| format!("{name}={}", escaped(value))));
    if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) }
}

/// Escapes any text as one segment of a path.
pub fn escaped(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// The start of the paths for a node.
pub(crate) fn on_node(node: Option<&str>) -> String {
    node.map(|node| format!("/skep/nodes/{}", escaped(node))).unwrap_or_default()
}
