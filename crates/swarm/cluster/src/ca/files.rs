//! The certificate files of a node, with swarmkit's file names.
//!
//! Each file is written under a temporary name and then renamed, so that a crash leaves either the old or the new file.
//! With autolock on, private keys are encrypted (`lock.rs`).

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use skep_model::nodes::cluster::UnlockKey;
use skep_model::nodes::node::Role;
use tokio::sync::Notify;
use zeroize::Zeroizing;

use super::disk::{read_if_there, remove_if_there, write_durable, write_private};
use super::lock::{Held, Lock, Secret, parse_unlock_key};
use super::root::NodeKey;
use super::seal;
use crate::boxed;
use crate::error::{NodeError, Result};
use crate::message::IssueReply;

/// Marks a sealed private key. The certificate after it is not sealed.
const SEALED_BEGIN: &str = "-----BEGIN SKEP SEALED PRIVATE KEY-----\n";
const SEALED_END: &str = "\n-----END SKEP SEALED PRIVATE KEY-----\n";
/// Marks a sealed key of the log. An unsealed one has exactly 32 bytes.
const SEALED_LOG_KEY: &[u8] = b"SKEPSEAL";
const NODE_KEY: &str = "swarm-node.key";
const LOG_KEY: &str = "raft.key";

/// Clones share the lock.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    directory: PathBuf,
    lock: Lock,
    exposed: Arc<Notify>,
}

impl CertificateFiles {
    pub fn new(swarm_dir: &Path) -> Self {
        let directory = swarm_dir.join("certificates");
        Self { lock: Lock::new(directory.join("swarm-lock.json")), directory, exposed: Arc::default() }
    }

    #[cfg(test)]
    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Saves key and certificate in one file, so that they always match. A worker's key is never sealed, because nobody
    /// could unlock it.
    pub fn save(&self, root_pem: &str, cert_pem: &str, key_pem: &str, role: Role) -> Result<()> {
        let held = self.lock.held();
        let secret = held.secret().filter(|_| role == Role::Manager);
        write_private(&self.path("swarm-root-ca.crt"), root_pem.as_bytes())?;
        write_durable(&self.path(NODE_KEY), node_key_file(secret, key_pem, cert_pem).as_bytes())?;
        write_private(&self.path("swarm-node.crt"), cert_pem.as_bytes())
    }

    /// Saves a certificate that was issued to `key`. If the swarm locks its managers, the key is sealed from the first
    /// write on.
    pub fn take(&self, reply: &IssueReply, key: &NodeKey) -> Result<()> {
        if reply.role == Role::Manager
            && let Some(lock) = &reply.lock
        {
            self.follow(lock.unlock_key.as_ref(), lock.version)?;
        }
        self.save(&reply.root_pem, &reply.cert_pem, &key.pem(), reply.role)
    }

