//! The keys that encrypt backups. Each backup target, such as an S3 bucket, has one *recovery key*, from which the
//! passwords of its restic repositories are derived.
//!
//! The module also has a string type that keeps credentials out of logs.

use std::fmt;
use std::str::FromStr;

use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::error::Invalid;

/// A password or key. `Debug` hides it; serde writes it as it is.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Credential(String);

impl Credential {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("<hidden>")
    }
}

const PREFIX: &str = "SKEP1";
const KEY_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 3;
const DIGITS: usize = (KEY_BYTES + CHECKSUM_BYTES) * 8 / 5;
const DIGITS_PER_GROUP: usize = 7;
/// Crockford's base 32, which has no I, L, O or U.
const ALPHABET: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/// The key of all repositories of a target. It is written as `SKEP1` and eight groups of seven characters.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RecoveryKey(#[serde(with = "serde_bytes")] Vec<u8>);

impl RecoveryKey {
    pub fn new(random: [u8; KEY_BYTES]) -> Self {
        Self(random.to_vec())
    }

    /// Returns the password that restic opens a volume's repository with. It gives away no other volume's password.
    pub fn restic_password(&self, repository: &str) -> Credential {
        let mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("HMAC takes a key of any length");
        Credential(hex::encode(mac.chain_update(format!("skep backup password:{repository}")).finalize().into_bytes()))
    }

    /// Returns a text that tells keys apart, and that everybody may know.
    pub fn fingerprint(&self) -> String {
        format!("{:.16}", self.restic_password("fingerprint/").expose())
    }

    /// Returns the printable form, which [`FromStr`] reads.
    pub fn printable(&self) -> Credential {
        let bytes = [&self.0[..], &Sha256::digest(&self.0)[..CHECKSUM_BYTES]].concat();
        let mut text = PREFIX.to_owned();
        for (position, digit) in regroup(&bytes, 8, 5).into_iter().enumerate() {
            if position % DIGITS_PER_GROUP == 0 {
                text.push('-');
            }
            text.push(char::from(ALPHABET[usize::from(digit)]));
        }
        Credential(text)
    }
}

impl FromStr for RecoveryKey {
    type Err = Invalid;

    /// Ignores case, hyphens and white space, and reads O as 0, and I and L as 1.
    fn from_str(text: &str) -> Result<Self, Invalid> {
        let invalid = |fault: &str| Invalid(format!("invalid recovery key: {fault}: compare it with your copy"));
        let plain: String = text
            .chars()
            .filter(|character| *character != '-' && !character.is_whitespace())
            .map(|character| match character.to_ascii_uppercase() {
                'O' => '0',
                'I' | 'L' => '1',
                other => other,
            })
            .collect();
        let body = plain.strip_prefix(PREFIX).ok_or_else(|| invalid(&format!("it does not begin with {PREFIX}")))?;
        let digits: Option<Vec<u8>> =
            body.bytes().map(|letter| (0..32).find(|digit| ALPHABET[usize::from(*digit)] == letter)).collect();
        let digits = digits.ok_or_else(|| invalid("it has a character that no key has"))?;
        if digits.len() != DIGITS {
            return Err(invalid(&format!("it has {} characters after {PREFIX}, not {DIGITS}", digits.len())));
        }
        match regroup(&digits, 5, 8).split_first_chunk::<KEY_BYTES>() {
            Some((key, checksum)) if Sha256::digest(key).starts_with(checksum) => Ok(Self::new(*key)),
            _ => Err(invalid("its checksum is wrong, so a character is mistyped")),
        }
    }
}

impl fmt::Debug for RecoveryKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("RecoveryKey(<hidden>)")
    }
}

/// Beginning of the name of a [`later_folder`].
pub const LATER_PREFIX: &str = "later-";

/// Returns the folder of the repository that this password begins, if the volume has repositories of earlier keys.
pub fn later_folder(name: &str, password: &Credential) -> String {
    let hash = hex::encode(Sha256::digest(format!("skep backup folder:{}", password.expose())));
    format!("{name}/{LATER_PREFIX}{hash:.12}")
}

/// Cuts a sequence of numbers of `from` bits into numbers of `to` bits, the highest bit first.
fn regroup(numbers: &[u8], from: u8, to: usize) -> Vec<u8> {
    let bits: Vec<u8> = numbers.iter().flat_map(|number| (0..from).rev().map(move |bit| (number >> bit) & 1)).collect();
    bits.chunks(to).map(|group| group.iter().fold(0, |number, bit| (number << 1) | bit)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key of the bytes 0 to 31. It and the password below were computed with Python's hashlib and hmac.
    const KNOWN: &str = "SKEP1-000G40R-40M30E2-09185GR-38E1W81-24GK2GA-HC5RR34-D1P70X3-RFP63ED";

    #[test]
    fn a_key_gives_the_same_passwords_in_every_release() {
        let key = RecoveryKey::new(std::array::from_fn(|index| index as u8));
        assert_eq!(key.printable().expose(), KNOWN);
        assert_eq!(
            key.restic_password("db").expose(),
            "7a150e8ee61aed344bd616b599375d14f181cb8fac7c0f3316da1c82d439a4cd"
        );
        assert_ne!(key.restic_password("db"), key.restic_password("db2"));
        assert_eq!(later_folder("db", &key.restic_password("db")), "db/later-b7a90909cb04");
    }

    #[test]
    fn a_key_is_read_as_people_copy_it() {
        let copied = KNOWN.to_lowercase().replace('-', " ").replace('0', "O").replace('1', "l") + "\n";
        assert_eq!(copied.parse::<RecoveryKey>().unwrap().printable().expose(), KNOWN);
        let other = RecoveryKey::new([0xa7; KEY_BYTES]);
        assert_eq!(other.printable().expose().parse(), Ok(other));
    }

    #[test]
    fn every_mistyped_or_missing_character_is_noticed() {
        for (position, right) in KNOWN.char_indices().filter(|(_, character)| *character != '-') {
            let (before, after) = (&KNOWN[..position], &KNOWN[position + 1..]);
            assert!(format!("{before}{after}").parse::<RecoveryKey>().is_err());
            for wrong in ALPHABET.map(char::from).into_iter().filter(|wrong| *wrong != right) {
                assert!(format!("{before}{wrong}{after}").parse::<RecoveryKey>().is_err());
            }
        }
    }
}
