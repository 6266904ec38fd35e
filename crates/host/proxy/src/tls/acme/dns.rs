//! ACME's DNS challenge: follows CNAMEs to the right name, sets the TXT record there, and waits until the zone's name
//! servers have it.

use std::time::Duration;

use skep_routes::resolver::{DnsChallenge, DnsProvider};
use tokio::time::{Instant, sleep};

use super::action::Action;
use super::lookup::Lookup;
use super::transport::{Http, STEP_TIMEOUT, send};
use super::{cloudflare, rfc2136};
use crate::Error;

/// Time in which a record usually spreads. It is waited for after a hook, and if the name servers cannot be polled.
const BLIND_DELAY: Duration = Duration::from_secs(60);
const POLL_PERIOD: Duration = Duration::from_secs(2);

pub(super) struct DnsRecord<'a> {
    challenge: &'a DnsChallenge,
    lookup: Lookup,
    /// The absolute name of the TXT record.
    name: String,
    value: String,
}

impl<'a> DnsRecord<'a> {
    pub(super) async fn locate(challenge: &'a DnsChallenge, lookup: Lookup, host: &str, value: String) -> Self {
        let host = host.trim_start_matches("*.");
        let plain = format!("_acme-challenge.{host}.");
        let target = lookup.follow_cnames(plain.clone()).await;
        // A wildcard answers for any name, and delegates nothing. A record of the plain name goes before it.
        let is_wildcard = target != plain && lookup.follow_cnames(format!("_no-challenge.{host}.")).await == target;
        let name = if is_wildcard { plain } else { target };
        Self { challenge, lookup, name, value }
    }

    pub(super) async fn apply(&self, action: Action) -> Result<(), Error> {
        let Self { name, value, .. } = self;
        match &self.challenge.provider {
            DnsProvider::Hook(hook) => call_hook(&hook.0, action, name, value).await,
            DnsProvider::Cloudflare(api) => cloudflare::apply(api, action, name, value).await,
            DnsProvider::Rfc2136(server) => rfc2136::apply(server, action, name, value).await,
        }
    }

    /// Waits until the ACME server can find the record. Returns false if that is still in doubt. The order goes on even
    /// so, because this host may see other name servers than the world does.
    pub(super) async fn spread(&self) -> bool {
        let is_hook = matches!(self.challenge.provider, DnsProvider::Hook(_));
        let delay = self.challenge.delay.or(is_hook.then_some(BLIND_DELAY));
        sleep(delay.unwrap_or_default()).await;
        let Some(timeout) = self.challenge.propagation_timeout else { return true };
        let deadline = Instant::now() + timeout;
        let servers = self.lookup.authoritative_servers(&self.name).await;
        loop {
            match Lookup::have_text(&servers, &self.name, &self.value).await {
                Some(true) => return true,
                Some(false) if Instant::now() < deadline => sleep(POLL_PERIOD.min(timeout / 10)).await,
                Some(false) => return false,
                None => {
                    sleep(if delay.is_none() { BLIND_DELAY } else { Duration::ZERO }).await;
                    return false;
                }
            }
        }
    }
}

/// Calls the user's hook. A URL is called as by Traefik's DNS provider `httpreq`, and a program as by its provider
/// `exec`. Errors do not name the URL, which may hold a token.
async fn call_hook(hook: &str, action: Action, name: &str, value: &str) -> Result<(), Error> {
    /// Hooks run one at a time, because many edit a zone without a lock.
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _turn = TURN.lock().await;
    let action = if action == Action::Present { "present" } else { "cleanup" };
    if hook.contains("://") {
        let request = Http::new("")?.client.post(format!("{}/{action}", hook.trim_end_matches('/')));
        return match send(request.json(&serde_json::json!({ "fqdn": name, "value": value }))).await {
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(response) => Err(Error::HookRefused(response.status())),
            Err(Error::Http(error)) => Err(Error::HookNotReached(error.without_url())),
            Err(other) => Err(other),
        };
    }
    let run = tokio::process::Command::new(hook).args([action, name, value]).kill_on_drop(true).output();
    match tokio::time::timeout(STEP_TIMEOUT, run).await.unwrap_or_else(|late| Err(late.into())) {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => {
            let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            Err(Error::HookFailed { hook: hook.to_owned(), status: output.status, stderr })
        }
        Err(error) => Err(Error::HookNotRun { hook: hook.to_owned(), error }),
    }
}
