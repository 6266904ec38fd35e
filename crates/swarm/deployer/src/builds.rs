//! Builds a service's image from a git commit. It sends the same `POST /build` request that `skep deploy` would send
//! from a checkout of that commit.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE, Engine};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use serde_json::Value;
use skep_builder::ClassicRequest;
use skep_image::ByteStream;
use skep_model::admin::access::Role;
use skep_model::deploys::stack::forge::COMMIT_VARIABLE;
use skep_model::deploys::stack::git::DeployOptions;
use skep_model::text::plain;
use skep_model::time::in_words;
use skep_model::worker::images::BuildHost;
use skep_node::NodeError;
use skep_node::timeline_events::BuildLog;
use skep_translate::{Build, Translation, Upload};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::commit::Commit;
use crate::context::{Part, first_text, pack, sources};

/// Time limit of one build. Nobody watches it, and it holds up the stack's later commits.
const TIMEOUT: Duration = Duration::from_hours(1);
/// Number of last lines in the error of a failed build.
const SHOWN_LINES: usize = 20;
/// Number of last bytes that are kept of a build's output.
const KEPT_BYTES: usize = 16 << 10;
const CHUNK_BYTES: usize = 256 << 10;

/// The lines of a response to `POST /build`.
pub type Messages = BoxStream<'static, serde_json::Value>;
type Starting<'a> = BoxFuture<'a, Result<Messages, String>>;
type Query = BTreeMap<String, Vec<String>>;

pub(crate) struct Built {
    pub(crate) id: String,
    pub(crate) warning: Option<String>,
}

/// The first line of an error has the reason. Further lines have the build's output, which may show its arguments.
pub(crate) async fn run<'a>(
    start: &(dyn Fn(ClassicRequest) -> Starting<'a> + Sync),
    role: &Role,
    commit: &Arc<Commit>,
    build: &Build,
    options: &DeployOptions,
    log: Option<BuildLog>,
) -> Result<Built, NodeError> {
    let text = |reason: String| format!("{}: cannot build {}: {reason}", build.at, build.service);
    let failed = |reason: String| NodeError::BadRequest(text(reason));
    // An operator may name only the images of the stack, and no task depends on the other names.
    let tags = if *role == Role::Admin { build.tags.as_slice() } else { &[] };
    let names = [std::slice::from_ref(&build.image), tags].concat();
    let (files, asked, pull) = (commit.clone(), build.clone(), options.pull);
    let (query, parts) = skep_os::blocking(move || prepare(&files, &asked, &names, pull)).await.map_err(failed)?;
    let request = ClassicRequest {
        query,
        logins: logins_header(options),
        secrets: build.secrets_header(),
        context: archive(commit.clone(), parts),
    };
    let built = tokio::time::timeout(TIMEOUT, follow(start(request), log)).await;
    let id = match built {
        Ok(Ok(id)) => id,
        Ok(Err(Failure::Final(reason))) => return Err(failed(reason)),
        Ok(Err(Failure::Forbidden(reason))) => return Err(NodeError::Forbidden(text(reason))),
        Ok(Err(Failure::Temporary(reason))) => return Err(NodeError::MissingImage(text(reason))),
        Err(_) => return Err(failed(format!("it did not end within {}", in_words(TIMEOUT)))),
    };
    let warning = (tags.len() < build.tags.len()).then(|| {
        format!(
            "the image of {} did not get the names {}: that needs the role admin",
            build.service,
            build.tags.join(", ")
        )
    });
    Ok(Built { id, warning })
}

enum Failure {
    Final(String),
    /// A base image or a download was not to be had.
    Temporary(String),
    /// The build needs the role admin.
    Forbidden(String),
}

/// Returns the id of the image.
async fn follow(starting: Starting<'_>, mut log: Option<BuildLog>) -> Result<String, Failure> {
    let mut messages = starting.await.map_err(Failure::Final)?;
    let (mut id, mut output) = (None, Vec::new());
    while let Some(message) = messages.next().await {
        log.iter_mut().for_each(|log| log.add(&message));
        if let Some(error) = message["error"].as_str() {
            let output = String::from_utf8_lossy(&output);
            let lines = Vec::from_iter(output.lines().map(|line| format!("\n  | {}", plain(line))));
            let reason = format!("{error}{}", lines[lines.len().saturating_sub(SHOWN_LINES)..].concat());
            return Err(match &message["errorDetail"] {
                detail if detail["temporary"] == true => Failure::Temporary(reason),
                detail if detail["forbidden"] == true => Failure::Forbidden(reason),
                _ => Failure::Final(reason),
            });
        }
        output.extend_from_slice(message["stream"].as_str().unwrap_or_default().as_bytes());
        output.drain(..output.len().saturating_sub(KEPT_BYTES));
        id = message["aux"]["ID"].as_str().map(str::to_owned).or(id);
    }
    id.ok_or_else(|| Failure::Final("the build ended without an image".to_owned()))
}

