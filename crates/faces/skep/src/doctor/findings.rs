//! Turns the facts that `skep doctor` has collected about a host into its report: which parts of skep will not work
//! there, and how to fix that. It does no I/O.

use std::time::Duration;

use serde::Serialize;
use skep_engine::apparmor::{DEFAULT_PROFILE, Support};
use skep_model::networking::doctor::Feature;
use skep_model::nodes::crash::Crash;
use skep_model::nodes::disk::{Mark, Space};

use super::configuration::Configuration;
use super::facts::{Facts, Port};

/// Oldest kernel that the engine supports. On older ones no container starts.
const OLDEST_KERNEL: (u32, u32) = (5, 14);
/// Minimum of free space, for images and logs. With less, an ordinary pull fails.
const MIN_FREE_INODES: u64 = 10_000;
/// A clock that shows an earlier year was never set, and certificates will not be valid yet.
const OLDEST_YEAR: i32 = 2026;
/// VXLAN overhead per frame, in bytes.
const VXLAN_OVERHEAD: u32 = 50;
const DAY: i64 = 86_400;
/// A process that has died of its own fault within this time is likely to do so again.
const FRESH_CRASH: Duration = Duration::from_hours(1);
/// Older crashes are only in the timeline.
const RECENT_CRASH: Duration = Duration::from_hours(7 * 24);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Ok,
    /// It works, but with restrictions, or not for long.
    Warning,
    Fails,
}

/// A line of the report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Finding {
    pub(super) check: &'static str,
    pub(super) state: State,
    pub(super) says: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) advice: String,
}

fn ok(check: &'static str, says: impl Into<String>) -> Finding {
    Finding { check, state: State::Ok, says: says.into(), advice: String::new() }
}

fn warning(check: &'static str, says: impl Into<String>, advice: impl Into<String>) -> Finding {
    Finding { check, state: State::Warning, says: says.into(), advice: advice.into() }
}

fn fails(check: &'static str, says: impl Into<String>, advice: impl Into<String>) -> Finding {
    Finding { check, state: State::Fails, says: says.into(), advice: advice.into() }
}

/// Returns the findings in the order in which a host is set up.
pub(super) fn examine(facts: &Facts) -> Vec<Finding> {
    let before = [configuration, kernel, network, overlay, cgroup, apparmor, disk, drbd, engine, forwarding];
    let after = [subnets, mtu, ports, clock, names, certificates, crashes];
    let before = before.iter().map(|check| check(facts)).chain(firewall(facts));
    before.chain(after.iter().map(|check| check(facts))).chain(address(facts)).collect()
}

fn configuration(facts: &Facts) -> Finding {
    const CHECK: &str = "configuration";
    let Configuration { file, error, ignored, exposed } = &facts.configuration;
    if let Some(error) = error {
        let advice = "correct it; `skep daemon --validate` shows whether it is right";
        return fails(CHECK, format!("no daemon starts with it: {error}"), advice);
    }
    let Some(file) = file else { return ok(CHECK, "no daemon.json: defaults") };
    if !exposed.is_empty() {
        return warning(
            CHECK,
            format!("whoever reaches {} is root on this host", exposed.join(", ")),
            "set tlsverify, tlscacert, tlscert and tlskey, or remove the address and use `docker -H ssh://…`",
        );
    }
    let file = file.display();
    ok(
        CHECK,
        if *ignored == 0 { file.to_string() } else { format!("{file}; without effect: {ignored} of its options") },
    )
}

/// One finding for each rule that drops packets of containers.
fn firewall(facts: &Facts) -> Vec<Finding> {
    const CHECK: &str = "firewall";
    match &facts.firewall {
        None => vec![warning(CHECK, "not examined: that needs root", "run `skep doctor` as root")],
        Some(rules) if rules.is_empty() => vec![ok(CHECK, "lets containers through")],
        Some(rules) => rules.iter().map(|rule| fails(CHECK, &rule.says, &rule.advice)).collect(),
    }
}

