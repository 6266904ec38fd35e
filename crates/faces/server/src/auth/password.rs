//! Hashes and checks passwords with Argon2id, and slows down guessing.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Mutex;
use std::time::Duration;

use argon2::{Argon2, PasswordHasher, PasswordVerifier};
use http::StatusCode;
use skep_model::admin::access::Account;
use skep_os::clock::monotonic;
use skep_os::locked;
use tokio::sync::Semaphore;

use crate::error::{ApiError, Result};

/// A client may fail this often at once, and then once in each [`PENALTY`]. A success counts a tenth.
const BURST: u32 = 10;
const PENALTY: Duration = Duration::from_secs(10);

/// A hash takes 19 MiB and a core, so there is one at a time.
async fn compute<T: Send + 'static>(work: impl FnOnce(Argon2<'_>) -> T + Send + 'static) -> T {
    static TURN: Semaphore = Semaphore::const_new(1);
    let turn = TURN.acquire().await;
    skep_os::blocking(move || {
        let result = work(Argon2::default());
        drop(turn);
        result
    })
    .await
}

pub(crate) async fn hash(password: String) -> Result<String> {
    skep_model::admin::access::check_password(&password).map_err(|error| ApiError::invalid(error.to_string()))?;
    let hash = compute(move |argon| argon.hash_password(password.as_bytes()).map(|hash| hash.to_string())).await;
    hash.map_err(|error| ApiError::internal(format!("cannot hash the password: {error}")))
}

/// Returns the account if this is its password. It takes as long if there is no account.
pub(crate) async fn verify(account: Option<Account>, password: String) -> Option<Account> {
    compute(move |argon| match account {
        Some(account) => argon.verify_password(password.as_bytes(), &*account.password_hash).ok().map(|()| account),
        None => std::hint::black_box(argon.hash_password(password.as_bytes())).ok().and(None),
    })
    .await
}

/// Runs an attempt to sign in, unless the client has failed too often. The limit is not by account, since anybody
/// could then lock an admin out.
pub(crate) async fn throttled<T>(client: IpAddr, attempt: impl Future<Output = Result<T>>) -> Result<T> {
    /// The time at which each client's failures are forgotten.
    static DEBTS: Mutex<BTreeMap<IpAddr, Duration>> = Mutex::new(BTreeMap::new());
    // An IPv6 client has a whole /64.
    let network = match client {
        IpAddr::V4(_) => client,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    };
    {
        let (mut debts, now) = (locked(&DEBTS), monotonic());
        debts.retain(|_, until| *until > now);
        let until = debts.entry(network).or_insert(now);
        if *until > now + PENALTY * (BURST - 1) {
            return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many attempts; wait ten seconds"));
        }
        *until += PENALTY;
    }
    let outcome = attempt.await;
    match &outcome {
        Ok(_) => {
            if let Some(until) = locked(&DEBTS).get_mut(&network) {
                *until = until.saturating_sub(PENALTY * 9 / 10);
            }
        }
        Err(error) => tracing::warn!(%client, reason = error.message, "sign-in failed"),
    }
    outcome
}
