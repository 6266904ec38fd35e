//! External CAs that sign for the swarm: CFSSL's `sign` endpoint over mutual TLS, called as swarmkit does
//! (`ca/external.go`).

use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use serde_json::{Value, json};
use skep_model::nodes::cluster::{Cluster, ClusterSpec, ExternalCa, RootCa};
use skep_model::nodes::node::Role;
use skep_model::{ClusterId, NodeId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::certificate::ders;
use super::identity::{Identity, role_ou};
use super::root::names_of;
use crate::boxed;
use crate::error::{NodeError, Result};

/// swarmkit's `externalRequestTimeout`.
const DEADLINE: Duration = Duration::from_secs(5);
const MAX_ANSWER_BYTES: u64 = 1 << 20;

fn failed(error: impl std::fmt::Display) -> NodeError {
    NodeError::Certificate(format!("external CA: {error}"))
}

/// Returns the external CAs for the root that signs at present.
pub fn external_signers<'a>(spec: &'a ClusterSpec, root: &RootCa) -> Vec<&'a ExternalCa> {
    let same = |a: &str, b: &str| a.split_whitespace().eq(b.split_whitespace());
    let of =
        |ca: &'a ExternalCa| if ca.ca_cert_pem.is_empty() { root.cert_pem.clone() } else { ca.ca_cert_pem.clone() };
    spec.external_cas.iter().filter(|ca| same(&of(ca), root.signing().0)).collect()
}

/// Splits an https URL into `host:port`, host and path.
fn parts(url: &str) -> Result<(String, String, String)> {
    let rest = url.strip_prefix("https://").ok_or_else(|| failed(format!("{url} is not an https URL")))?;
    let (authority, path) = rest.split_once('/').map_or((rest, String::from("/")), |(a, p)| (a, format!("/{p}")));
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    let address = if authority.contains(':') { authority.to_owned() } else { format!("{authority}:443") };
    Ok((address, host.to_owned(), path))
}

async fn connect(url: &str, config: Arc<ClientConfig>) -> Result<TlsStream<TcpStream>> {
    let (address, host, _) = parts(url)?;
    let name = ServerName::try_from(host).map_err(failed)?;
    let stream = TcpStream::connect(&address).await.map_err(failed)?;
    TlsConnector::from(config).connect(name, stream).await.map_err(failed)
}

/// Returns true if one of them answers, with a certificate of its own root.
#[boxed]
pub async fn one_is_reachable(signers: &[&ExternalCa], config: &Arc<ClientConfig>) -> bool {
    for signer in signers {
        match tokio::time::timeout(DEADLINE, connect(&signer.url, config.clone())).await {
            Ok(Ok(_)) => return true,
            Ok(Err(error)) => tracing::warn!(url = signer.url, %error, "an external CA is unreachable or invalid"),
            Err(_) => tracing::warn!(url = signer.url, "an external CA does not answer"),
        }
    }
    false
}

/// Returns a certificate from the first CA that issues one, followed by its links to older roots.
#[boxed]
pub async fn sign_elsewhere(
    signers: &[&ExternalCa],
    config: &Arc<ClientConfig>,
    cluster: &Cluster,
    request_pem: &str,
    node_id: &NodeId,
    role: Role,
) -> Result<String> {
    let body = json!({
        "hosts": names_of(node_id, role),
        "certificate_request": request_pem,
        "subject": { "CN": node_id.as_str(), "names": [{ "OU": role_ou(role), "O": cluster.id.as_str() }] },
    })
    .to_string();
    let mut last = failed("none is configured");
    for signer in signers {
        let signed = tokio::time::timeout(DEADLINE, post(&signer.url, config.clone(), &body)).await;
        match signed
            .unwrap_or_else(|_| Err(failed("no answer in time")))
            .and_then(|pem| checked(pem, node_id, role, &cluster.id))
        {
            Ok(pem) => return Ok(pem + cluster.root_ca.intermediates()),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Rejects a certificate for another name or role: only the swarm decides who a node is.
fn checked(pem: String, node_id: &NodeId, role: Role, cluster_id: &ClusterId) -> Result<String> {
    let leaf = ders(&pem)?.into_iter().next().ok_or_else(|| failed("the answer has no certificate"))?;
    let identity = Identity::from_der(&leaf)?;
    if identity.node_id != *node_id || identity.role != role || identity.cluster_id != *cluster_id {
        return Err(failed("it signed another subject than it was asked to"));
    }
    Ok(if pem.ends_with('\n') { pem } else { pem + "\n" })
}

async fn post(url: &str, config: Arc<ClientConfig>, body: &str) -> Result<String> {
    let (_, host, path) = parts(url)?;
    let mut stream = connect(url, config).await?;
    // With HTTP/1.0, the answer has no chunks and ends when the server closes the connection.
    let request = format!(
        "POST {path} HTTP/1.0\r\nHost: {host}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.map_err(failed)?;
    let mut answer = Vec::new();
    match stream.take(MAX_ANSWER_BYTES).read_to_end(&mut answer).await {
        // Many servers close without a TLS `close_notify`. Truncated JSON would fail to parse.
        Err(error) if error.kind() != std::io::ErrorKind::UnexpectedEof => return Err(failed(error)),
        Ok(_) | Err(_) => {}
    }
    let text = String::from_utf8_lossy(&answer);
    let (head, body) = text.split_once("\r\n\r\n").ok_or_else(|| failed("the answer is not HTTP"))?;
    let status = head.split(' ').nth(1).unwrap_or_default();
    if status != "200" {
        return Err(failed(format!("unexpected status code in CSR response: {status}")));
    }
    let answer: Value = serde_json::from_str(body).map_err(failed)?;
    match answer["result"]["certificate"].as_str() {
        Some(pem) if answer["success"] == true => Ok(pem.to_owned()),
        Some(_) | None => Err(failed(format!("certificate signing request failed: {}", answer["errors"]))),
    }
}
