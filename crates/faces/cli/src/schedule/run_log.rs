//! Prints the output of a scheduled run: its task's log, or else the end that the history keeps.

use std::io::{self, IsTerminal, Write};

use anyhow::Context;
use futures_util::TryStreamExt;
use http_body_util::BodyExt;
use skep_model::overview::ScheduledRunRow;
use skep_model::text::plain;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio_util::io::StreamReader;

use crate::api::{Api, escaped};
use crate::output::{Line, to_stderr};

/// Numbers of the streams in Docker's frames. Any other has an error of the daemon.
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const MAX_RECORD_BYTES: u64 = 1 << 20;

pub(super) async fn print(api: &Api, run: &ScheduledRunRow) -> anyhow::Result<()> {
    let mut has_printed = false;
    let outcome = read(api, &run.task, |stream, record| {
        has_printed = true;
        if stream == STDERR { write(io::stderr(), record) } else { write(io::stdout(), record) }
    });
    let outcome = outcome.await;
    match &run.output {
        Some(end) if !has_printed => {
            if !end.is_empty() {
                to_stderr(&[Line::text("The task's log is not available. The history has kept its end:")]);
            }
            Ok(write(io::stdout(), end.as_bytes())?)
        }
        _ => outcome.with_context(|| format!("cannot read the output of run {}", run.run)),
    }
}

async fn read(api: &Api, task: &str, mut take: impl FnMut(u8, &[u8]) -> io::Result<()>) -> anyhow::Result<()> {
    let head = api.head("GET", &format!("/tasks/{}/logs?stdout=1&stderr=1", escaped(task)));
    let response = api.0.send(head.body(skep_client::empty())?).await?;
    let is_framed =
        response.headers().get("content-type").is_some_and(|kind| kind == "application/vnd.docker.multiplexed-stream");
    let mut body = StreamReader::new(TryStreamExt::map_err(response.into_data_stream(), io::Error::other));
    while !body.fill_buf().await?.is_empty() {
        let mut record = Vec::new();
        let stream = if is_framed {
            let [stream, ..] = body.read_u32().await?.to_be_bytes();
            let length = u64::from(body.read_u32().await?);
            anyhow::ensure!(length <= MAX_RECORD_BYTES, "the daemon sent a record of {length} bytes");
            (&mut body).take(length).read_to_end(&mut record).await?;
            stream
        } else {
            (&mut body).take(MAX_RECORD_BYTES).read_until(b'\n', &mut record).await?;
            STDOUT
        };
        anyhow::ensure!(matches!(stream, STDOUT | STDERR), plain(String::from_utf8_lossy(&record).trim_end()));
        take(stream, &record)?;
    }
    Ok(())
}

/// A terminal gets no escape codes; a file or pipe gets the bytes as they are. A reader such as `head` may go away.
pub(super) fn write(mut to: impl Write + IsTerminal, bytes: &[u8]) -> io::Result<()> {
    let written = if to.is_terminal() {
        write!(to, "{}", Vec::from_iter(String::from_utf8_lossy(bytes).split('\n').map(plain)).join("\n"))
    } else {
        to.write_all(bytes)
    };
    written.or_else(|error| if error.kind() == io::ErrorKind::BrokenPipe { Ok(()) } else { Err(error) })
}