fn address(facts: &Facts) -> Option<Finding> {
    let says = format!(
        "this manager advertises {}, which the host does not have: unless a router forwards it, no host can join",
        facts.lost_address?
    );
    Some(warning("address", says, "if it is the only node, `skep setup` from your laptop gives it a new one"))
}

fn subnets(facts: &Facts) -> Finding {
    if facts.has_free_subnet {
        return ok("subnets", "the address pools have free ones");
    }
    let says = "this host already reaches every subnet of the address pools: no network can be made";
    fails("subnets", says, "name other ranges as default-address-pools in daemon.json")
}

fn kernel(facts: &Facts) -> Finding {
    let mut numbers = facts.kernel.split(['.', '-', '+']).map_while(|part| part.parse::<u32>().ok());
    let version = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    if version < OLDEST_KERNEL {
        let (major, minor) = OLDEST_KERNEL;
        let says = format!("Linux {}: skep needs {major}.{minor} or newer", facts.kernel);
        return fails(
            "kernel",
            says,
            "upgrade the distribution, or install its newer kernel (on Debian from backports)",
        );
    }
    ok("kernel", format!("Linux {}", facts.kernel))
}

fn network(facts: &Facts) -> Finding {
    let Some(lacks) = &facts.lacks else {
        return warning("kernel modules", "not checked: this needs root", "run `skep doctor` as root");
    };
    let named = |features: &[(Feature, &str)]| {
        let missing = features.iter().filter(|(feature, _)| lacks.contains(feature));
        missing.map(|(_, name)| *name).collect::<Vec<_>>().join(", ")
    };
    let needed = named(&[
        (Feature::Nftables, "nf_tables (published ports, every network)"),
        (Feature::Vxlan, "vxlan (overlay networks)"),
    ]);
    if !needed.is_empty() {
        let advice = "load the modules nf_tables, nft_chain_nat, nft_masq and vxlan; some kernels of virtual servers and \
                      images for small devices have them in a package of their own (linux-modules-extra, kernel-modules)";
        return fails("kernel modules", format!("missing: {needed}"), advice);
    }
    let wanted = named(&[(Feature::Tap, "tun (encrypted overlay networks)")]);
    if !wanted.is_empty() {
        return warning("kernel modules", format!("missing: {wanted}"), "load the module tun: modprobe tun");
    }
    ok("kernel modules", "nf_tables, vxlan, tun")
}

fn overlay(facts: &Facts) -> Finding {
    let place = facts.data_root.display();
    let on = format!("{} at {place}", facts.filesystem);
    match &facts.overlay {
        None => warning("overlayfs", format!("{on}; not tested: this needs root"), "run `skep doctor` as root"),
        Some(Ok(())) => ok("overlayfs", on),
        Some(Err(error)) => {
            let advice = match facts.filesystem.as_str() {
                "xfs" => {
                    "make a new file system with `mkfs.xfs -n ftype=1`, or put the data on another one with --data-root"
                }
                "overlay" => "skep runs in a container: mount a volume there",
                _ => "put the data on ext4, xfs or btrfs with --data-root, and see `dmesg` for the kernel's reason",
            };
            fails("overlayfs", format!("containers' file systems cannot be mounted on {on}: {error}"), advice)
        }
    }
}

fn cgroup(facts: &Facts) -> Finding {
    let needed = ["cpu", "memory", "pids"];
    let missing: Vec<&str> = needed.into_iter().filter(|name| !facts.controllers.contains(*name)).collect();
    let version = format!("cgroup v{}", facts.cgroup);
    if facts.controllers.is_empty() {
        let advice = "mount the control groups: mount -t cgroup2 none /sys/fs/cgroup";
        return fails("control groups", "none are mounted at /sys/fs/cgroup", advice);
    }
    if missing.is_empty() {
        return ok("control groups", version);
    }
    let advice = if missing.contains(&"memory") {
        "add cgroup_enable=memory to the kernel's command line (on a Raspberry Pi: /boot/firmware/cmdline.txt) and reboot"
    } else {
        "enable them in the kernel's configuration or on its command line"
    };
    fails("control groups", format!("{version} lacks {}: these limits cannot be set", missing.join(", ")), advice)
}

