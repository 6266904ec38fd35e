//! TLS to a log server: `tcp+tls://` of syslog, and `tls://` of fluentd.

use std::io;
use std::sync::Arc;

use futures_util::FutureExt;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use skep_outbound::tls::{AnyServer, Roots};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

pub(super) type Stream = tokio_rustls::client::TlsStream<TcpStream>;

/// Paths of PEM files on the host, each empty for none. They are read for every connection, so renewed files take
/// effect without a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tls {
    /// Authorities that are trusted besides the host's.
    pub(super) authorities: String,
    pub(super) certificate: String,
    pub(super) key: String,
    pub(super) skips_verification: bool,
}

impl Tls {
    /// Performs the handshake with the server at `address`, which is `host:port`.
    pub(super) async fn connect(&self, address: &str, stream: TcpStream) -> Result<Stream, String> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(|error| format!("tls: {host:?}: {error}"))?;
        let settings = self.clone();
        let config = skep_os::blocking(move || settings.config()).await?;
        let handshake = TlsConnector::from(Arc::new(config)).connect(name, stream);
        handshake.await.map_err(|error| format!("tls: handshake with {address} failed: {error}"))
    }

    /// Blocks.
    fn config(&self) -> Result<ClientConfig, String> {
        let trusted = if self.authorities.is_empty() { Vec::new() } else { certificates(&self.authorities)? };
        let mut client = None;
        if !self.certificate.is_empty() {
            let key = PrivateKeyDer::from_pem_file(&self.key);
            let key = key.map_err(|error| format!("could not read the private key {:?}: {error}", self.key))?;
            client = Some((certificates(&self.certificate)?, key));
        }
        let mut config =
            Roots::usual().and(trusted).client_config(client).map_err(|error| format!("cannot set up TLS: {error}"))?;
        if self.skips_verification {
            config.dangerous().set_certificate_verifier(AnyServer::with_its_key());
        }
        Ok(config)
    }
}

fn certificates(path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(found) if found.is_empty() => Err(format!("{path:?} has no certificate in PEM format")),
        Ok(found) => Ok(found),
        Err(error) => Err(format!("could not read the certificate {path:?}: {error}")),
    }
}

/// Fails if the server has ended the session. Only reading shows that, because session tickets come before the end.
pub(super) fn check_open(stream: &mut Stream) -> io::Result<()> {
    match stream.read(&mut [0; 256]).now_or_never() {
        Some(Ok(0)) => Err(io::ErrorKind::BrokenPipe.into()),
        Some(Err(error)) => Err(error),
        Some(Ok(_)) | None => Ok(()),
    }
}

/// Ends the session, and waits for the server to do the same. Closing a socket with unread session tickets resets the
/// connection, and the server could lose the last lines.
pub(super) async fn close(stream: &mut Stream) -> io::Result<()> {
    stream.shutdown().await?;
    tokio::io::copy(stream, &mut tokio::io::sink()).await.map(drop)
}
