//! Reads the TLS certificates for a registry from `/etc/docker/certs.d/<host>`: the trusted authorities, and the
//! client's certificate and key.

use std::collections::BTreeSet;
use std::path::Path;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use skep_outbound::tls::ClientIdentity;

use crate::{ImageError, Result};

/// Files in `/etc/docker/certs.d/<host>`: `*.crt` are trusted, `*.cert` and `*.key` are the client's certificate and
/// key.
#[derive(Debug)]
pub(super) struct HostCertificates {
    pub(super) trusted: Vec<CertificateDer<'static>>,
    pub(super) client: Option<ClientIdentity>,
}

impl HostCertificates {
    /// Returns `None` if the directory does not exist or has no certificates.
    pub(super) fn read(folder: &Path) -> Result<Option<Self>> {
        let entries = match std::fs::read_dir(folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(ImageError::io("read", folder)(error)),
        };
        let names: BTreeSet<String> =
            entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
        let read = |name: &str| {
            let path = folder.join(name);
            std::fs::read(&path).map_err(ImageError::io("read", path))
        };
        let mut found = Self { trusted: Vec::new(), client: None };
        for name in &names {
            if name.ends_with(".crt") {
                found.trusted.extend(CertificateDer::pem_slice_iter(&read(name)?).flatten());
            } else if let Some(stem) = name.strip_suffix(".cert") {
                let key = format!("{stem}.key");
                if !names.contains(&key) {
                    return Err(ImageError::Invalid(format!(
                        "missing key {key} for client certificate {name}. CA certificates must use the extension .crt"
                    )));
                }
                let broken = |file: &str| ImageError::Invalid(format!("cannot read {}", folder.join(file).display()));
                let chain: Vec<_> = CertificateDer::pem_slice_iter(&read(name)?).flatten().collect();
                let private = PrivateKeyDer::from_pem_slice(&read(&key)?).map_err(|_| broken(&key))?;
                if chain.is_empty() {
                    return Err(broken(name));
                }
                found.client.get_or_insert((chain, private));
            } else if let Some(stem) = name.strip_suffix(".key")
                && !names.contains(&format!("{stem}.cert"))
            {
                return Err(ImageError::Invalid(format!("missing client certificate {stem}.cert for key {name}")));
            }
        }
        Ok(Some(found).filter(|found| !found.trusted.is_empty() || found.client.is_some()))
    }
}
