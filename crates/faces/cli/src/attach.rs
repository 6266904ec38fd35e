//! Joins this program's input and output to a process in a container.

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use crossterm::terminal;
use serde_json::Value;
use skep_api::container::{CreatedExec, ExecCreate, ExecStart};
use tokio::fs::File;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

use crate::api::{Api, decode, escaped};
use crate::log_stream::STDOUT;
use crate::lost_daemon::Lost;
use crate::system;

const BUFFER_BYTES: usize = 64 << 10;
/// The size is polled, because Windows has no signal for a new one.
const SIZE_PERIOD: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
pub(crate) struct Streams {
    pub(crate) has_input: bool,
    pub(crate) is_tty: bool,
    /// Without a terminal, each direction ends with an empty piece. That tells its end from a lost connection.
    pub(crate) marks_ends: bool,
}

/// Runs a command in the container at this path, and returns its exit code. Without an output it is only started.
pub(crate) async fn exec(api: &Api, container: &str, mut config: ExecCreate) -> anyhow::Result<ExitCode> {
    config.console_size = config.tty.then(terminal::size).transpose()?.map(|(width, height)| [height, width]);
    let create = format!("{container}/exec?skep-ends={}", u8::from(!config.tty));
    let CreatedExec { id, marks_ends } = decode(&api.post(&create, &config).await?)?;
    let exec = format!("/exec/{}", escaped(&id));
    let start = ExecStart { tty: config.tty, detach: !config.attach_stdout, ..ExecStart::default() };
    if start.detach {
        return api.post(&format!("{exec}/start"), &start).await.and(Ok(ExitCode::SUCCESS));
    }
    let connection = api.upgrade(&format!("{exec}/start?skep-ends={}", u8::from(marks_ends)), &start).await?;
    join(api, &exec, connection, Streams { has_input: config.attach_stdin, is_tty: config.tty, marks_ends }).await?;
    let ended = api.get::<Value>(&format!("{exec}/json")).await.context(Lost);
    let code = ended.and_then(|ended| ended["ExitCode"].as_u64().context(Lost));
    Ok(api.exit_code(code.context("the command may still run")?).await)
}

/// Restores the terminal, also when the wait is given up.
struct RawMode;

impl Drop for RawMode {
    fn drop(&mut self) {
        let _ = terminal::disable_raw_mode();
    }
}

/// Returns when the output has ended. `path` is that of the container or the exec.
pub(crate) async fn join(
    api: &Api,
    path: &str,
    connection: impl AsyncRead + AsyncWrite + Send + 'static,
    streams: Streams,
) -> anyhow::Result<()> {
    if streams.is_tty {
        let _raw = terminal::enable_raw_mode().map(|()| RawMode)?;
        return tokio::select! {
            joined = join_bytes(connection) => Ok(joined?),
            failed = follow_size(api, path) => failed,
        };
    }
    let (reader, writer) = tokio::io::split(connection);
    let input = async {
        match (streams.has_input, streams.marks_ends) {
            (true, true) => send_pieces(writer).await,
            (true, false) => send_input(writer),
            (false, _) => Ok(()),
        }
    };
    tokio::select! {
        printed = print_frames(reader, streams.marks_ends) => printed,
        Err(error) = input => Err(error).context("cannot read the input"),
    }
}

async fn print_frames(reader: impl AsyncRead + Unpin, marks_ends: bool) -> anyhow::Result<()> {
    const CUT: &str = "the connection to the command was lost, so its input or output is not complete";
    let [mut output, mut errors] =
        [system::unbuffered(io::stdout())?, system::unbuffered(io::stderr())?].map(File::from_std);
    let mut frames = BufReader::with_capacity(BUFFER_BYTES, reader);
    while has_more(frames.fill_buf().await)? {
        let [stream, ..] = frames.read_u32().await?.to_be_bytes();
        let length = u64::from(frames.read_u32().await?);
        if length == 0 && marks_ends {
            return Ok(());
        }
        let to = if stream == STDOUT { &mut output } else { &mut errors };
        let copied =
            tokio::io::copy_buf(&mut (&mut frames).take(length), to).await.context("cannot pass the output on")?;
        ensure!(copied == length, CUT);
    }
    ensure!(!marks_ends, CUT);
    Ok(())
}

/// A process that ends before it has read its input resets the connection.
fn has_more(read: io::Result<&[u8]>) -> io::Result<bool> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(false),
        read => read.map(|bytes| !bytes.is_empty()),
    }
}

/// Like [`join`], for a connection without frames.
pub(crate) async fn join_bytes(connection: impl AsyncRead + AsyncWrite + Send + 'static) -> io::Result<()> {
    let (mut reader, writer) = tokio::io::split(connection);
    send_input(writer)?;
    tokio::io::copy(&mut reader, &mut File::from_std(system::unbuffered(io::stdout())?)).await.map(drop)
}

fn send_input(mut writer: impl AsyncWrite + Send + Unpin + 'static) -> io::Result<()> {
    let mut input = File::from_std(system::unbuffered(io::stdin())?);
    tokio::spawn(async move { tokio::io::copy(&mut input, &mut writer).await.and(writer.shutdown().await) });
    Ok(())
}

/// A connection that fails is no error here: the output shows whether the process has ended.
async fn send_pieces(mut writer: impl AsyncWrite + Unpin) -> io::Result<()> {
    let (mut input, mut buffer) = (File::from_std(system::unbuffered(io::stdin())?), vec![0; u16::MAX.into()]);
    loop {
        let length = input.read(&mut buffer).await?;
        let piece = [&(length as u16).to_be_bytes(), &buffer[..length]].concat();
        if writer.write_all(&piece).await.is_err() || writer.flush().await.is_err() || length == 0 {
            return Ok(());
        }
    }
}

async fn follow_size(api: &Api, path: &str) -> anyhow::Result<()> {
    let mut known = None;
    loop {
        let size @ (width, height) = terminal::size()?;
        // It is refused until the process has started.
        if known != Some(size) && api.post(&format!("{path}/resize?w={width}&h={height}"), &()).await.is_ok() {
            known = Some(size);
        }
        tokio::time::sleep(SIZE_PERIOD).await;
    }
}
