//! Checks two things outside nftables that can stop the kernel from forwarding packets: the sysctl
//! `net.ipv4.ip_forward`, and legacy iptables.

use std::path::Path;

use skep_model::networking::doctor::Finding;

const SETTINGS: &str = "/proc/sys/net/ipv4";
const LEGACY_TABLES: &str = "/proc/thread-self/net/ip_tables_names";

/// Must be called in the host's network namespace.
pub(super) fn check(links: &[String]) -> Vec<Finding> {
    let read = |path: &str| std::fs::read_to_string(Path::new(SETTINGS).join(path)).unwrap_or_default();
    let number = |path: &str| read(path).trim().parse::<u8>().ok();
    judge(number("ip_forward"), legacy_drops(), links)
}

/// Examines legacy iptables alone. Must be called in the host's network namespace.
pub(super) fn check_legacy(links: &[String]) -> Vec<Finding> {
    judge(None, legacy_drops(), links)
}

fn legacy_drops() -> bool {
    let tables = std::fs::read_to_string(LEGACY_TABLES);
    tables.is_ok_and(|tables| tables.lines().any(|table| table == "filter"))
        && crate::sys::legacy_forward_drops().unwrap_or(false)
}

fn judge(forwards: Option<u8>, legacy_drops: bool, links: &[String]) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut report = |says: &str, advice: String| found.push(Finding { wrong: true, says: says.to_owned(), advice });
    if forwards == Some(0) {
        report(
            "the kernel forwards no packets (net.ipv4.ip_forward is 0), so containers have no network",
            "Set net.ipv4.ip_forward = 1 in the file below /etc/sysctl.d that sets it to 0.".to_owned(),
        );
    }
    if legacy_drops {
        let rules = links.iter().flat_map(|link| ["-i", "-o"].map(|side| (side, link)));
        let rules = rules.map(|(side, link)| format!("iptables-legacy -I FORWARD {side} {link} -j ACCEPT"));
        report(
            "iptables-legacy drops forwarded packets that none of its rules accepts, and skep writes no rules there",
            format!(
                "Switch to iptables-nft (`update-alternatives --config iptables`, then reboot), or run `{}`.",
                rules.collect::<Vec<_>>().join("; ")
            ),
        );
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_that_block_containers_are_reported() {
        let links = ["docker0".to_owned()];
        assert_eq!(judge(Some(1), false, &links), []);
        assert_eq!(judge(None, false, &links), []);
        let told = judge(Some(0), true, &links);
        assert_eq!(told.len(), 2);
        assert!(
            told[1]
                .advice
                .contains("`iptables-legacy -I FORWARD -i docker0 -j ACCEPT; iptables-legacy -I FORWARD -o docker0")
        );
    }
}
