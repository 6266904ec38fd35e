//! `skep volume import`: uploads a local folder or tar archive as the data of a volume.

use std::fs::File;
use std::io::{self, BufWriter, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueHint};
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use skep_api::volume_home::Effect;
use skep_api::volume_transfer::TransferTarget;
use skep_model::Labels;
use skep_model::data::seed::SINGLE_FILE;
use skep_os::blocking;
use tokio::sync::mpsc;

use super::copy::TargetFlags;
use super::meter::Meter;
use crate::api::{Api, decode, escaped};
use crate::system::folder::{self, Survey, Tree};
use crate::{complete, consent};

const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_AHEAD: usize = 16;

/// Make a folder or a tar of this machine the data of a volume
///
/// Owners, modes, times and links are kept. The volume changes only when all files are on its node's disk. A folder
/// must not change while it is read, so stop a database that runs on it. A volume that has data needs --give-up.
#[derive(Args)]
#[command(after_help = "Examples:
  skep volume import shop_uploads ./uploads
  skep volume import shop_data monday.tar.gz --give-up shop_data
  sudo tar -C ./pg -c . | skep volume import shop_data -")]
pub struct ImportArgs {
    #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
    pub(super) volume: String,
    /// A folder, a tar (plain, gzip, zstd, bzip2 or xz), or - for a tar on standard input
    #[arg(value_name = "FOLDER|FILE|-", value_hint = ValueHint::AnyPath)]
    source: PathBuf,
    #[command(flatten)]
    pub(super) flags: TargetFlags,
}

/// Files of this machine that a deploy brings into the swarm.
pub(crate) struct Import {
    pub volume: String,
    /// Id or hostname. If it is empty, the swarm chooses.
    pub node: String,
    pub labels: Labels,
    /// A folder, whose owner and mode the volume's root gets, or a regular file.
    pub root: PathBuf,
    /// Paths below a folder to send, with the folders above them. `""` is everything.
    pub parts: Vec<String>,
    pub is_quiet: bool,
}

enum Input {
    Files(Tree),
    /// `bytes` is zero for a pipe.
    Tar {
        content: Box<dyn Read + Send>,
        bytes: u64,
    },
}

pub(super) async fn run(api: &Api, ImportArgs { volume, source, flags }: ImportArgs) -> anyhow::Result<()> {
    let input = Input::open(&source, &volume)?;
    consent::explain(&send(api, &flags.target(&volume), input, flags.quiet).await?.consequences);
    println!("{volume}");
    Ok(())
}

/// Returns when the volume has its home. Fails if it has data anywhere in the swarm, but for what a failed deploy has
/// imported.
pub(crate) async fn into_new_volume(api: &Api, import: &Import) -> anyhow::Result<()> {
    let Import { volume, node, labels, root, parts, is_quiet } = import;
    let tree =
        if root.is_file() { Tree::file(root, SINGLE_FILE) } else { Tree::folder(root).and_then(|all| all.only(parts)) };
    let target = TransferTarget {
        name: volume.clone(),
        node: node.clone(),
        labels: labels.clone(),
        replace: false,
        provisional: true,
    };
    send(api, &target, Input::Files(tree.map_err(|error| advised(error, volume))?), *is_quiet).await.map(drop)
}

async fn send(api: &Api, target: &TransferTarget, input: Input, is_quiet: bool) -> anyhow::Result<Effect> {
    let path = format!("/skep/volume-imports?target={}", escaped(&serde_json::to_string(target)?));
    api.post(&format!("{path}&dry-run=1"), &()).await?;

    let meter = Meter::default();
    let (chunks, mut queue) = mpsc::channel(CHUNKS_AHEAD);
    // This sender keeps the body from ending until the input is known to be whole.
    let unfinished = chunks.clone();
    let (mut pipe, volume) = (Pipe { chunks, meter: meter.clone() }, target.name.clone());
    let write = async move {
        match blocking(move || input.write_to(&mut pipe, &volume)).await {
            // The daemon has stopped reading, and its answer says why.
            Err(_) if unfinished.is_closed() => Ok(Vec::new()),
            Err(error) => {
                let _ = unfinished.send(Err(io::ErrorKind::Interrupted.into())).await;
                Err(error)
            }
            written => written,
        }
    };
    let frames = stream::poll_fn(move |context| queue.poll_recv(context)).map(|chunk| chunk.map(Frame::data));
    let head = api.head("POST", &path).header("content-type", "application/x-tar");
    let request = head.body(StreamBody::new(frames).boxed_unsync())?;
    let answer = async { decode::<Effect>(&api.send(request).await?.collect().await?.to_bytes()) };
    let both = futures_util::future::try_join(write, answer);
    let (sockets, effect) = meter.during(&format!("Importing {}", target.name), is_quiet, both).await?;
    sockets.iter().for_each(|socket| eprintln!("The socket {socket:?} was left out."));
    Ok(effect)
}

impl Input {
    fn open(source: &Path, volume: &str) -> anyhow::Result<Self> {
        if source == Path::new("-") {
            ensure!(
                !io::stdin().is_terminal(),
                "standard input is a terminal: pipe a tar in, or name a folder or file"
            );
            return Ok(Self::Tar { content: Box::new(io::stdin()), bytes: 0 });
        }
        // A deploy names the volume of a mounted file after that file.
        let file_name = source.file_name().and_then(|name| name.to_str());
        if source.is_file() && file_name.is_some_and(|name| volume.contains("_files.") && volume.ends_with(name)) {
            return Ok(Self::Files(Tree::file(source, SINGLE_FILE).map_err(|error| advised(error, volume))?));
        }
        if source.is_dir() {
            return Ok(Self::Files(Tree::folder(source)?));
        }
        let file = File::open(source).with_context(|| format!("cannot read {source:?}"))?;
        Ok(Self::Tar { bytes: file.metadata()?.len(), content: Box::new(file) })
    }

    /// Returns the sockets that were left out.
    fn write_to(self, pipe: &mut Pipe, volume: &str) -> anyhow::Result<Vec<PathBuf>> {
        match self {
            Self::Files(tree) => {
                let survey = Survey::of(tree).map_err(|error| advised(error, volume))?;
                pipe.meter.set(0, survey.bytes);
                survey.pack(pipe).map_err(|error| advised(error, volume))?;
                Ok(survey.left_out)
            }
            Self::Tar { mut content, bytes } => {
                pipe.meter.set(0, bytes);
                let mut output = BufWriter::with_capacity(CHUNK_BYTES, pipe);
                io::copy(&mut content, &mut output).and_then(|_| output.flush()).context("cannot read the archive")?;
                Ok(Vec::new())
            }
        }
    }
}

/// Adds what to do.
fn advised(error: folder::Error, volume: &str) -> anyhow::Error {
    let advice = match &error {
        folder::Error::Changed(_) => {
            ". Stop the program that writes to it, for example by `docker compose stop`, and try again".to_owned()
        }
        folder::Error::Read(_, cause) if cause.kind() == io::ErrorKind::PermissionDenied => {
            format!(". Let root read the files: `sudo tar -C FOLDER -c . | skep volume import {volume} -`")
        }
        _ => String::new(),
    };
    anyhow!("nothing was imported into {volume}: {error}{advice}")
}

/// The request's body, for a thread that blocks.
struct Pipe {
    chunks: mpsc::Sender<io::Result<Bytes>>,
    meter: Meter,
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.chunks.blocking_send(Ok(Bytes::copy_from_slice(bytes))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        self.meter.add(bytes.len());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
