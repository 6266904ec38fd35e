//! Two-factor authentication of accounts: enrols an authenticator app, checks its one-time codes (TOTP), and makes and
//! checks recovery codes.

use std::collections::BTreeMap;
use std::time::Duration;

use qrcodegen::{QrCode, QrCodeEcc};
use skep_api::session::Enrolment;
use skep_model::Timestamp;
use skep_model::admin::access::SecondFactor;
use totp_rs::{Builder, Secret};

use super::token;
use crate::error::{ApiError, Result};

const KEY_BYTES: usize = 20;
const RECOVERY_CODES: usize = 10;
/// An account may have this many wrong codes at once, and then one in each [`PENALTY`]. Only somebody with its password
/// gets that far, so no stranger can lock it.
const BURST: u32 = 5;
const PENALTY: Duration = Duration::from_mins(5);

/// `label` is the entry's name in the user's app.
pub(crate) fn enrolment(label: &str) -> Result<Enrolment> {
    let key = Secret::new_stack(rand::random()).to_base32();
    let label = percent_encoding::utf8_percent_encode(label, percent_encoding::NON_ALPHANUMERIC);
    let picture =
        QrCode::encode_text(&format!("otpauth://totp/skep:{label}?secret={key}&issuer=skep"), QrCodeEcc::Medium)
            .map_err(|_| ApiError::invalid("the name is too long"))?;
    let row = |y| (0..picture.size()).map(|x| if picture.get_module(x, y) { '#' } else { ' ' }).collect();
    Ok(Enrolment { key, qr_code: (0..picture.size()).map(row).collect() })
}

/// Returns a new second factor with its recovery codes, if the code is one of this key.
pub(crate) fn enrol(key: &str, code: &str, now: Timestamp) -> Result<(SecondFactor, Vec<String>)> {
    let last_step = step_of(key, code, now)
        .ok_or_else(|| ApiError::forbidden("that is not the code of the new key: check the clock of your device"))?;
    let codes = Vec::from_iter((0..RECOVERY_CODES).map(|_| rand::random::<[[u8; 2]; 5]>().map(hex::encode).join("-")));
    let recovery_digests = codes.iter().map(|code| token::digest(&bare(code))).collect();
    Ok((SecondFactor { key: key.to_owned(), last_step, recovery_digests }, codes))
}

/// People type codes with spaces, or without their hyphens.
fn bare(code: &str) -> String {
    code.to_lowercase().replace([' ', '-'], "")
}

/// Returns the period of a right code. The periods before and after the present one count, too.
fn step_of(key: &str, code: &str, now: Timestamp) -> Option<u64> {
    let secret = Secret::try_from_base32(key).ok().filter(|secret| secret.len() == KEY_BYTES)?;
    Builder::new()
        .with_secret(secret)
        .with_skew(1)
        .build()
        .ok()?
        .check(&bare(code), now.since(Timestamp::ZERO).as_secs())
}

/// This manager's memory of attempts, by the factor's key. It also holds while no leader can store a used code.
pub(crate) struct Attempts(BTreeMap<String, Attempted>);

#[derive(Default)]
struct Attempted {
    last_step: u64,
    forgiven_at: Timestamp,
}

impl Attempts {
    pub(crate) const NONE: Self = Self(BTreeMap::new());

    /// Returns the factor as it is once this code is used up.
    pub(crate) fn spend(&mut self, factor: &SecondFactor, code: &str, now: Timestamp) -> Result<SecondFactor> {
        let mut spent = factor.clone();
        // Nobody guesses one of these.
        if spent.recovery_digests.remove(&token::digest(&bare(code))) {
            return Ok(spent);
        }
        self.0.retain(|_, earlier| earlier.forgiven_at.plus(PENALTY) > now);
        let earlier = self.0.entry(factor.key.clone()).or_default();
        earlier.forgiven_at = earlier.forgiven_at.max(now);
        if earlier.forgiven_at.since(now) > PENALTY * (BURST - 1) {
            return Err(ApiError::new(
                http::StatusCode::TOO_MANY_REQUESTS,
                "too many wrong codes: wait five minutes, or use a recovery code",
            ));
        }
        match step_of(&factor.key, code, now) {
            Some(step) if step > factor.last_step.max(earlier.last_step) => {
                earlier.last_step = step;
                Ok(SecondFactor { last_step: step, ..spent })
            }
            Some(_) => Err(ApiError::forbidden("the code has been used: wait for the next one")),
            None => {
                earlier.forgiven_at = earlier.forgiven_at.plus(PENALTY);
                Err(ApiError::forbidden("wrong code"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_counts_once_and_guessing_is_slowed_down() {
        // The key and the codes are those of RFC 6238, appendix B.
        let (factor, recovery) = enrol("GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ", "287082", Timestamp::from_secs(59)).unwrap();
        let (mut attempts, now) = (Attempts::NONE, Timestamp::from_secs(1_111_111_109));
        let mut refusal = |code: &str| attempts.spend(&factor, code, now).err().map(|error| error.status.as_u16());
        assert_eq!([refusal("081 804"), refusal("081804")], [None, Some(403)]);
        assert_eq!(["287082"; 5].map(&mut refusal), [Some(403); 5]);
        assert_eq!([refusal("050471"), refusal(&recovery[0].to_uppercase())], [Some(429), None]);
    }
}
