//! The manager's part in `kubectl logs`, `exec`, `attach` and `port-forward`. It checks the user's access, and then
//! relays bytes between the client and the host that runs the container.

use std::io;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::future::select;
use futures_util::{FutureExt, StreamExt};
use http::HeaderMap;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use skep_kube::serving::containers::{check_access, container_request};
use skep_kube::serving::query::Query;
use skep_kube::serving::target::{Operation, Target};
use skep_os::clock::now;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};

use super::answer::{Result, status_of};
use super::channels::wants;
use super::client::Client;
use super::face::Face;
use super::host_line;
use crate::stream::upgrade::MAX_MESSAGE_BYTES;

pub(super) async fn reach(
    face: &Face,
    client: Client,
    target: Target,
    query: &Query,
    mut request: Request,
) -> Result<Response> {
    let view = face.view()?;
    let container_request = container_request(&view, &target, query, now())?;
    check_access(&view, &client.user, &target, &container_request.task)?;
    if target.operation == Operation::Log {
        let response = host_line::send(&face.state, &container_request, HeaderMap::new()).await.map_err(status_of)?;
        let log = response.into_body().into_data_stream().take_until(client.lapse(face, target.action()));
        return Ok(([("content-type", "text/plain")], Body::from_stream(log)).into_response());
    }
    let (line, handshake) = (format!("{} {}", request.method(), request.uri().path()), handshake_of(request.headers()));
    client.audit(face, &line).await?;
    let mut response = host_line::send(&face.state, &container_request, handshake).await.map_err(status_of)?;
    let is_websocket = wants(&request, "websocket");
    let joined = join(hyper::upgrade::on(&mut request), hyper::upgrade::on(&mut response), is_websocket).boxed();
    face.state.work().spawn(select(joined, client.lapse(face, target.action())).map(drop));
    Ok((response.status(), handshake_of(response.headers())).into_response())
}

async fn join(client: OnUpgrade, host: OnUpgrade, is_websocket: bool) -> io::Result<()> {
    let (client, host) = tokio::try_join!(client, host).map_err(io::Error::other)?;
    let (mut client, mut host) = (TokioIo::new(client), TokioIo::new(host));
    if !is_websocket {
        return tokio::io::copy_bidirectional(&mut client, &mut host).await.map(drop);
    }
    let ((mut from_client, mut to_client), (from_host, mut to_host)) =
        (tokio::io::split(client), tokio::io::split(host));
    let inward = async {
        tokio::io::copy(&mut from_client, &mut to_host).await?;
        to_host.shutdown().await
    };
    let outward = async {
        let mut from_host = BufReader::new(from_host);
        // Each write ends a TLS record. Python's client reads one frame whenever its socket is readable, so it would
        // miss a second frame in the same record.
        while let Some(frame) = next_frame(&mut from_host).await {
            to_client.write_all(&frame).await?;
            to_client.flush().await?;
        }
        to_client.shutdown().await
    };
    tokio::try_join!(inward, outward).map(drop)
}

/// Reads one frame of a WebSocket's server, with its head (RFC 6455, section 5.2).
async fn next_frame(host: &mut (impl AsyncRead + Unpin)) -> Option<Vec<u8>> {
    const LENGTH_IN_TWO_BYTES: u8 = 126;
    const LENGTH_IN_EIGHT_BYTES: u8 = 127;
    let mut frame = host.read_u16().await.ok()?.to_be_bytes().to_vec();
    let length = match frame[1] {
        LENGTH_IN_TWO_BYTES => {
            let length = host.read_u16().await.ok()?;
            frame.extend(length.to_be_bytes());
            usize::from(length)
        }
        LENGTH_IN_EIGHT_BYTES => {
            let length = host.read_u64().await.ok()?;
            frame.extend(length.to_be_bytes());
            usize::try_from(length).ok().filter(|length| *length <= MAX_MESSAGE_BYTES)?
        }
        length => usize::from(length),
    };
    let head_bytes = frame.len();
    frame.resize(head_bytes + length, 0);
    host.read_exact(&mut frame[head_bytes..]).await.ok()?;
    Some(frame)
}

/// Only these headers pass in either direction. Above all, a worker never gets the client's token.
fn handshake_of(headers: &HeaderMap) -> HeaderMap {
    const NAMES: [&str; 6] = [
        "connection",
        "upgrade",
        "sec-websocket-accept",
        "sec-websocket-key",
        "sec-websocket-protocol",
        "x-stream-protocol-version",
    ];
    let passed = headers.iter().filter(|(name, _)| NAMES.contains(&name.as_str()));
    passed.map(|(name, value)| (name.clone(), value.clone())).collect()
}