/// Records in the commit which of its files the builds use. Returns false if a file cannot be read, which fails its
/// build later. Blocks.
pub(crate) fn note_files(commit: &Commit, builds: &[Build]) -> bool {
    // Unlike `all`, this goes on after an error, so that one load finds what each build misses.
    builds.iter().filter(|build| describe(commit, build, &[], false).is_err()).count() == 0
}

/// Whether the commit has all that the builds need, with the files of Git LFS in their contexts. Blocks.
pub(crate) fn can_start(commit: &Commit, builds: &[Build]) -> bool {
    builds.iter().filter(|build| prepare(commit, build, &[], false).is_err()).count() == 0
}

/// See [`Translation::digests_of_builds`]. Blocks.
pub(crate) fn digests(
    commit: &Commit,
    translation: &Translation,
    work: &[(BuildHost, Vec<Build>)],
) -> BTreeMap<String, String> {
    let describe = |build: &Build| {
        let build = with_hash(commit, build);
        Upload::of(&build, &|paths| first_text(commit, paths)).map(|upload| (build, upload))
    };
    translation.digests_of_builds(work, &commit.hash, &describe, &|parts| {
        let parts = parts.iter().map(|(name, part)| Ok((name.clone(), Part::of(commit, part.clone())?)));
        sources(commit, &parts.collect::<Result<Vec<_>, String>>()?).map_err(|error| error.to_string())
    })
}

/// Returns the request's parameters, and the folders of its archive. Blocks.
fn prepare(
    commit: &Commit,
    build: &Build,
    names: &[String],
    pull: bool,
) -> Result<(Query, Vec<(String, Part)>), String> {
    let (query, parts) = describe(commit, build, names, pull)?;
    parts.iter().try_for_each(|(_, part)| part.check_lfs_files(commit))?;
    Ok((query, parts))
}

/// Like [`prepare`], but the files of Git LFS in a context need not have been downloaded.
fn describe(
    commit: &Commit,
    build: &Build,
    names: &[String],
    pull: bool,
) -> Result<(Query, Vec<(String, Part)>), String> {
    let build = &with_hash(commit, build);
    let upload = Upload::of(build, &|paths| first_text(commit, paths))?;
    let mut query = Query::new();
    for (name, value) in upload.query(build, names, pull) {
        query.entry(name.to_owned()).or_default().push(value);
    }
    let parts = upload.parts.into_iter().map(|(name, part)| Ok((name, Part::of(commit, part)?)));
    Ok((query, parts.collect::<Result<_, String>>()?))
}

/// Gives the commit's hash to a build whose Dockerfile declares the argument for it.
fn with_hash(commit: &Commit, build: &Build) -> Build {
    // The build itself reports a Dockerfile that cannot be read.
    let file = first_text(commit, std::slice::from_ref(&build.dockerfile)).ok().flatten().unwrap_or_default();
    let file = String::from_utf8_lossy(&file);
    let mut build = build.clone();
    let is_declared = file.lines().chain(build.dockerfile_inline.lines()).any(declares_commit_argument);
    if is_declared && !build.args.contains_key(COMMIT_VARIABLE) {
        commit.note_use_of_hash();
        build.args.insert(COMMIT_VARIABLE.to_owned(), commit.hash.clone());
    }
    build
}

fn declares_commit_argument(line: &str) -> bool {
    let mut words = line.split_whitespace();
    words.next().is_some_and(|instruction| instruction.eq_ignore_ascii_case("ARG"))
        && words.any(|word| word.split('=').next() == Some(COMMIT_VARIABLE))
}

fn logins_header(options: &DeployOptions) -> String {
    let logins = options.registry_logins.iter().filter_map(|(registry, login)| {
        Some((registry.clone(), serde_json::from_slice(&BASE64_URL_SAFE.decode(&login.0).ok()?).ok()?))
    });
    BASE64_URL_SAFE.encode(Value::Object(logins.collect()).to_string())
}

fn archive(commit: Arc<Commit>, parts: Vec<(String, Part)>) -> ByteStream {
    let (sender, chunks) = mpsc::channel(4);
    tokio::task::spawn_blocking(move || {
        let mut output = BufWriter::with_capacity(CHUNK_BYTES, Pipe { sender });
        if let Err(error) = pack(&commit, &parts, &mut output) {
            // An archive without some of its files must not look complete, so its buffered end is not sent.
            let (pipe, _) = output.into_parts();
            let _ = pipe.sender.blocking_send(Err(error));
        }
    });
    Box::pin(ReceiverStream::new(chunks))
}

/// Passes the archive to the builder.
struct Pipe {
    sender: mpsc::Sender<io::Result<Bytes>>,
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.sender.blocking_send(Ok(Bytes::copy_from_slice(bytes))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
