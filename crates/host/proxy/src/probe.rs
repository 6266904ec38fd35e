//! Sends a HEAD request to one of this host's own ports, to test whether the program that listens there serves a given
//! domain and path. skep uses this when it takes ports over from another proxy.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::pki_types::ServerName;
use skep_model::routing::take_over::{Probe, ProbeAnswer};
use skep_outbound::tls::AnyServer;
use skep_routes::rule::covers;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::boxed;
use crate::tls::pem;

const TIMEOUT: Duration = Duration::from_secs(5);

#[boxed]
pub async fn probe(probe: &Probe) -> ProbeAnswer {
    let mut answer = ProbeAnswer::default();
    let exchange = async {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, probe.port)).await.ok()?;
        if !probe.is_tls {
            return status(&mut stream, probe).await;
        }
        let name = ServerName::try_from(probe.host.clone()).ok()?;
        let mut stream =
            TlsConnector::from(Arc::new(AnyServer::unchecked_config())).connect(name, stream).await.ok()?;
        let certificate = stream.get_ref().1.peer_certificates()?.first()?;
        if pem::describe_der(certificate).ok()?.names.iter().any(|name| covers(name, &probe.host)) {
            answer.certificate = BASE64_STANDARD.encode(certificate);
        }
        status(&mut stream, probe).await
    };
    let status = tokio::time::timeout(TIMEOUT, exchange).await.ok().flatten();
    ProbeAnswer { status: status.unwrap_or(0), ..answer }
}

async fn status(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), probe: &Probe) -> Option<u16> {
    let Probe { host, path, .. } = probe;
    if !host.bytes().chain(path.bytes()).all(|byte| byte.is_ascii_graphic()) {
        return None;
    }
    let request = format!("HEAD {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: skep\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    stream.flush().await.ok()?;
    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).await.ok()?;
    str::from_utf8(&start).ok()?.split_once(' ')?.1.parse().ok()
}
