//! Reads the values of secrets, and the registry logins of services, from the Raft files of a Docker Swarm manager.
//! Docker's API returns neither.
//!
//! The value of a secret never changes, so it is enough to read every log entry, without checking whether Raft has
//! committed the entry. The numeric constants in this file are protobuf field numbers of swarmkit and etcd.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, Engine};
use crypto_secretbox::aead::Aead;
use crypto_secretbox::{KeyInit, XSalsa20Poly1305};

const NONCE_BYTES: usize = 24;
/// Spec, task, container, pull options, authorisation.
const LOGIN: [u64; 5] = [3, 2, 1, 10, 64];

#[derive(Default)]
pub struct Vault {
    keys: Vec<Vec<u8>>,
    /// By the secret's id.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// The header `X-Registry-Auth` by the service's id.
    pub logins: BTreeMap<String, Vec<u8>>,
}

impl Vault {
    /// `node_key` is the text of `certificates/swarm-node.key`.
    pub fn new(node_key: &str, unlock_key: Option<&str>) -> Result<Self, &'static str> {
        let unlock =
            unlock_key.and_then(|key| BASE64_STANDARD_NO_PAD.decode(key.trim().strip_prefix("SWMKEY-1-")?).ok());
        let headers =
            node_key.lines().filter_map(|line| line.split_once(": ")).filter(|(name, _)| name.starts_with("raft-dek"));
        let keys = Vec::from_iter(
            headers.filter_map(|(_, value)| open(&BASE64_STANDARD.decode(value).ok()?, unlock.as_slice())),
        );
        if keys.is_empty() {
            return Err("cannot open the swarm's files: give its key (docker swarm unlock-key) with --unlock-key-file");
        }
        Ok(Self { keys, ..Self::default() })
    }

    /// Reads a file of `raft/snap-v3-encrypted`.
    pub fn read_snapshot(&mut self, file: &[u8]) {
        if let Some(snapshot) = open(first(file, &[2, 1]), &self.keys) {
            self.take(fields(&snapshot, &[3, 6]), fields(&snapshot, &[3, 2]));
        }
    }

    /// Reads a file of `raft/wal-v3-encrypted`. Read the oldest first, after the snapshots.
    pub fn read_log(&mut self, mut file: &[u8]) {
        while let Some((head, rest)) = file.split_first_chunk::<8>()
            && let length @ 1.. = u64::from_le_bytes(*head) << 8 >> 8
            && let Some((frame, rest)) = rest.split_at_checked(length as usize)
        {
            let padding = usize::from(head[7] & 7);
            file = rest.get(padding..).unwrap_or_default();
            if let Some(entry) = open(first(frame, &[3, 4]), &self.keys) {
                self.take(fields(&entry, &[2, 7]), fields(&entry, &[2, 3]));
            }
        }
    }

    fn take(&mut self, secrets: Vec<&[u8]>, services: Vec<&[u8]>) {
        let id = |object| String::from_utf8_lossy(first(object, &[1])).into_owned();
        self.secrets.extend(secrets.into_iter().map(|secret| (id(secret), first(secret, &[3, 2]).to_vec())));
        self.logins.extend(services.into_iter().map(|service| (id(service), first(service, &LOGIN).to_vec())));
    }
}

/// Opens a record, which is plain or in NaCl's secretbox.
fn open(record: &[u8], keys: &[Vec<u8>]) -> Option<Vec<u8>> {
    let data = first(record, &[2]);
    let Ok(nonce) = <[u8; NONCE_BYTES]>::try_from(first(record, &[3])) else { return Some(data.to_vec()) };
    keys.iter().find_map(|key| XSalsa20Poly1305::new_from_slice(key).ok()?.decrypt(&nonce.into(), data).ok())
}

fn first<'a>(message: &'a [u8], path: &[u64]) -> &'a [u8] {
    fields(message, path).first().copied().unwrap_or_default()
}

/// Returns the strings or messages at a path of field numbers.
fn fields<'a>(mut message: &'a [u8], path: &[u64]) -> Vec<&'a [u8]> {
    let Some((wanted, deeper)) = path.split_first() else { return vec![message] };
    let mut found = Vec::new();
    while let Some(tag) = varint(&mut message) {
        let length = match tag & 7 {
            0 => varint(&mut message).and(Some(0)),
            1 => Some(8),
            2 => varint(&mut message),
            5 => Some(4),
            _ => None,
        };
        let Some(value) = length.and_then(|length| message.split_off(..length as usize)) else { break };
        if tag == wanted << 3 | 2 {
            found.extend(fields(value, deeper));
        }
    }
    found
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let digits = bytes.split_off(..=bytes.iter().position(|byte| byte & 0x80 == 0)?)?;
    Some(digits.iter().rev().fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)))
}
