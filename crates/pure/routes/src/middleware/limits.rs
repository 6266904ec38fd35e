//! The rate-limiting middlewares, and how they group requests: by client address or by a header's value. Each host
//! counts separately.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use http::{HeaderMap, HeaderName};
use ipnet::IpNet;

use crate::options::Options;
use crate::{Result, header};

/// Limit of sources that one rate limit remembers.
const MAX_SOURCES: usize = 65_536;

/// Traefik's `ipStrategy`: takes the client's address from the connection, or from `X-Forwarded-For`.
#[derive(Default)]
pub struct ClientAddress {
    /// Position of the client in the header, where 1 is the last address; 0 if the position is not fixed.
    depth: usize,
    /// Proxies to skip in the header.
    excluded: Vec<IpNet>,
    /// Prefix length by which IPv6 clients are grouped.
    ipv6_prefix: Option<u8>,
}

impl ClientAddress {
    pub(super) fn read(options: &mut Options) -> Result<Self> {
        options.flag("")?;
        Ok(Self {
            depth: options.get("depth")?.unwrap_or(0),
            excluded: options.networks("excludedips")?,
            ipv6_prefix: options.get("ipv6subnet")?,
        })
    }

    pub fn of(&self, headers: &HeaderMap, peer: IpAddr) -> Option<IpAddr> {
        let forwarded = || {
            let items = header::items(headers, header::FORWARDED_FOR);
            let addresses: Vec<Option<IpAddr>> = items.map(|item| item.parse().ok()).collect();
            addresses.into_iter().rev()
        };
        let is_excluded = |address: IpAddr| self.excluded.iter().any(|network| network.contains(&address));
        let address = match self.depth {
            0 if self.excluded.is_empty() => peer,
            0 => forwarded().find(|address| !address.is_some_and(is_excluded))??,
            depth => forwarded().nth(depth - 1)??,
        };
        let group = self.ipv6_prefix.filter(|_| address.is_ipv6()).and_then(|prefix| IpNet::new(address, prefix).ok());
        Some(group.map_or(address, |group| group.network()))
    }
}

pub enum Source {
    Client(ClientAddress),
    Header(HeaderName),
}

impl Source {
    pub(super) fn read(options: &mut Options) -> Result<Option<Self>> {
        options.switched("sourcecriterion", |options| {
            let host = options.flag("requesthost")?.then_some(http::header::HOST);
            match options.get("requestheadername")?.or(host) {
                Some(name) => Ok(Self::Header(name)),
                None => options.section("ipstrategy").read(ClientAddress::read).map(Self::Client),
            }
        })
    }

    /// Returns the key under which a request is counted. It is a hash, so that long headers cost no memory.
    pub fn key(&self, headers: &HeaderMap, peer: IpAddr, hasher: &impl std::hash::BuildHasher) -> u64 {
        match self {
            Self::Client(address) => hasher.hash_one(address.of(headers, peer)),
            Self::Header(name) => hasher.hash_one(headers.get(name)),
        }
    }
}

pub struct Rate {
    /// Time in which a bucket gains one token; zero for no limit.
    interval: Duration,
    burst: u32,
}

/// For each source, the time at which its token bucket is full again.
#[derive(Default)]
pub struct Buckets(HashMap<u64, Duration>);

impl Rate {
    pub(super) fn read(options: &mut Options) -> Result<Self> {
        let period = options.duration("period")?.unwrap_or(Duration::from_secs(1));
        let interval = period.checked_div(options.get("average")?.unwrap_or(0)).unwrap_or_default();
        Ok(Self { interval, burst: options.get("burst")?.unwrap_or(1).max(1) })
    }

    /// Takes a token for a request, and returns how long the request must wait for it. If the wait would be too long,
    /// no token is taken and the wait is returned as the error, for `Retry-After`.
    pub fn admit(&self, buckets: &mut Buckets, source: u64, now: Duration) -> std::result::Result<Duration, Duration> {
        if buckets.0.len() >= MAX_SOURCES {
            let mut room = 0..MAX_SOURCES / 2;
            buckets.0.retain(|_, full_at| *full_at > now && room.next().is_some());
        }
        let full_at = buckets.0.entry(source).or_default();
        let next = now.max(*full_at).saturating_add(self.interval);
        let delay = (next - now).saturating_sub(self.interval.saturating_mul(self.burst));
        if delay > self.interval.min(Duration::from_secs(1)) / 2 {
            return Err(delay);
        }
        *full_at = next;
        Ok(delay)
    }
}
