//! Decides who issues the TLS certificate for a host name, and when the certificate is due for renewal.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::containers::secret::Secret;
use skep_model::routing::certificate::{EAST_WEST_ISSUER, LOCAL_ISSUER};
use skep_model::routing::proxy::HOSTS_LABEL;

use crate::config::Config;
use crate::rule::covers;
use crate::settings::{Challenge, DEFAULT, Resolver};

/// Top-level domains for which no public authority issues certificates.
const PRIVATE_DOMAINS: [&str; 8] = ["localhost", "local", "test", "example", "invalid", "internal", "lan", "arpa"];
const SHORT_LIFETIME: Duration = Duration::from_hours(10 * 24);
/// The swarm renews its own certificates this long before their end. A share of the lifetime would be too early for the
/// long ones that [`dates`] gives after a wrong clock.
const OWN_RESERVE: Duration = Duration::from_hours(10 * 24);
const OWN_LIFETIME: Duration = Duration::from_hours(30 * 24);
/// The swarm's own certificates begin this long before they were made, because clients' clocks may be behind.
const BACKDATE: Duration = Duration::from_hours(1);
/// Apple's clients refuse a longer certificate, also from a private authority.
const LONGEST_LIFETIME: Duration = Duration::from_hours(825 * 24);

#[derive(Clone, Debug, PartialEq)]
pub enum Issuer {
    /// The swarm's authority for private names.
    Local,
    /// The swarm's authority for the identities of services.
    EastWest,
    Acme(Resolver),
}

impl Issuer {
    pub fn name(&self) -> &str {
        match self {
            Self::Local => LOCAL_ISSUER,
            Self::EastWest => EAST_WEST_ISSUER,
            Self::Acme(resolver) => &resolver.directory,
        }
    }
}

/// Order of the certificates for one name. The greatest is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// True for a user's own certificate that is valid for more than a day.
    pub is_preferred: bool,
    pub not_after: Timestamp,
}

impl Rank {
    pub fn new(is_brought: bool, not_after: Timestamp, now: Timestamp) -> Self {
        Self { is_preferred: is_brought && not_after > now.plus(Duration::from_hours(24)), not_after }
    }
}

/// The names and dates of a certificate that the swarm has.
#[derive(Clone, Debug)]
pub struct Validity {
    pub names: Vec<String>,
    /// See [`Issuer::name`]; `None` for a user's own.
    pub issuer: Option<String>,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

impl Validity {
    pub fn has_begun(&self, now: Timestamp) -> bool {
        !self.not_before.is_ahead_of(now)
    }

