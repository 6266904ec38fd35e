//! Authenticated encryption (sealing) with a secret.
//!
//! The cipher is AES-256-GCM. HKDF-SHA256 derives the key from the secret, a random salt, and a text that names the
//! data's purpose. So data that was encrypted for one purpose cannot be decrypted for another.
//!
//! Each sealed object has a new salt, and with it a key of its own. An object is sealed in numbered parts, and a part's
//! nonce is made from the part's number. So no nonce is used twice with one key.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};

pub const SALT_BYTES: usize = 32;

/// Seals numbered parts of one object. Parts that were removed, moved or changed do not open, and neither does a wrong
/// last part.
pub struct PartSealer(LessSafeKey);

impl PartSealer {
    pub fn new(secret: &[u8], purpose: &str, salt: &[u8; SALT_BYTES]) -> Self {
        let derived = Salt::new(HKDF_SHA256, salt).extract(secret);
        let info = [purpose.as_bytes()];
        let key =
            derived.expand(&info, &AES_256_GCM).map(UnboundKey::from).expect("32 bytes can be derived of SHA-256");
        Self(LessSafeKey::new(key))
    }

    fn nonce(number: u64, last: bool) -> Nonce {
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&number.to_be_bytes());
        nonce[11] = u8::from(last);
        Nonce::assume_unique_for_key(nonce)
    }

    pub fn seal(&self, number: u64, last: bool, mut part: Vec<u8>) -> Vec<u8> {
        self.0
            .seal_in_place_append_tag(Self::nonce(number, last), Aad::empty(), &mut part)
            .expect("a part is far shorter than AES-GCM's 64 GiB");
        part
    }

    /// Returns `None` if this is not the part that was sealed.
    pub fn open(&self, number: u64, last: bool, mut sealed: Vec<u8>) -> Option<Vec<u8>> {
        let length = self.0.open_in_place(Self::nonce(number, last), Aad::empty(), &mut sealed).ok()?.len();
        sealed.truncate(length);
        Some(sealed)
    }
}

/// Seals a small object in one part, with a random salt in front.
pub fn seal(secret: &[u8], purpose: &str, plain: &[u8]) -> Vec<u8> {
    let salt: [u8; SALT_BYTES] = rand::random();
    let mut out = salt.to_vec();
    out.extend(PartSealer::new(secret, purpose, &salt).seal(0, true, plain.to_vec()));
    out
}

/// Returns `None` for another secret, another purpose or changed bytes, without telling which.
pub fn open(secret: &[u8], purpose: &str, sealed: &[u8]) -> Option<Vec<u8>> {
    let (salt, body) = sealed.split_first_chunk::<SALT_BYTES>()?;
    PartSealer::new(secret, purpose, salt).open(0, true, body.to_vec())
}
