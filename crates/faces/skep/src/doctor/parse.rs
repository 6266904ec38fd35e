//! Parsers for the kernel's and the distribution's text files that `skep doctor` reads. They do no I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;

use skep_os::socket::{TCP_LISTEN, UDP_UNCONNECTED, parse_table};

/// Splits a list of cgroup controllers as the kernel writes it.
pub(super) fn words(text: &str) -> BTreeSet<String> {
    text.split([' ', ',', '\n']).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// DNS servers that containers get: those of systemd-resolved if the host uses only its stub.
pub(super) fn name_servers(resolv_conf: &str, of_resolved: &str) -> Vec<String> {
    let servers = |text: &str| -> Vec<String> {
        let lines = text.lines().filter_map(|line| line.trim().strip_prefix("nameserver"));
        lines.filter_map(|rest| rest.split_whitespace().next()).map(str::to_owned).collect()
    };
    let own = servers(resolv_conf);
    let behind = servers(of_resolved);
    if !behind.is_empty() && own.iter().all(|server| server == "127.0.0.53") { behind } else { own }
}

pub(super) fn is_loopback(server: &str) -> bool {
    server.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Interface of the default route with the lowest metric, from /proc/net/route.
pub(super) fn default_link(routes: &str) -> Option<String> {
    let routes = routes.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_default = fields.get(1) == Some(&"00000000") && fields.get(7) == Some(&"00000000");
        is_default.then(|| (fields[6].parse::<u32>().unwrap_or(u32::MAX), fields[0].to_owned()))
    });
    routes.min().map(|(_, link)| link)
}

/// (port, inode) of the sockets that listen on one of `wanted`, from /proc/net/tcp or udp.
pub(super) fn listeners(table: &str, wanted: &[u16]) -> Vec<(u16, u64)> {
    parse_table(table)
        .filter(|row| matches!(row.state, TCP_LISTEN | UDP_UNCONNECTED) && wanted.contains(&row.local.port()))
        .filter_map(|row| Some((row.local.port(), row.inode?)))
        .collect()
}

/// Returns the file that sets `net.ipv4.ip_forward` last, if it sets it to 0.
pub(super) fn last_to_forbid_forwarding(files: &[(String, String)]) -> Option<String> {
    let settings = files.iter().flat_map(|(path, text)| text.lines().map(move |line| (path, line)));
    let mut settings = settings.filter_map(|(path, line)| {
        let (key, value) = line.trim().trim_start_matches('-').split_once('=')?;
        (key.trim().replace('/', ".") == "net.ipv4.ip_forward").then(|| (path, value.trim()))
    });
    settings.next_back().filter(|(_, value)| *value == "0").map(|(path, _)| path.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_servers_behind_the_stub_of_systemd_resolved_count() {
        let stub = "nameserver 127.0.0.53\noptions edns0\n";
        assert_eq!(name_servers(stub, "nameserver 10.0.0.2\n"), ["10.0.0.2"]);
        assert_eq!(name_servers(stub, ""), ["127.0.0.53"]);
        assert_eq!(name_servers("# none\nnameserver\t192.0.2.1 # first\n", "nameserver 10.0.0.2\n"), ["192.0.2.1"]);
    }

    #[test]
    fn the_uplink_is_the_default_route_with_the_lowest_metric() {
        let routes = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
                      wlan0 00000000 0100A8C0 0003 0 0 600 00000000 0 0 0\n\
                      eth0 00000000 FE4D4D0A 0003 0 0 100 00000000 0 0 0\n\
                      tun0 00000000 00000000 0001 0 0 0 00000080 0 0 0\n";
        assert_eq!(default_link(routes).as_deref(), Some("eth0"));
        assert_eq!(default_link(""), None);
    }

    #[test]
    fn only_listening_sockets_on_the_ports_asked_for_count() {
        let tcp = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
                   0: 00000000:0949 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1 0\n\
                   1: 0100007F:0949 0100007F:9C40 01 00000000:00000000 00:00000000 00000000     0        0 4712 1 0\n\
                   2: 00000000:0016 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4713 1 0\n";
        assert_eq!(listeners(tcp, &[2377, 7946]), [(2377, 4711)]);
    }

    #[test]
    fn the_last_file_decides_about_forwarding() {
        let file = |name: &str, text: &str| (name.to_owned(), text.to_owned());
        let off = file("/etc/sysctl.d/10-cis.conf", "# hardened\nnet.ipv4.ip_forward = 0\n");
        let on = file("/etc/sysctl.d/99-docker.conf", "net/ipv4/ip_forward=1\n");
        assert_eq!(last_to_forbid_forwarding(std::slice::from_ref(&off)).as_deref(), Some("/etc/sysctl.d/10-cis.conf"));
        assert_eq!(last_to_forbid_forwarding(&[off, on]), None);
    }
}
