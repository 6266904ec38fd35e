//! Prints a stream of container logs in Docker's format. The stream either has stdout and stderr in frames, or is the
//! raw output of a terminal.

use std::io::{self, IsTerminal, Write};

use futures_util::TryStreamExt;
use http_body_util::BodyExt;
use skep_model::text::plain;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio_util::io::StreamReader;

use crate::api::Api;

/// Numbers of the streams in Docker's frames. Any other has an error of the daemon.
pub(crate) const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const MAX_RECORD_BYTES: u64 = 1 << 20;

/// Prints one record on the stream that it came from.
pub(crate) fn print(stream: u8, record: &[u8]) -> io::Result<()> {
    if stream == STDERR { write(io::stderr(), record) } else { write(io::stdout(), record) }
}

pub(crate) async fn read(
    api: &Api,
    path: &str,
    mut take: impl FnMut(u8, &[u8]) -> io::Result<()>,
) -> anyhow::Result<()> {
    let head = api.head("GET", path);
    let response = api.send(head.body(skep_client::empty())?).await?;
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
pub(crate) fn write(mut to: impl Write + IsTerminal, bytes: &[u8]) -> io::Result<()> {
    let written = if to.is_terminal() {
        write!(to, "{}", Vec::from_iter(String::from_utf8_lossy(bytes).split('\n').map(plain)).join("\n"))
    } else {
        to.write_all(bytes)
    };
    written.or_else(|error| if error.kind() == io::ErrorKind::BrokenPipe { Ok(()) } else { Err(error) })
}
