//! Builds a service's image from a commit, with the request that `skep deploy` would send from a checkout.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE, Engine};
use bytes::Bytes;
use futures_util::StreamExt;
use serde_json::{Value, json};
use skep_builder::{Builder, ClassicRequest};
use skep_compose::path;
use skep_image::ByteStream;
use skep_model::access::Role;
use skep_model::stack::git::DeployOptions;
use skep_model::text::plain;
use skep_model::time::in_words;
use skep_node::NodeError;
use skep_translate::{Build, Context};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::commit::Commit;
use crate::context::{Part, first_text, pack};

/// Time limit of one build. Nobody watches it, and it holds up the stack's later commits.
const TIMEOUT: Duration = Duration::from_hours(1);
/// Number of last lines in the error of a failed build.
const SHOWN_LINES: usize = 20;
/// Number of last bytes that are kept of a build's output.
const KEPT_BYTES: usize = 16 << 10;
const CHUNK_BYTES: usize = 256 << 10;
/// The folder of the archive that has the Dockerfile.
const DOCKERFILE: &str = "dockerfile";

pub(crate) struct Built {
    pub(crate) id: String,
    pub(crate) warning: Option<String>,
}

/// The first line of an error has the reason. Further lines have the build's output, which may show its arguments.
pub(crate) async fn run(
    builder: &Builder,
    role: &Role,
    commit: &Arc<Commit>,
    build: &Build,
    options: &DeployOptions,
) -> Result<Built, NodeError> {
    let failed =
        |reason: String| NodeError::BadRequest(format!("{}: cannot build {}: {reason}", build.at, build.service));
    let (files, asked) = (commit.clone(), build.clone());
    let upload = skep_os::blocking(move || Upload::of(&files, &asked)).await.map_err(failed)?;
    // An operator may name only the images of the stack, and no task depends on the other names.
    let tags = if *role == Role::Admin { build.tags.as_slice() } else { &[] };
    let request = ClassicRequest {
        query: upload.query(build, tags, options.pull),
        logins: logins_header(options),
        secrets: secrets_header(build),
        context: archive(commit.clone(), upload.parts),
    };
    let built = tokio::time::timeout(TIMEOUT, follow(builder, request)).await;
    let id = built.unwrap_or_else(|_| Err(format!("it did not end within {}", in_words(TIMEOUT)))).map_err(failed)?;
    let warning = (tags.len() < build.tags.len()).then(|| {
        format!(
            "the image of {} did not get the names {}: that needs the role admin",
            build.service,
            build.tags.join(", ")
        )
    });
    Ok(Built { id, warning })
}

/// Returns the id of the image.
async fn follow(builder: &Builder, request: ClassicRequest) -> Result<String, String> {
    let mut messages = builder.build(request).await.map_err(|error| error.to_string())?;
    let (mut id, mut output) = (None, Vec::new());
    while let Some(message) = messages.next().await {
        if let Some(error) = message["error"].as_str() {
            let output = String::from_utf8_lossy(&output);
            let lines = Vec::from_iter(output.lines().map(|line| format!("\n  | {}", plain(line))));
            return Err(format!("{error}{}", lines[lines.len().saturating_sub(SHOWN_LINES)..].concat()));
        }
        output.extend_from_slice(message["stream"].as_str().unwrap_or_default().as_bytes());
        output.drain(..output.len().saturating_sub(KEPT_BYTES));
        id = message["aux"]["ID"].as_str().map(str::to_owned).or(id);
    }
    id.ok_or_else(|| "the build ended without an image".to_owned())
}

/// The files of a build that are in the commit, and the places of its sources as the builder names them.
struct Upload {
    parts: Vec<(String, Part)>,
    dockerfile: String,
    remote: String,
    contexts: BTreeMap<String, String>,
}

impl Upload {
    /// Blocks.
    fn of(commit: &Commit, build: &Build) -> Result<Self, String> {
        let dockerfile = build.dockerfile.clone();
        let mut upload = Self { parts: Vec::new(), dockerfile, remote: String::new(), contexts: BTreeMap::new() };
        let mut content = build.dockerfile.is_empty().then(|| build.dockerfile_inline.clone().into_bytes());
        match &build.context {
            Context::Remote(url) => upload.remote.clone_from(url),
            Context::Folder(folder) => {
                upload.parts.push(("context".to_owned(), Part::folder(commit, folder, &build.dockerfile)?));
                content = Some(content.map_or_else(|| read_dockerfile(commit, &build.dockerfile), Ok)?);
            }
        }
        if let Some(content) = content {
            let name = if build.dockerfile.is_empty() { "Dockerfile" } else { path::file_name(&build.dockerfile) };
            name.clone_into(&mut upload.dockerfile);
            upload.parts.push((DOCKERFILE.to_owned(), Part::File { name: name.to_owned(), content }));
        }
        for (number, (name, context)) in build.additional_contexts.iter().enumerate() {
            let location = match context {
                Context::Remote(url) => url.clone(),
                Context::Folder(folder) => {
                    upload.parts.push((format!("more{number}"), Part::folder(commit, folder, "")?));
                    format!("local:more{number}")
                }
            };
            upload.contexts.insert(name.clone(), location);
        }
        Ok(upload)
    }

    fn query(&self, build: &Build, tags: &[String], pull: bool) -> BTreeMap<String, Vec<String>> {
        let has_dockerfile = self.parts.iter().any(|(name, _)| name == DOCKERFILE);
        let single = [
            ("parts", true.to_string()),
            ("dockerfilekey", if has_dockerfile { DOCKERFILE } else { "" }.to_owned()),
            ("dockerfile", self.dockerfile.clone()),
            ("remote", self.remote.clone()),
            ("contexts", json!(self.contexts).to_string()),
            ("buildargs", json!(build.args).to_string()),
            ("labels", json!(build.labels).to_string()),
            ("ulimits", json!(build.ulimits).to_string()),
            ("cachefrom", json!(build.cache_from).to_string()),
            ("target", build.target.clone()),
            ("platform", build.platform.clone()),
            ("networkmode", build.network.clone()),
            ("shmsize", if build.shm_size > 0 { build.shm_size.to_string() } else { String::new() }),
            ("nocache", build.no_cache.to_string()),
            ("pull", (build.pull || pull).to_string()),
        ];
        let names = [std::slice::from_ref(&build.image), tags].concat();
        let given = single.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name, vec![value]));
        let all = given.chain([("t", names), ("extrahosts", build.extra_hosts.clone())]);
        all.map(|(name, values)| (name.to_owned(), values)).collect()
    }
}

/// Like docker, it accepts the default name in lower case.
fn read_dockerfile(commit: &Commit, file: &str) -> Result<Vec<u8>, String> {
    let lower = file.strip_suffix("/Dockerfile").map(|folder| format!("{folder}/dockerfile"));
    let candidates = Vec::from_iter([file.to_owned()].into_iter().chain(lower));
    first_text(commit, &candidates)?.ok_or_else(|| format!("cannot read {file}: no such file or directory"))
}

fn logins_header(options: &DeployOptions) -> String {
    let logins = options.registry_logins.iter().filter_map(|(registry, login)| {
        Some((registry.clone(), serde_json::from_slice(&BASE64_URL_SAFE.decode(&login.0).ok()?).ok()?))
    });
    BASE64_URL_SAFE.encode(Value::Object(logins.collect()).to_string())
}

fn secrets_header(build: &Build) -> String {
    let secrets = build.secrets.iter().map(|(id, secret)| (id.clone(), BASE64_STANDARD.encode(&secret.0).into()));
    BASE64_URL_SAFE.encode(Value::Object(secrets.collect()).to_string())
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