fn apparmor(facts: &Facts) -> Finding {
    const CHECK: &str = "AppArmor";
    match facts.apparmor {
        Support::Ready => ok(CHECK, format!("new containers get the profile {DEFAULT_PROFILE}")),
        Support::Absent if facts.lacks.is_none() => {
            warning(CHECK, "not checked: this needs root", "run `skep doctor` as root")
        }
        Support::Absent => ok(CHECK, "not available on this host, so containers have no profile"),
        Support::LacksParser => warning(
            CHECK,
            "containers have no profile, because apparmor_parser is missing",
            "install the package apparmor",
        ),
    }
}

fn disk(facts: &Facts) -> Finding {
    let gib = |bytes: u64| format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30));
    let says = format!("{} of {} free at {}", gib(facts.free_bytes), gib(facts.total_bytes), facts.data_root.display());
    let advice = "`docker system prune` removes unused data; --data-root moves the data to a larger disk";
    // Some file systems do not count inodes.
    if facts.total_inodes > 0 && facts.free_inodes < MIN_FREE_INODES {
        return fails("disk", format!("{} inodes left at {}", facts.free_inodes, facts.data_root.display()), advice);
    }
    match Space::new(facts.total_bytes, facts.free_bytes) {
        space if space.falls_below(Mark::NearlyFull, 0) => fails("disk", says, advice),
        space if space.falls_below(Mark::Pressure, 0) => warning("disk", says, advice),
        _ => ok("disk", says),
    }
}

/// Only a host that has a copy needs DRBD. It can lose the module with a new kernel.
fn drbd(facts: &Facts) -> Finding {
    const CHECK: &str = "DRBD";
    match &facts.lack_of_drbd {
        None => ok(CHECK, "installed, for replicated volumes"),
        Some(lack) if facts.has_block_copies => {
            fails(CHECK, "the copies of replicated volumes cannot be used", format!("this host {lack}"))
        }
        Some(lack) => ok(CHECK, format!("only replicated volumes need it. For them, this host {lack}")),
    }
}

fn engine(facts: &Facts) -> Finding {
    let skep = if facts.daemon { "skep runs" } else { "skep does not run" };
    match facts.dockerd {
        None => ok("other engines", format!("none; {skep}")),
        Some(pid) if facts.daemon => warning(
            "other engines",
            format!("dockerd runs beside skep (process {pid}); both use docker0"),
            "stop one of them: systemctl disable --now docker.socket docker.service",
        ),
        Some(pid) => fails(
            "other engines",
            format!("dockerd runs (process {pid}) and owns /run/docker.sock"),
            "systemctl disable --now docker.socket docker.service, then systemctl enable --now skep.socket skep.service",
        ),
    }
}

fn forwarding(facts: &Facts) -> Finding {
    if let Some(file) = &facts.forwarding_reset_by {
        let says = format!("{file} switches it off each time it is loaded: at boot, and by `sysctl --system`");
        return warning("IP forwarding", says, format!("set net.ipv4.ip_forward = 1 in {file}"));
    }
    match (facts.forwarding, facts.daemon) {
        (true, _) => ok("IP forwarding", "on"),
        (false, false) => ok("IP forwarding", "off; skep switches it on"),
        (false, true) => {
            fails("IP forwarding", "off: containers cannot reach other hosts", "sysctl -w net.ipv4.ip_forward=1")
        }
    }
}