    /// Returns (root, certificate, key), or `None` if nothing was saved. Fails with [`NodeError::Locked`] before the
    /// unlock.
    pub fn load(&self) -> Result<Option<(String, String, String)>> {
        let held = self.lock.held();
        let read = |name: &str| match fs::read_to_string(self.path(name)) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(NodeError::file("read", self.path(name))(error)),
        };
        let (Some(root), Some(both)) = (read("swarm-root-ca.crt")?, read(NODE_KEY)?) else { return Ok(None) };
        let Some(at) = both.find("-----BEGIN CERTIFICATE-----") else { return Ok(None) };
        let (key, certificate) = both.split_at(at);
        Ok(Some((root, certificate.to_owned(), open_node_key(&held, key)?)))
    }

    /// Returns the key of the Raft log, and creates it on first use.
    pub fn log_key(&self) -> Result<[u8; 32]> {
        let held = self.lock.held();
        if let Some(stored) = read_if_there(&self.path(LOG_KEY))? {
            return open_log_key(&held, &stored);
        }
        let key: [u8; 32] = rand::random();
        write_durable(&self.path(LOG_KEY), &log_key_file(held.secret(), &key))?;
        Ok(key)
    }

    /// Deletes the log's key, after the log itself.
    pub fn forget_log_key(&self) -> Result<()> {
        remove_if_there(&self.path(LOG_KEY))
    }

    /// Resets the lock after the member's files were deleted.
    pub fn forget(&self) {
        *self.lock.held() = Held::default();
    }

    /// `docker swarm unlock`: makes the keys readable.
    pub fn unlock(&self, key: &Secret) -> Result<()> {
        self.lock.open(&mut self.lock.held(), key)
    }

    /// Seals, re-seals or unseals the keys on disk, as the cluster object says in `version`. `None` means not locked.
    pub fn follow(&self, key: Option<&UnlockKey>, version: u64) -> Result<()> {
        let mut held = self.lock.held();
        self.lock.recall(&mut held)?;
        let key = key.map(|key| parse_unlock_key(&key.0)).transpose()?;
        if !held.differs(key.as_ref(), version) {
            return Ok(());
        }
        let Some(key) = key else {
            self.rewrite(&held, None)?;
            let was_locked = held.secret().is_some();
            self.lock.discard(&mut held, version)?;
            if was_locked {
                tracing::info!("this manager's keys are not locked any more");
            }
            return Ok(());
        };
        let was_clear = held.secret().is_none();
        self.lock.close(&mut held, &key, version)?;
        self.rewrite(&held, held.secret())?;
        held.settle(key, version);
        tracing::info!("this manager's keys are locked with the swarm's unlock key");
        if was_clear && self.path(NODE_KEY).exists() {
            self.exposed.notify_one();
        }
        Ok(())
    }

    /// Unseals the keys of a former manager and removes its lock.
    pub fn unseal(&self) -> Result<()> {
        let mut held = self.lock.held();
        self.rewrite(&held, None)?;
        self.lock.remove(&mut held)
    }

    /// Waits until the node should request a new certificate, because its key was on disk unsealed and someone may have
    /// copied it.
    #[boxed]
    pub async fn exposed(&self) {
        self.exposed.notified().await;
    }

    fn rewrite(&self, held: &Held, secret: Option<&[u8]>) -> Result<()> {
        let as_wanted = |stored: &[u8], mark: &[u8]| stored.starts_with(mark) == secret.is_some();
        if let Some(stored) = read_if_there(&self.path(LOG_KEY))?
            && !as_wanted(&stored, SEALED_LOG_KEY)
        {
            let key = open_log_key(held, &stored)?;
            write_durable(&self.path(LOG_KEY), &log_key_file(secret, &key))?;
        }
        if let Some(stored) = read_if_there(&self.path(NODE_KEY))?
            && !as_wanted(&stored, SEALED_BEGIN.as_bytes())
        {
            let both = String::from_utf8_lossy(&stored);
            let at = both.find("-----BEGIN CERTIFICATE-----").unwrap_or(both.len());
            let (key, certificate) = both.split_at(at);
            let key = Zeroizing::new(open_node_key(held, key)?);
            write_durable(&self.path(NODE_KEY), node_key_file(secret, &key, certificate).as_bytes())?;
        }
        Ok(())
    }
}

fn node_key_file(secret: Option<&[u8]>, key_pem: &str, cert_pem: &str) -> String {
    match secret {
        None => format!("{key_pem}{cert_pem}"),
        Some(secret) => {
            let sealed = STANDARD.encode(seal::seal(secret, NODE_KEY, key_pem.as_bytes()));
            format!("{SEALED_BEGIN}{sealed}{SEALED_END}{cert_pem}")
        }
    }
}

fn open_node_key(held: &Held, stored: &str) -> Result<String> {
    let Some(text) = stored.strip_prefix(SEALED_BEGIN) else { return Ok(stored.to_owned()) };
    let secret = held.secret().ok_or(NodeError::Locked)?;
    text.strip_suffix(SEALED_END)
        .and_then(|text| STANDARD.decode(text).ok())
        .and_then(|sealed| seal::open(secret, NODE_KEY, &sealed))
        .and_then(|key| String::from_utf8(key).ok())
        .ok_or_else(|| NodeError::Certificate(format!("{NODE_KEY} is damaged")))
}

fn log_key_file(secret: Option<&[u8]>, key: &[u8; 32]) -> Vec<u8> {
    match secret {
        None => key.to_vec(),
        Some(secret) => [SEALED_LOG_KEY, &seal::seal(secret, LOG_KEY, key)].concat(),
    }
}

fn open_log_key(held: &Held, stored: &[u8]) -> Result<[u8; 32]> {
    let damaged = || NodeError::Internal(format!("{LOG_KEY} is damaged"));
    let Some(sealed) = stored.strip_prefix(SEALED_LOG_KEY) else { return stored.try_into().map_err(|_| damaged()) };
    let secret = held.secret().ok_or(NodeError::Locked)?;
    seal::open(secret, LOG_KEY, sealed).and_then(|key| key.try_into().ok()).ok_or_else(damaged)
}
