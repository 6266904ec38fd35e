//! Resolves host names as the host does, without loading the host's NSS modules into this process.
//!
//! skep is linked with a static C library. An NSS module from `/etc/nsswitch.conf` would load the host's C library too,
//! and a process with two C libraries crashes. So the code that loads NSS modules is removed at link time
//! (`cli/src/sys.rs`), and skep runs the host's program `getent` to query the modules. If the host has no such modules,
//! or `getent` finds nothing, skep uses `/etc/hosts` and DNS.

use std::net::IpAddr;
use std::process::{Command, Stdio};

/// The sources that the static C library has built in, as `nsswitch.conf` names them.
pub(crate) const BUILT_IN: &std::ffi::CStr = c"files dns";

/// Returns the addresses that the host's resolver has for a name, best first. Empty if the built-in sources decide.
pub(crate) fn ask_host(name: &str) -> Vec<String> {
    let is_name = !name.is_empty() && !name.starts_with('-') && !is_address(name);
    if !is_name || !has_other_sources(&std::fs::read_to_string("/etc/nsswitch.conf").unwrap_or_default()) {
        return Vec::new();
    }
    let answer = Command::new("getent").args(["ahosts", name]).stdin(Stdio::null()).stderr(Stdio::null()).output();
    answer.map(|answer| addresses(&String::from_utf8_lossy(&answer.stdout))).unwrap_or_default()
}

/// An IPv6 address may have a zone, as in `fe80::1%2`.
fn is_address(text: &str) -> bool {
    text.split('%').next().is_some_and(|address| address.parse::<IpAddr>().is_ok())
}

fn has_other_sources(nsswitch: &str) -> bool {
    let built_in = BUILT_IN.to_str().unwrap_or_default();
    let settings = nsswitch.lines().filter_map(|line| line.split('#').next()?.split_once(':'));
    let mut sources = settings.filter(|(database, _)| database.trim() == "hosts").map(|(_, sources)| sources);
    sources.any(|sources| sources.split_whitespace().ne(built_in.split(' ')))
}

/// `getent` prints each address once for every type of socket.
fn addresses(output: &str) -> Vec<String> {
    let mut found = Vec::from_iter(output.lines().filter_map(|line| line.split_whitespace().next()));
    found.dedup();
    found.into_iter().filter(|word| is_address(word)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_is_asked_unless_it_has_just_the_built_in_sources() {
        for same in ["", "passwd: files systemd\nhosts:   files dns\n", "# hosts: mdns\nhosts: files dns # mdns"] {
            assert!(!has_other_sources(same), "{same}");
        }
        for sources in ["files myhostname resolve [!UNAVAIL=return] dns", "files dns myhostname", "dns files"] {
            assert!(has_other_sources(&format!("hosts: {sources}\n")), "{sources}");
        }
    }

    #[test]
    fn each_address_is_taken_once_and_in_the_hosts_order() {
        let output = "fe80::1%2  STREAM a.local\nfe80::1%2  DGRAM\n192.0.2.1  STREAM\n192.0.2.1  RAW\nerror\n";
        assert_eq!(addresses(output), ["fe80::1%2", "192.0.2.1"]);
    }
}
