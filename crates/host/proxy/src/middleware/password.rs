//! Checks passwords against the hashes of `htpasswd`.

use std::collections::BTreeSet;
use std::sync::{LazyLock, Mutex};

use aws_lc_rs::{constant_time, digest, hmac};
use base64::prelude::{BASE64_STANDARD, Engine};
use md5::{Digest, Md5};
use sha_crypt::{PasswordVerifier, ShaCrypt};
use skep_os::locked;
use skep_routes::middleware::PLAIN;
use tokio::sync::Semaphore;

/// Longer passwords are refused unchecked, because the time that MD5-crypt takes grows with their length.
const MAX_PASSWORD_BYTES: usize = 256;
const MAX_REMEMBERED: usize = 4096;

/// Fingerprints of passwords that were verified. Browsers send the password with every request, and the hashes are slow
/// on purpose.
static REMEMBERED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
/// Allows one hash at a time, so that a client who guesses passwords occupies one core at most.
static HASHING: Semaphore = Semaphore::const_new(1);

/// Returns an HMAC of the text, with a random key that only this process has.
pub(super) fn fingerprint(text: &str) -> String {
    static KEY: LazyLock<hmac::Key> = LazyLock::new(|| hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()));
    hex::encode(hmac::sign(&KEY, text.as_bytes()))
}

pub(super) fn is_equal(one: &str, other: &str) -> bool {
    constant_time::verify_slices_are_equal(one.as_bytes(), other.as_bytes()).is_ok()
}

pub(super) async fn verify(user: &str, password: &str, hash: &str) -> bool {
    let fingerprint = fingerprint(&format!("{user}:{hash}:{password}"));
    if locked(&REMEMBERED).contains(&fingerprint) {
        return true;
    }
    let turn = HASHING.acquire().await;
    let password = password.to_owned();
    let hash = hash.to_owned();
    let is_right =
        tokio::task::spawn_blocking(move || turn.is_ok() && matches(&password, &hash)).await.unwrap_or(false);
    let mut remembered = locked(&REMEMBERED);
    if is_right && remembered.insert(fingerprint) && remembered.len() > MAX_REMEMBERED {
        remembered.clear();
    }
    is_right
}

fn matches(password: &str, hash: &str) -> bool {
    match (hash.strip_prefix("{SHA}"), &hash.split('$').collect::<Vec<_>>()[..]) {
        _ if password.len() > MAX_PASSWORD_BYTES => false,
        (None, [start, sum]) if let Some(salt) = start.strip_prefix(PLAIN) => {
            is_equal(sum, &hex::encode(digest::digest(&digest::SHA256, format!("{salt}{password}").as_bytes())))
        }
        (Some(sum), _) => {
            let sha1 = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, password.as_bytes());
            is_equal(sum, &BASE64_STANDARD.encode(sha1))
        }
        (None, ["", kind @ ("apr1" | "1"), salt, sum]) => is_equal(sum, &md5_crypt(password.as_bytes(), kind, salt)),
        (None, ["", "5" | "6", ..]) => ShaCrypt::default().verify_password(password.as_bytes(), hash).is_ok(),
        _ => bcrypt::verify(password, hash).unwrap_or(false),
    }
}

/// Computes MD5-crypt. Libraries have only the variant `$1$`, and not `$apr1$`, the default of `htpasswd`.
fn md5_crypt(password: &[u8], kind: &str, salt: &str) -> String {
    const DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut first = [password, format!("${kind}${salt}").as_bytes()].concat();
    first.extend(Md5::digest([password, salt.as_bytes(), password].concat()).iter().cycle().take(password.len()));
    let length_bits = (0..).map(|bit| password.len() >> bit).take_while(|rest| *rest > 0);
    first.extend(length_bits.map(|rest| if rest % 2 == 1 { 0 } else { password[0] }));
    let sum = (0..1000).fold(Md5::digest(first), |sum, round| {
        let (start, end) = if round % 2 == 1 { (password, &sum[..]) } else { (&sum[..], password) };
        let salt_part = if round % 3 > 0 { salt.as_bytes() } else { &[] };
        let password_part = if round % 7 > 0 { password } else { &[] };
        Md5::digest([start, salt_part, password_part, end].concat())
    });
    let output_order: [usize; 16] = [12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11];
    let bits = u128::from_le_bytes(output_order.map(|position| sum[position]));
    (0..22).map(|digit| char::from(DIGITS[(bits >> (6 * digit)) as usize % 64])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sha_2_hashes_of_openssl_are_read() {
        for hash in [
            "$5$salt$hl4Rhf9.2lL4VtvgUVRm7q6IVVQfp1Cxn0Lijv.X708",
            "$6$salt$oQvOEkVYf/a5LtS77fYV1dKX1JBmvRfZJZbmPYDXI096tG4taVVh18fMNNs1QF7sGU4MZeaJ6J6PBcr6uUSRA0",
        ] {
            assert!(matches("door", hash) && !matches("Door", hash), "{hash}");
        }
    }
}
