//! Short syntax of ports: `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`, where both ports may be ranges.

use std::net::IpAddr;
use std::ops::RangeInclusive;

pub(crate) struct Ports<'a> {
    pub(crate) address: &'a str,
    published: Option<RangeInclusive<u16>>,
    pub(crate) targets: RangeInclusive<u16>,
    pub(crate) protocol: String,
}

impl Ports<'_> {
    /// Returns the published port of one of the targets. A single target may have a range to choose from.
    pub(crate) fn published(&self, target: u16) -> Option<String> {
        let range = self.published.as_ref()?;
        Some(if range.len() == self.targets.len() {
            (range.start() + (target - self.targets.start())).to_string()
        } else {
            format!("{}-{}", range.start(), range.end())
        })
    }
}

pub(crate) fn parse(text: &str) -> Result<Ports<'_>, &'static str> {
    let mut parts = text.rsplitn(3, ':');
    let target = parts.next().unwrap_or_default();
    let published = parts.next().unwrap_or_default();
    let address = parts.next().unwrap_or_default();

    let address = address.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(address);
    if !address.is_empty() && address.parse::<IpAddr>().is_err() {
        return Err("it does not begin with an IP address; write [ADDRESS:]PUBLISHED:TARGET");
    }
    let (target, protocol) = target.split_once('/').unwrap_or((target, ""));
    let protocol = if protocol.is_empty() { "tcp".to_owned() } else { protocol.to_ascii_lowercase() };
    if !["tcp", "udp", "sctp"].contains(&protocol.as_str()) {
        return Err("the protocol must be tcp, udp or sctp");
    }
    let targets = range(target).filter(|targets| *targets.start() > 0);
    let targets = targets.ok_or("the container's port must be a number from 1 to 65535, or a range")?;
    let published = match published {
        "" => None,
        _ => Some(range(published).ok_or("the published port must be a number up to 65535, or a range")?),
    };
    if targets.len() > 1 && published.as_ref().is_some_and(|published| published.len() != targets.len()) {
        return Err("the two ranges must have the same length");
    }
    Ok(Ports { address, published, targets, protocol })
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
}
