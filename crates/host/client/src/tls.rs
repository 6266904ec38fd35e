//! Connects to a daemon over TLS, with the client certificate that `docker` would use.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::AnyError;

pub(crate) async fn connect(
    address: &str,
    stream: TcpStream,
    directory: Option<&Path>,
) -> Result<TlsStream<TcpStream>, AnyError> {
    let name = address.rsplit_once(':').map_or(address, |(name, _)| name).trim_matches(['[', ']']).to_owned();
    let connector = TlsConnector::from(Arc::new(configuration(directory)?));
    connector.connect(ServerName::try_from(name.clone())?, stream).await.map_err(|error| advised(error, &name))
}

fn advised(error: std::io::Error, name: &str) -> AnyError {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    if !matches!(cause, Some(rustls::Error::InvalidCertificate(_))) {
        return error.into();
    }
    AnyError::from(format!(
        "{error}. The dashboard's port has a certificate for {name} if that is the setting dashboard.domain. For \
         an address or a private name, put the output of `skep proxy ca` in a file, and name it in SSL_CERT_FILE \
         or with `skep login --ca`"
    ))
}

fn configuration(directory: Option<&Path>) -> Result<rustls::ClientConfig, AnyError> {
    let path = |name: &str| directory.map(|directory| directory.join(name)).unwrap_or_default();
    let unreadable = |name: &'static str| move |error| format!("cannot read {name}: {error}");
    let mut roots = rustls::RootCertStore::empty();
    if path("ca.pem").exists() {
        for certificate in CertificateDer::pem_file_iter(path("ca.pem")).map_err(unreadable("ca.pem"))? {
            roots.add(certificate?)?;
        }
    } else {
        roots.add_parsable_certificates(skep_os::roots::load());
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    if !path("cert.pem").exists() {
        return Ok(config.with_no_client_auth());
    }
    let chain = CertificateDer::pem_file_iter(path("cert.pem")).map_err(unreadable("cert.pem"))?;
    let chain = chain.collect::<Result<Vec<_>, _>>()?;
    let key = PrivateKeyDer::from_pem_file(path("key.pem")).map_err(unreadable("key.pem"))?;
    Ok(config.with_client_auth_cert(chain, key)?)
}