fn mtu(facts: &Facts) -> Finding {
    let Some((link, mtu)) = &facts.uplink else {
        return warning("MTU", "this host has no default route", "add one if containers must reach other networks");
    };
    if facts.bridge_mtu > *mtu {
        return warning(
            "MTU",
            format!(
                "{link} carries packets of {mtu} bytes, and containers send up to {}: large packets may get lost",
                facts.bridge_mtu
            ),
            format!("put {{\"mtu\": {mtu}}} into /etc/docker/daemon.json and restart skep"),
        );
    }
    ok("MTU", format!("{mtu} on {link}; overlay networks get {}", mtu - VXLAN_OVERHEAD.min(*mtu)))
}

fn ports(facts: &Facts) -> Finding {
    let names = |ports: &[&Port]| {
        let name = |port: &&Port| format!("{}/{} ({})", port.number, port.protocol, port.holder);
        ports.iter().map(name).collect::<Vec<_>>().join(", ")
    };
    let taken: Vec<&Port> = facts.ports.iter().filter(|port| !port.is_ours).collect();
    if taken.is_empty() {
        return ok("ports of a swarm", "2377, 7946, 4789 and 4790 are free or skep's; `skep doctor` tests them");
    }
    let advice = "a swarm needs them on every host: stop the other program, or give it other ports";
    fails("ports of a swarm", format!("taken: {}", names(&taken)), advice)
}

fn clock(facts: &Facts) -> Finding {
    let advice = "install chrony or enable systemd-timesyncd: timedatectl set-ntp true";
    if facts.year < OLDEST_YEAR {
        let says = format!("this host's clock shows the year {}: certificates are refused", facts.year);
        return fails("clock", says, advice);
    }
    match facts.clock_synchronized {
        true => ok("clock", "synchronized"),
        false => {
            warning("clock", "no time service synchronizes it: a swarm refuses a host whose clock is wrong", advice)
        }
    }
}

fn names(facts: &Facts) -> Finding {
    let servers = facts.name_servers.join(", ");
    match (facts.name_servers.is_empty(), facts.name_servers_are_local) {
        (true, _) => fails(
            "DNS",
            "/etc/resolv.conf has no name server: registries are not found",
            "add one there, or for containers only: {\"dns\": [\"…\"]} in /etc/docker/daemon.json",
        ),
        (false, true) => warning(
            "DNS",
            format!("only {servers}, which containers cannot reach: on the default network they use 8.8.8.8"),
            "put {\"dns\": [\"…\"]} with your own server into /etc/docker/daemon.json",
        ),
        (false, false) => ok("DNS", servers),
    }
}

fn certificates(facts: &Facts) -> Finding {
    if let Some([until_start, left]) = facts.node_certificate_seconds {
        let advice = "check the clock (date): skep renews the certificate once that is right and a manager answers";
        if until_start > 0 {
            let time = skep_model::time::in_words(std::time::Duration::from_secs(until_start.unsigned_abs()));
            let says = format!("this node's certificate is not valid for another {time}: the swarm refuses it");
            return fails("certificates", says, advice);
        }
        let days = left / DAY;
        if left <= 0 {
            let says = format!("this node's certificate expired {} days ago: the swarm refuses it", -days);
            return fails(
                "certificates",
                says,
                format!("{advice}; if not, docker swarm leave --force, and join again"),
            );
        }
        if days < 7 && !facts.daemon {
            let says = format!("this node's certificate expires in {days} days");
            return warning("certificates", says, "start skep: it renews the certificate by itself");
        }
    }
    match &facts.authorities {
        Some(file) => ok("certificates", format!("authorities in {}", file.display())),
        None => fails(
            "certificates",
            "this host has no certificate authorities: pulls from registries fail",
            "install the package ca-certificates",
        ),
    }
}

