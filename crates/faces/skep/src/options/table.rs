//! Table of dockerd's options: flag, key in `daemon.json`, and how skep handles each.

use super::value_type::ValueType;

/// How skep handles an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The option does what it does in dockerd.
    Obeyed,
    /// skep behaves the same for every value, for this reason. No warning is needed.
    Inherent(&'static str),
    /// The option has no effect. The daemon starts with a warning that gives this reason.
    Ignored(&'static str),
    /// The daemon does not start, because ignoring the option would be unsafe; the reason.
    Refused(&'static str),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct DaemonOption {
    /// Without dashes; empty if only the configuration file has the option.
    pub(crate) flag: &'static str,
    /// In `daemon.json`; empty if only the command line has the option.
    pub(crate) key: &'static str,
    pub(crate) short: Option<char>,
    pub(crate) value_type: ValueType,
    pub(crate) effect: Effect,
    /// A reload (SIGHUP) applies a new value. Other options need a restart.
    pub(crate) reloadable: bool,
    /// Values that change nothing, such as dockerd's default. They are neither warned about nor refused.
    pub(crate) neutral: &'static [&'static str],
    /// Values of a refused option that are safe to ignore, with a warning.
    pub(crate) tolerated: &'static [&'static str],
    pub(crate) help: &'static str,
}

impl DaemonOption {
    const fn short(self, short: char) -> Self {
        Self { short: Some(short), ..self }
    }

    const fn reloadable(self) -> Self {
        Self { reloadable: true, ..self }
    }

    const fn neutral(self, neutral: &'static [&'static str]) -> Self {
        Self { neutral, ..self }
    }

    const fn tolerated(self, tolerated: &'static [&'static str]) -> Self {
        Self { tolerated, ..self }
    }

    /// Key under which its value is stored.
    pub(crate) const fn name(&self) -> &'static str {
        if self.key.is_empty() { self.flag } else { self.key }
    }

    /// Name for messages: the flag, or the key if there is no flag.
    pub(crate) fn title(&self) -> String {
        if self.flag.is_empty() { self.key.to_owned() } else { format!("--{}", self.flag) }
    }
}

/// Keys of other dockerd versions, and their names here.
pub(crate) const RENAMED_KEYS: &[(&str, &str)] =
    &[("host-gateway-ip", "host-gateway-ips"), ("containerd-plugin-namespace", "containerd-plugins-namespace")];

pub(crate) fn by_key(key: &str) -> Option<&'static DaemonOption> {
    let key = RENAMED_KEYS.iter().find(|(old, _)| *old == key).map_or(key, |(_, new)| new);
    OPTIONS.iter().find(|option| !option.key.is_empty() && option.key == key)
}

use Effect::{Ignored, Inherent, Obeyed, Refused};
use ValueType::{Bytes, List, Map, NetworkOptions, Number, Object, Pools, Runtimes, Switch, Switches, Text, Ulimits};

const fn row(
    flag: &'static str,
    key: &'static str,
    value_type: ValueType,
    effect: Effect,
    help: &'static str,
) -> DaemonOption {
    let (short, reloadable) = (None, false);
    DaemonOption { flag, key, short, value_type, effect, reloadable, neutral: &[], tolerated: &[], help }
}

const ENGINE_INSIDE: Effect = Ignored("the container engine is part of skep");
const NFTABLES: Effect = Ignored("skep keeps its rules in nftables tables of its own");
const IPV6: Effect = Ignored("the default bridge has no IPv6; use a network made with --ipv6");