    pub fn is_valid(&self, now: Timestamp) -> bool {
        self.has_begun(now) && now <= self.not_after
    }
}

/// Returns the start and the end of a certificate from one of the swarm's own authorities.
///
/// If the one that it replaces is not valid now, the clock is wrong now or was wrong then. The new one bridges both
/// times, so that visitors accept it in either case.
pub fn dates(now: Timestamp, replaced: Option<&Validity>) -> (Timestamp, Timestamp) {
    let (start, end) = (now.minus(BACKDATE), now.plus(OWN_LIFETIME));
    let bridge =
        replaced.filter(|old| !old.is_valid(now)).map(|old| (start.min(old.not_before), end.max(old.not_after)));
    bridge.filter(|(start, end)| end.since(*start) <= LONGEST_LIFETIME).unwrap_or((start, end))
}

/// Narrows a certificate's names to the hosts that its secret may serve. Whoever can write the Secret of one route must
/// not replace the certificates of others.
pub fn served_names(secret: &Secret, names: Vec<String>) -> Vec<String> {
    let Some(hosts) = secret.labels.get(HOSTS_LABEL) else { return names };
    let allowed = names.iter().filter(|name| hosts.split(',').any(|host| host == "*" || covers(host, name)));
    let covered = hosts.split(',').filter(|host| names.iter().any(|name| covers(name, host)));
    let served: BTreeSet<&str> = allowed.map(String::as_str).chain(covered).collect();
    served.into_iter().map(str::to_owned).collect()
}

/// The names that need a certificate of their own: those for which their issuer makes no wildcard.
pub fn wanted(config: &Config) -> BTreeMap<String, Issuer> {
    let issuer_of = |name: &str| issuer(config, name, config.certificates.get(name)?);
    let is_covered = |name: &str, issuer: &Issuer| {
        let parent = name.split_once('.').filter(|(first, _)| *first != "*");
        !matches!(
            issuer,
            Issuer::Acme(Resolver { challenge: Challenge::Http | Challenge::TlsAlpn | Challenge::Either, .. })
        ) && parent.and_then(|(_, parent)| issuer_of(&format!("*.{parent}"))).as_ref() == Some(issuer)
    };
    let all = config.certificates.keys().filter_map(|name| Some((name.clone(), issuer_of(name)?)));
    all.filter(|(name, issuer)| !is_covered(name, issuer)).collect()
}

fn issuer(config: &Config, name: &str, resolver: &str) -> Option<Issuer> {
    let (settings, public) = (&config.settings, Resolver::default());
    let chosen = match settings.resolvers.get(resolver) {
        Some(chosen) => chosen.as_ref()?,
        None if resolver == Issuer::Local.name() => return Some(Issuer::Local),
        None => settings.resolvers.get(DEFAULT).map_or(Some(&public), Option::as_ref)?,
    };
    let is_local = is_private(name) && chosen.directory == public.directory;
    Some(if is_local { Issuer::Local } else { Issuer::Acme(chosen.clone()) })
}

/// Whether the public DNS cannot have this name.
pub fn is_private(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok() || name.rsplit_once('.').is_none_or(|(_, top)| PRIVATE_DOMAINS.contains(&top))
}

/// Returns when a name needs its next certificate: after two thirds of the lifetime of its issuer's last one (half, if
/// that is under ten days), or a day before a user's own expires. The swarm's own last until ten days before their end.
pub fn due_at<'a>(name: &str, issuer: &Issuer, held: impl IntoIterator<Item = &'a Validity>) -> Timestamp {
    const DAY: Timestamp = Timestamp::from_secs(86_400);
    let covering = held.into_iter().filter(|held| held.names.iter().any(|own| covers(own, name)));
    let times = covering.filter_map(|held| match &held.issuer {
        None => Some(Timestamp(held.not_after.0 - DAY.0)),
        Some(own) => {
            let lifetime = held.not_after.since(held.not_before);
            let age = if lifetime < SHORT_LIFETIME { lifetime / 2 } else { lifetime * 2 / 3 };
            let earliest = match issuer {
                Issuer::Local | Issuer::EastWest => held.not_after.minus(OWN_RESERVE),
                Issuer::Acme(_) => Timestamp::ZERO,
            };
            (own == issuer.name()).then(|| held.not_before.plus(age).max(earliest))
        }
    });
    times.max().unwrap_or_default()
}

/// Pause after so many failed orders in a row. Let's Encrypt allows five failures per name and hour, and pauses a
/// name that keeps failing more often than once a day.
pub fn retry_delay(failures: u32) -> Duration {
    Duration::from_secs(15 * 4_u64.pow(failures.clamp(1, 7))).min(Duration::from_hours(24))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_secs(1_800_000_000);
    const DAY: Duration = Duration::from_hours(24);

    fn issued(now: Timestamp, replaced: Option<&Validity>) -> Validity {
        let (not_before, not_after) = dates(now, replaced);
        Validity { names: vec!["a.test".into()], issuer: Some(LOCAL_ISSUER.into()), not_before, not_after }
    }

    #[test]
    fn a_renewal_under_a_wrong_clock_stays_valid_for_visitors() {
        let good = issued(NOW, None);
        for shown in [NOW.plus(DAY * 182), NOW.minus(DAY * 182)] {
            let next = issued(shown, Some(&good));
            assert!(next.is_valid(NOW) && next.is_valid(shown), "{next:?}");
            assert!(due_at("a.test", &Issuer::Local, [&next]) > shown.max(NOW));
        }
    }

    #[test]
    fn a_timely_renewal_and_one_after_years_have_the_usual_lifetime() {
        for now in [NOW.plus(DAY * 20), NOW.plus(DAY * 900)] {
            assert_eq!(dates(now, Some(&issued(NOW, None))), dates(now, None));
        }
    }
}