fn crashes(facts: &Facts) -> Finding {
    const CHECK: &str = "crashes";
    let recent = Vec::from_iter(facts.crashes.iter().filter(|(_, age)| *age < RECENT_CRASH));
    let Some((newest, age)) = recent.last() else {
        return ok(CHECK, "none of skep's processes has died in the last week since the boot");
    };
    let ago = |crash: &Crash, age: &Duration| format!("{crash} {} ago", skep_model::time::in_words(*age));
    let (mut says, mut advice) = (ago(newest, age), newest.advice().to_owned());
    let fresh_fault = recent.iter().rfind(|(crash, age)| crash.signal.is_some() && *age < FRESH_CRASH);
    if let Some((fault, age)) = fresh_fault.filter(|(fault, _)| fault != newest) {
        says += &format!(", and {}", ago(fault, age));
        advice += &format!("; {}", fault.advice());
    }
    if recent.len() > 1 {
        says += &format!("; {} crashes in all", recent.len());
    }
    if fresh_fault.is_some() { fails(CHECK, says, advice) } else { warning(CHECK, says, advice) }
}

pub(super) fn worst(findings: &[Finding]) -> State {
    findings.iter().map(|finding| finding.state).max().unwrap_or(State::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host on which everything works.
    fn healthy_host() -> Facts {
        Facts {
            kernel: "6.1.0-27-amd64".into(),
            apparmor: Support::Ready,
            lacks: Some([Feature::WayBack].into()),
            data_root: "/var/lib/skep".into(),
            filesystem: "ext4".into(),
            overlay: Some(Ok(())),
            cgroup: 2,
            controllers: ["cpu", "memory", "pids"].map(str::to_owned).into(),
            free_bytes: 40 << 30,
            total_bytes: 80 << 30,
            free_inodes: 1_000_000,
            firewall: Some(Vec::new()),
            has_free_subnet: true,
            total_inodes: 2_000_000,
            uplink: Some(("eth0".into(), 1500)),
            bridge_mtu: 1500,
            year: 2027,
            clock_synchronized: true,
            name_servers: vec!["192.0.2.1".into()],
            authorities: Some("/etc/ssl/certs/ca-certificates.crt".into()),
            ..Facts::default()
        }
    }

    fn examined(change: impl FnOnce(&mut Facts)) -> Vec<Finding> {
        let mut facts = healthy_host();
        change(&mut facts);
        examine(&facts).into_iter().filter(|finding| finding.state != State::Ok).collect()
    }

    /// Returns the only finding that is not ok.
    #[track_caller]
    fn only(change: impl FnOnce(&mut Facts)) -> (&'static str, State) {
        let findings = examined(change);
        assert_eq!(findings.len(), 1, "{findings:?}");
        assert!(!findings[0].advice.is_empty(), "{findings:?}");
        (findings[0].check, findings[0].state)
    }

    #[test]
    fn a_healthy_host_has_no_findings() {
        assert_eq!(examined(|_| {}), []);
        assert_eq!(worst(&examine(&healthy_host())), State::Ok);
    }

    #[test]
    fn each_fault_gives_one_finding_with_advice() {
        use State::{Fails, Warning};
        assert_eq!(only(|f| f.configuration.error = Some("expected value".into())), ("configuration", Fails));
        let open = |f: &mut Facts| {
            f.configuration.file = Some("/etc/docker/daemon.json".into());
            f.configuration.exposed = vec!["tcp://0.0.0.0:2375".into()];
        };
        assert_eq!(only(open), ("configuration", Warning));
        let rule = skep_model::networking::doctor::Finding {
            wrong: true,
            says: "chain forward drops".into(),
            advice: "add a rule".into(),
        };
        assert_eq!(only(|f| f.firewall = Some(vec![rule])), ("firewall", Fails));
        assert_eq!(only(|f| f.firewall = None), ("firewall", Warning));
        assert_eq!(only(|f| f.has_free_subnet = false), ("subnets", Fails));
        assert_eq!(only(|f| f.kernel = "5.10.0-33-amd64".into()), ("kernel", Fails));
        assert_eq!(only(|f| f.lacks = Some([Feature::Nftables].into())), ("kernel modules", Fails));
        assert_eq!(only(|f| f.lacks = Some([Feature::Tap].into())), ("kernel modules", Warning));
        assert_eq!(only(|f| f.overlay = Some(Err("Invalid argument".into()))), ("overlayfs", Fails));
        assert_eq!(only(|f| f.controllers = ["cpu".to_owned(), "pids".to_owned()].into()), ("control groups", Fails));
        assert_eq!(only(|f| f.free_bytes = 1 << 30), ("disk", Fails));
        assert_eq!(only(|f| f.free_bytes = 3 << 30), ("disk", Warning));
        assert_eq!(only(|f| (f.free_bytes, f.total_bytes) = (1 << 30, 10 << 30)), ("disk", Warning));
        assert_eq!(only(|f| f.free_inodes = 12), ("disk", Fails));
        assert_eq!(only(|f| f.dockerd = Some(7)), ("other engines", Fails));
        assert_eq!(only(|f| f.daemon = true), ("IP forwarding", Fails));
        assert_eq!(only(|f| f.forwarding_reset_by = Some("/etc/sysctl.conf".into())), ("IP forwarding", Warning));
        assert_eq!(only(|f| f.uplink = Some(("eth0".into(), 1450))), ("MTU", Warning));
        assert_eq!(only(|f| f.year = 1970), ("clock", Fails));
        assert_eq!(only(|f| f.clock_synchronized = false), ("clock", Warning));
        assert_eq!(only(|f| f.name_servers.clear()), ("DNS", Fails));
        assert_eq!(only(|f| f.name_servers_are_local = true), ("DNS", Warning));
        assert_eq!(only(|f| f.authorities = None), ("certificates", Fails));
        assert_eq!(only(|f| f.node_certificate_seconds = Some([-92 * DAY, -2 * DAY])), ("certificates", Fails));
        assert_eq!(only(|f| f.node_certificate_seconds = Some([180 * DAY, 270 * DAY])), ("certificates", Fails));
    }

    #[test]
    fn a_fresh_fault_fails_and_other_recent_crashes_warn() {
        let crash = |signal, hours| {
            let crash = Crash { process: "proxy".into(), signal, at: skep_model::Timestamp::ZERO };
            (crash, Duration::from_hours(hours))
        };
        assert_eq!(only(|f| f.crashes = vec![crash(Some(11), 0), crash(None, 0)]), ("crashes", State::Fails));
        assert_eq!(only(|f| f.crashes = vec![crash(Some(11), 2)]), ("crashes", State::Warning));
        assert_eq!(only(|f| f.crashes = vec![crash(None, 0)]), ("crashes", State::Warning));
        assert_eq!(examined(|f| f.crashes = vec![crash(Some(11), 200)]), []);
        let both = examined(|f| f.crashes = vec![crash(Some(11), 0), crash(None, 0)]).remove(0);
        assert!(both.says.starts_with("skep's proxy process was killed") && both.says.contains("SIGSEGV"), "{both:?}");
        assert!(both.advice.contains("whether memory ran out"), "{both:?}");
    }

    #[test]
    fn a_manager_that_has_lost_its_address_is_warned() {
        assert_eq!(only(|f| f.lost_address = Some([10, 0, 0, 4].into())), ("address", State::Warning));
    }

    #[test]
    fn only_a_host_with_a_block_copy_needs_drbd() {
        let lack = || Some("lacks the module".to_owned());
        assert_eq!(examined(|f| f.lack_of_drbd = lack()), []);
        assert_eq!(only(|f| (f.lack_of_drbd, f.has_block_copies) = (lack(), true)), ("DRBD", State::Fails));
    }

    #[test]
    fn ports_in_use_by_skep_are_no_fault() {
        let port = |is_ours| Port { number: 7946, protocol: "tcp", holder: "consul, process 9".into(), is_ours };
        assert_eq!(examined(|f| f.ports = vec![port(true)]), []);
        let findings = examined(|f| f.ports = vec![port(true), port(false)]);
        assert_eq!(findings[0].says, "taken: 7946/tcp (consul, process 9)");
    }
}