/// Ordered by flag, as in `dockerd --help`.
pub(crate) const OPTIONS: &[DaemonOption] = &[
    row(
        "add-runtime",
        "runtimes",
        Runtimes,
        Ignored("skep runs containers itself; --runtime takes runc only"),
        "Register an additional OCI compatible runtime",
    )
    .reloadable(),
    row(
        "allow-direct-routing",
        "allow-direct-routing",
        Switch,
        Ignored("containers are reached by their published ports"),
        "Allow remote access to published ports on container IP addresses",
    )
    .neutral(&["false"]),
    row(
        "allow-nondistributable-artifacts",
        "allow-nondistributable-artifacts",
        List,
        Inherent("all layers are pushed"),
        "Allow push of nondistributable artifacts to registry",
    ),
    row(
        "api-cors-header",
        "api-cors-header",
        Text,
        Refused("Docker has removed this option; use a reverse proxy if you need CORS headers"),
        "Set CORS headers in the Engine API",
    ),
    row(
        "authorization-plugin",
        "authorization-plugins",
        List,
        Refused("authorization plugins are not supported"),
        "Authorization plugins to load",
    )
    .reloadable(),
    row("bip", "bip", Text, Obeyed, "IPv4 address for the default bridge"),
    row("bip6", "bip6", Text, IPV6, "IPv6 address for the default bridge"),
    row(
        "bridge",
        "bridge",
        Text,
        Refused("the default bridge is docker0 or none; give docker0 an address with --bip"),
        "Attach containers to a network bridge",
    )
    .short('b')
    .neutral(&["docker0", "none"]),
    row(
        "bridge-accept-fwmark",
        "bridge-accept-fwmark",
        Text,
        NFTABLES,
        "In bridge networks, accept packets with this firewall mark/mask",
    ),
    row("", "builder", Object, Obeyed, "Size of the build cache, and entitlements of builds"),
    row("cdi-spec-dir", "cdi-spec-dirs", List, Obeyed, "CDI specification directories to use"),
    row("cgroup-parent", "cgroup-parent", Text, Obeyed, "Set parent cgroup for all containers"),
    row("config-file", "", Text, Obeyed, "Daemon configuration file"),
    row("containerd", "containerd", Text, ENGINE_INSIDE, "containerd grpc address"),
    row("containerd-namespace", "containerd-namespace", Text, ENGINE_INSIDE, "Containerd namespace to use"),
    row(
        "containerd-plugins-namespace",
        "containerd-plugins-namespace",
        Text,
        ENGINE_INSIDE,
        "Containerd namespace to use for plugins",
    ),
    row(
        "cpu-rt-period",
        "cpu-rt-period",
        Number,
        Ignored("real-time processor time is not limited"),
        "Limit the CPU real-time period in microseconds for the parent cgroup",
    ),
    row(
        "cpu-rt-runtime",
        "cpu-rt-runtime",
        Number,
        Ignored("real-time processor time is not limited"),
        "Limit the CPU real-time runtime in microseconds for the parent cgroup",
    ),
    row("cri-containerd", "cri-containerd", Switch, ENGINE_INSIDE, "Start containerd with CRI").neutral(&["false"]),
    row("data-root", "data-root", Text, Obeyed, "Root directory of persistent state"),
    row("debug", "debug", Switch, Obeyed, "Enable debug mode").short('D').reloadable(),
    row(
        "default-address-pool",
        "default-address-pools",
        Pools,
        Obeyed,
        "Default address pools for node specific local networks: base=CIDR,size=N",
    ),
    row(
        "default-cgroupns-mode",
        "default-cgroupns-mode",
        Text,
        Obeyed,
        "Default mode for containers cgroup namespace: host or private",
    ),
    row(
        "default-gateway",
        "default-gateway",
        Text,
        Refused("the gateway of the default bridge is the host; make a network with --gateway"),
        "Default gateway IPv4 address for the default bridge network",
    ),
    row(
        "default-gateway-v6",
        "default-gateway-v6",
        Text,
        IPV6,
        "Default gateway IPv6 address for the default bridge network",
    ),
    row("default-ipc-mode", "default-ipc-mode", Text, Obeyed, "Default mode for containers ipc: shareable or private"),
    row(
        "default-network-opt",
        "default-network-opts",
        NetworkOptions,
        Obeyed,
        "Default network options: driver=option=value",
    ),
    row(
        "default-runtime",
        "default-runtime",
        Text,
        Refused("skep runs containers itself and cannot give them another runtime's isolation or devices"),
        "Default OCI runtime for containers",
    )
    .reloadable()
    .neutral(&["runc", "crun", "youki", "skep", "io.containerd.runc.v2"])
    .tolerated(&["nvidia", "nvidia-cdi", "nvidia-legacy"]),
    row("default-shm-size", "default-shm-size", Bytes, Obeyed, "Default shm size for containers"),
    row(
        "",
        "default-stop-timeout",
        Number,
        Ignored("give containers a --stop-timeout"),
        "Default time for containers to stop",
    ),
    row("default-ulimit", "default-ulimits", Ulimits, Obeyed, "Default ulimits for containers: name=soft:hard"),
    row("", "deprecated-key-path", Text, Ignored("skep has no such key"), "Path to the identity key of older versions"),
    row("dns", "dns", List, Obeyed, "DNS server to use"),
    row("dns-opt", "dns-opts", List, Obeyed, "DNS options to use"),
    row("dns-search", "dns-search", List, Obeyed, "DNS search domains to use"),
    row(
        "exec-opt",
        "exec-opts",
        List,
        Ignored("skep writes cgroups directly, beside systemd's"),
        "Runtime execution options",
    )
    .neutral(&["native.cgroupdriver=cgroupfs"]),
    row("exec-root", "exec-root", Text, Obeyed, "Root directory for execution state files"),
    row(
        "experimental",
        "experimental",
        Switch,
        Ignored("there are no experimental features"),
        "Enable experimental features",
    )
    .neutral(&["false"]),
    row("feature", "features", Switches, Ignored("skep has no optional features"), "Enable feature in the daemon")
        .reloadable(),
    row("firewall-backend", "firewall-backend", Text, NFTABLES, "Firewall backend to use, iptables or nftables")
        .neutral(&["nftables"]),
    row("fixed-cidr", "fixed-cidr", Text, Obeyed, "IPv4 subnet for the containers of the default bridge network"),
    row("fixed-cidr-v6", "fixed-cidr-v6", Text, IPV6, "IPv6 subnet for the default bridge network"),
    row("group", "group", Text, Obeyed, "Group for the unix socket [default: docker]").short('G'),
    row("host", "hosts", List, Obeyed, "Daemon socket(s) to listen on: unix:///path, tcp://host:port, fd://")
        .short('H'),
    row(
        "host-gateway-ip",
        "host-gateway-ips",
        List,
        Obeyed,
        "IP addresses that the special 'host-gateway' string in --add-host resolves to",
    ),
    row("http-proxy", "http-proxy", Text, Obeyed, "HTTP proxy URL to use for outgoing traffic"),
    row("https-proxy", "https-proxy", Text, Obeyed, "HTTPS proxy URL to use for outgoing traffic"),
    row(
        "icc",
        "icc",
        Switch,
        Obeyed,
        "Enable inter-container communication for the default bridge network [default: true]",
    ),
    row("init", "init", Switch, Obeyed, "Run an init in the container to forward signals and reap processes"),
    row("init-path", "init-path", Text, Ignored("the init is part of skep"), "Path to the docker-init binary"),
    row(
        "insecure-registry",
        "insecure-registries",
        List,
        Obeyed,
        "Registries to use without checking certificates, or by plain HTTP: host, host:port or CIDR",
    )
    .reloadable(),
    row("ip", "ip", Text, Obeyed, "Host IP for port publishing from the default bridge network"),
    row(
        "ip-forward",
        "ip-forward",
        Switch,
        Ignored("skep always enables IP forwarding, because containers need it"),
        "Enable IP forwarding in system configuration",
    )
    .neutral(&["true"]),
    row(
        "ip-forward-no-drop",
        "ip-forward-no-drop",
        Switch,
        Inherent("skep leaves the policy of the FORWARD chain alone"),
        "Do not set the filter-FORWARD policy to DROP when enabling IP forwarding",
    ),
    row("ip-masq", "ip-masq", Switch, Obeyed, "Enable IP masquerading for the default bridge network [default: true]"),
    row("ip6tables", "ip6tables", Switch, NFTABLES, "Enable addition of ip6tables rules").neutral(&["true"]),
    row("iptables", "iptables", Switch, NFTABLES, "Enable addition of iptables rules").neutral(&["true"]),
    row("ipv6", "ipv6", Switch, IPV6, "Enable IPv6 networking for the default bridge network").neutral(&["false"]),
    row("keep-images", "keep-images", Switch, Obeyed, "Remove no unused images when the disk fills (only in skep)"),
    row("label", "labels", List, Obeyed, "Set key=value labels to the daemon").reloadable(),
    row(
        "live-restore",
        "live-restore",
        Switch,
        Inherent("containers always keep running while the daemon is down"),
        "Keep containers running while the daemon is down",
    )
    .reloadable(),
    row("log-driver", "log-driver", Text, Obeyed, "Default driver for container logs [default: json-file]"),
    row("log-format", "log-format", Text, Obeyed, "Set the logging format: text or json"),
    row("log-level", "log-level", Text, Obeyed, "Set the logging level: debug, info, warn, error, fatal").short('l'),
    row("log-opt", "log-opts", Map, Obeyed, "Default log driver options for containers"),
    row(
        "max-concurrent-downloads",
        "max-concurrent-downloads",
        Number,
        Obeyed,
        "Set the max concurrent downloads [default: 3]",
    )
    .reloadable(),
    row(
        "max-concurrent-uploads",
        "max-concurrent-uploads",
        Number,
        Obeyed,
        "Set the max concurrent uploads [default: 5]",
    )
    .reloadable(),
    row(
        "max-download-attempts",
        "max-download-attempts",
        Number,
        Obeyed,
        "Set the max download attempts for each pull [default: 5]",
    )
    .reloadable(),
    row("metrics-addr", "metrics-addr", Text, Obeyed, "Set default address and port to serve the metrics api on"),
    row(
        "",
        "min-api-version",
        Text,
        Inherent("skep supports all API versions that clients still use"),
        "Lowest version of the API to serve",
    ),
    row("mtu", "mtu", Number, Obeyed, "Set the MTU for the default \"bridge\" network [default: 1500]"),
    row(
        "network-control-plane-mtu",
        "network-control-plane-mtu",
        Number,
        Inherent("skep's messages between hosts fit any MTU"),
        "Network Control plane MTU",
    ),
    row(
        "network-diagnostic-port",
        "network-diagnostic-port",
        Number,
        Ignored("use `skep doctor`"),
        "TCP port number of the network diagnostic server",
    )
    .reloadable(),
    row(
        "no-new-privileges",
        "no-new-privileges",
        Switch,
        Obeyed,
        "Set no-new-privileges by default for new containers",
    ),
    row(
        "no-proxy",
        "no-proxy",
        Text,
        Obeyed,
        "Comma-separated list of hosts or IP addresses for which the proxy is skipped",
    ),
    row(
        "node-generic-resource",
        "node-generic-resources",
        List,
        Obeyed,
        "Resources for services to reserve: KIND=NAME for each piece, or KIND=NUMBER",
    ),
    row("", "nri-opts", Object, ENGINE_INSIDE, "Node Resource Interface"),
    row("oom-score-adjust", "oom-score-adjust", Number, Obeyed, "Set the oom_score_adj for the daemon"),
    row("pidfile", "pidfile", Text, Obeyed, "Path to use for daemon PID file").short('p'),
    row("raw-logs", "raw-logs", Switch, Obeyed, "Full timestamps without ANSI coloring"),
    row("registry-mirror", "registry-mirrors", List, Obeyed, "Preferred registry mirror for Docker Hub").reloadable(),
    row(
        "restart",
        "",
        Switch,
        Ignored("use a restart policy on docker run"),
        "Restart containers when the daemon starts (deprecated)",
    )
    .short('r')
    .neutral(&["true"]),
    row(
        "rootless",
        "rootless",
        Switch,
        Refused("skep needs root and cannot run without it"),
        "Enable rootless mode; typically used with RootlessKit",
    )
    .neutral(&["false"]),
    row(
        "seccomp-profile",
        "seccomp-profile",
        Text,
        Obeyed,
        "Path to seccomp profile, or \"unconfined\" for none [default: builtin]",
    ),
    row(
        "selinux-enabled",
        "selinux-enabled",
        Switch,
        Refused("SELinux labels are not supported"),
        "Enable selinux support",
    )
    .neutral(&["false"]),
    row(
        "shutdown-timeout",
        "shutdown-timeout",
        Number,
        Inherent("each container has its own time to stop when the host shuts down"),
        "Set the default shutdown timeout",
    )
    .reloadable(),
    row("storage-driver", "storage-driver", Text, Ignored("images are kept on overlayfs"), "Storage driver to use")
        .short('s')
        .neutral(&["overlay2", "overlayfs"]),
    row("storage-opt", "storage-opts", List, Ignored("images are kept on overlayfs"), "Storage driver options")
        .neutral(&["overlay2.override_kernel_check=true"]),
    row(
        "swarm-default-advertise-addr",
        "swarm-default-advertise-addr",
        Text,
        Obeyed,
        "Set default address or interface for swarm advertised address",
    ),
    row("tls", "tls", Switch, Obeyed, "Use TLS; implied by --tlsverify"),
    row("tlscacert", "tlscacert", Text, Obeyed, "Trust certs signed only by this CA"),
    row("tlscert", "tlscert", Text, Obeyed, "Path to TLS certificate file"),
    row("tlskey", "tlskey", Text, Obeyed, "Path to TLS key file"),
    row("tlsverify", "tlsverify", Switch, Obeyed, "Use TLS and verify the remote"),
    row(
        "userland-proxy",
        "userland-proxy",
        Switch,
        Inherent("the kernel publishes ports, on 127.0.0.1 too"),
        "Use userland proxy for loopback traffic",
    ),
    row(
        "userland-proxy-path",
        "userland-proxy-path",
        Text,
        Inherent("the kernel publishes ports, on 127.0.0.1 too"),
        "Path to the userland proxy binary",
    ),
    row(
        "userns-remap",
        "userns-remap",
        Text,
        Refused("give services the label skep.userns instead"),
        "User/Group setting for user namespaces",
    ),
    row("validate", "", Switch, Obeyed, "Validate daemon configuration and exit"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn options_are_sorted_and_unique() {
        let names: Vec<&str> = OPTIONS.iter().map(|option| option.name()).collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
        let sorted = OPTIONS.is_sorted_by_key(|option| if option.flag.is_empty() { option.key } else { option.flag });
        assert!(sorted, "the rows are sorted by flag");
    }
}
