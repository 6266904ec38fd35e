//! Implements restic's encryption for the data that skep handles without the library `rustic_core`: a repository's key
//! files and lock files, and the file contents that a restore reads.

use aes256ctr_poly1305aes::Aes256CtrPoly1305Aes;
use aes256ctr_poly1305aes::aead::Aead;
use aws_lc_rs::{digest, hmac};
use rustic_core::repofile::{KeyFile, MasterKey};

use crate::error::{Error, Result};

/// The user name in the key files that skep writes.
pub(crate) const KEY_OWNER: &str = "skep";
const NONCE_BYTES: usize = 16;
/// First byte of a file whose JSON is compressed.
const COMPRESSED: u8 = 2;
/// Limit of a decompressed lock or snapshot file.
const MAX_JSON_BYTES: usize = 1 << 20;
/// scrypt's cost. Passwords are 256 random bits, so the default's 128 MiB in every job would protect nothing.
const SCRYPT_N: u32 = 1024;

pub(crate) fn sha256(data: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest::digest(&digest::SHA256, data).as_ref());
    hash
}

#[derive(Clone)]
pub(crate) struct Cipher([u8; 64]);

impl Cipher {
    pub(crate) fn of(master: &MasterKey) -> Result<Self> {
        Self::from_parts(&master.encrypt, &master.mac.k, &master.mac.r)
    }

    fn from_parts(encrypt: &[u8], k: &[u8], r: &[u8]) -> Result<Self> {
        let key = [encrypt, k, r].concat().try_into();
        key.map(Self).map_err(|_| Error::damaged("the repository's key has the wrong length"))
    }

    pub(crate) fn seal(&self, plain: &[u8]) -> Result<Vec<u8>> {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let sealed = self.aead().encrypt(&nonce.into(), plain).map_err(Error::internal)?;
        Ok([&nonce[..], &sealed].concat())
    }

    /// Returns `None` if the data was changed or has another key.
    pub(crate) fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk::<NONCE_BYTES>()?;
        self.aead().decrypt(nonce.into(), rest).ok()
    }

    /// Opens a file of JSON, which restic may have compressed.
    pub(crate) fn open_json(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let plain = self.open(sealed)?;
        match plain.split_first() {
            Some((&COMPRESSED, rest)) => zstd::bulk::decompress(rest, MAX_JSON_BYTES).ok(),
            _ => Some(plain),
        }
    }

    fn aead(&self) -> Aes256CtrPoly1305Aes {
        Aes256CtrPoly1305Aes::new(self.0.as_slice().into())
    }
}

/// Returns the master key of a new repository, and the key file that holds it.
///
/// The master key is derived from the password. With a random one, a creation that is interrupted or runs twice would
/// leave two key files that the password opens, of which only one fits the data.
pub(crate) fn new_key(password: &str) -> Result<(MasterKey, Vec<u8>)> {
    let master = derived_master(password);
    key_file(&master, password).map(|file| (master, file))
}

pub(crate) fn derived_master(password: &str) -> MasterKey {
    let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, password.as_bytes()), b"skep backup master key");
    let mut master = MasterKey::new();
    master.encrypt = derived.as_ref()[..32].to_vec();
    master.mac.k = derived.as_ref()[32..48].to_vec();
    master.mac.r = derived.as_ref()[48..].to_vec();
    master
}

/// Returns a key file in which `password` opens `master`.
pub(crate) fn key_file(master: &MasterKey, password: &str) -> Result<Vec<u8>> {
    let mut file = KeyFile {
        hostname: None,
        username: Some(KEY_OWNER.to_owned()),
        created: Some(jiff::Timestamp::now().to_zoned(jiff::tz::TimeZone::UTC)),
        kdf: "scrypt".to_owned(),
        n: SCRYPT_N,
        r: 8,
        p: 1,
        data: Vec::new(),
        salt: rand::random::<[u8; 64]>().to_vec(),
    };
    file.data = cipher_of(&file, password)?.seal(&serde_json::to_vec(master).map_err(Error::internal)?)?;
    serde_json::to_vec(&file).map_err(Error::internal)
}

pub(crate) fn opens(file: &KeyFile, password: &str) -> Result<bool> {
    Ok(cipher_of(file, password)?.open(&file.data).is_some())
}

fn cipher_of(file: &KeyFile, password: &str) -> Result<Cipher> {
    let (encrypt, k, r) = file.kdf_key(&password).map_err(|error| Error::internal(error.display_log()))?.to_keys();
    Cipher::from_parts(&encrypt, &k, &r)
}
