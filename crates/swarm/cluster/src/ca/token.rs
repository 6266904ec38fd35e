//! Join tokens: `SWMTKN-1-<root digest>-<secret>`, both in base 36, as in swarmkit.

use sha2::{Digest, Sha256};
use skep_model::NodeId;
use skep_model::id::base36_25;
use skep_model::nodes::cluster::JoinTokens;
use skep_model::nodes::node::Role;

use crate::error::{NodeError, Result};

const PREFIX: &str = "SWMTKN";
const DIGEST_DIGITS: usize = 50;
const SECRET_DIGITS: usize = 25;

/// A parsed token. It has no `Debug`, which would show the secret.
pub struct JoinToken {
    /// `sha256:<hex>` of the root certificate that the swarm must present.
    pub root_digest: String,
}

impl JoinToken {
    /// Checks only the form. A manager checks the secret.
    pub fn parse(text: &str) -> Result<Self> {
        let parts: Vec<&str> = text.split('-').collect();
        let [prefix, version, digest, secret] = parts[..] else { return Err(NodeError::InvalidToken) };
        let digits = |s: &str, n| s.len() == n && s.bytes().all(|b| b.is_ascii_digit() || b.is_ascii_lowercase());
        if prefix != PREFIX || version != "1" || !digits(digest, DIGEST_DIGITS) || !digits(secret, SECRET_DIGITS) {
            return Err(NodeError::InvalidToken);
        }
        let bytes = from_base36(digest).ok_or(NodeError::InvalidToken)?;
        Ok(Self { root_digest: format!("sha256:{}", super::certificate::hex_of(&bytes)) })
    }

    /// Returns the role that a token grants. Compares it with the swarm's two tokens in constant time.
    pub fn role_granted(text: &str, tokens: &JoinTokens) -> Option<Role> {
        let same = |a: &str| aws_lc_rs::constant_time::verify_slices_are_equal(a.as_bytes(), text.as_bytes()).is_ok();
        // Always compare both.
        match (same(&tokens.manager), same(&tokens.worker)) {
            (true, _) => Some(Role::Manager),
            (false, true) => Some(Role::Worker),
            (false, false) => None,
        }
    }
}

/// Returns the digest that the swarm stores instead of a token's secret.
pub fn secret_digest(token: &str) -> String {
    let secret = token.rsplit('-').next().unwrap_or_default();
    super::certificate::hex_of(&Sha256::digest(secret.as_bytes()))
}

/// Returns the id for a joining host. It follows from the host's request, so that a repeated request finds its node.
pub fn id_of_joiner(token: &str, request_pem: &str) -> NodeId {
    let digest = Sha256::new().chain_update(token).chain_update(request_pem).finalize();
    NodeId::from_bits(digest.iter().take(size_of::<u128>()).fold(0, |bits, byte| bits << 8 | u128::from(*byte)))
}

pub fn new_token(root_digest: &str) -> Result<String> {
    let hex = root_digest.strip_prefix("sha256:").unwrap_or(root_digest);
    let mut bytes = [0u8; 32];
    if hex.len() != 64 {
        return Err(NodeError::Certificate("root digest is not sha256".into()));
    }
    for (slot, pair) in bytes.iter_mut().zip(hex.as_bytes().chunks(2)) {
        *slot = std::str::from_utf8(pair)
            .ok()
            .and_then(|p| u8::from_str_radix(p, 16).ok())
            .ok_or_else(|| NodeError::Certificate("root digest is not hex".into()))?;
    }
    Ok(format!("{PREFIX}-1-{}-{}", to_base36(&bytes), base36_25(rand::random())))
}

/// Returns new tokens for both roles.
pub fn new_tokens(root_digest: &str) -> Result<JoinTokens> {
    Ok(JoinTokens { worker: new_token(root_digest)?, manager: new_token(root_digest)? })
}

/// Encodes 256 bits as 50 digits, most significant first.
fn to_base36(bytes: &[u8; 32]) -> String {
    let mut number = *bytes;
    let mut digits = [b'0'; DIGEST_DIGITS];
    for slot in digits.iter_mut().rev() {
        let mut remainder = 0u32;
        for byte in &mut number {
            let value = (remainder << 8) | u32::from(*byte);
            *byte = (value / 36) as u8;
            remainder = value % 36;
        }
        *slot = b"0123456789abcdefghijklmnopqrstuvwxyz"[remainder as usize];
    }
    String::from_utf8_lossy(&digits).into_owned()
}

fn from_base36(text: &str) -> Option<[u8; 32]> {
    let mut number = [0u8; 32];
    for digit in text.chars() {
        let mut carry = digit.to_digit(36)?;
        for byte in number.iter_mut().rev() {
            let value = u32::from(*byte) * 36 + carry;
            *byte = (value & 0xff) as u8;
            carry = value >> 8;
        }
        if carry != 0 {
            return None; // larger than 256 bits
        }
    }
    Some(number)
}
