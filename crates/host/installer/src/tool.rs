//! Runs other programs from the daemon, with limits on their time and output.

use std::io::{self, ErrorKind};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWrite, BufReader};
use tokio::process::{Child, Command};

use crate::files::BUFFER_BYTES;

const TIME_LIMIT: Duration = Duration::from_mins(5);
const MAX_TEXT_BYTES: u64 = 4096;

/// A program that was just written is busy while a child that another thread has forked still has it open.
pub(crate) async fn spawn(command: &mut Command) -> io::Result<Child> {
    for _ in 0..50 {
        match command.spawn() {
            Err(error) if error.kind() == ErrorKind::ExecutableFileBusy => {}
            spawned => return spawned,
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    command.spawn()
}

/// Copies a command's output to `output`. If the command fails, the error has its messages.
pub(crate) async fn run(
    command: &mut Command,
    output: &mut (dyn AsyncWrite + Send + Unpin),
    max_bytes: u64,
) -> io::Result<()> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).env_remove("NOTIFY_SOCKET");
    let mut child = spawn(command.kill_on_drop(true)).await?;
    let (stdout, mut stderr) = child.stdout.take().zip(child.stderr.take()).ok_or(ErrorKind::BrokenPipe)?;
    let copy_output = async {
        let mut limited = BufReader::with_capacity(BUFFER_BYTES, stdout.take(max_bytes + 1));
        match tokio::io::copy_buf(&mut limited, output).await? > max_bytes {
            true => Err(io::Error::other(format!("its output exceeds the limit of {max_bytes} bytes"))),
            false => Ok(()),
        }
    };
    let mut messages = Vec::new();
    let read_messages = async {
        (&mut stderr).take(MAX_TEXT_BYTES).read_to_end(&mut messages).await?;
        tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await
    };
    let ended = async { tokio::try_join!(child.wait(), copy_output, read_messages) };
    let (status, ..) = tokio::time::timeout(TIME_LIMIT, ended).await??;
    match String::from_utf8_lossy(&messages).lines().find(|line| !line.is_empty()) {
        _ if status.success() => Ok(()),
        Some(message) => Err(io::Error::other(message)),
        None => Err(io::Error::other(status.to_string())),
    }
}

pub(crate) async fn text(command: &mut Command) -> io::Result<String> {
    let mut output = Vec::new();
    run(command, &mut output, MAX_TEXT_BYTES).await?;
    Ok(String::from_utf8_lossy(&output).trim().to_owned())
}
