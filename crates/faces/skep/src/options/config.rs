//! The options that skep obeys, in one structure, with Docker's defaults and validation.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use anyhow::{Context, bail};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use skep_model::containers::container::Ulimit;
use skep_model::nodes::generic::{self, GenericResource};
use skep_net::AddressPool;
use skep_server::TlsFiles;

pub(crate) const DEFAULT_HOST: &str = "unix:///var/run/docker.sock";

/// The fields are named as in `daemon.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct DaemonConfig {
    pub(crate) bip: String,
    pub(crate) metrics_addr: String,
    pub(crate) bridge: String,
    pub(super) builder: serde_json::Value,
    pub(crate) cdi_spec_dirs: Vec<PathBuf>,
    pub(crate) cgroup_parent: String,
    pub(crate) data_root: PathBuf,
    pub(crate) debug: bool,
    default_address_pools: Vec<Pool>,
    pub(crate) default_cgroupns_mode: String,
    pub(crate) default_ipc_mode: String,
    pub(crate) default_network_opts: BTreeMap<String, BTreeMap<String, String>>,
    pub(crate) default_shm_size: i64,
    default_ulimits: BTreeMap<String, Limits>,
    pub(crate) dns: Vec<String>,
    pub(crate) dns_opts: Vec<String>,
    pub(crate) dns_search: Vec<String>,
    pub(crate) exec_root: PathBuf,
    pub(crate) fixed_cidr: String,
    /// `None` is the group `docker`, if it exists.
    pub(crate) group: Option<String>,
    pub(crate) host_gateway_ips: Vec<String>,
    pub(crate) hosts: Vec<String>,
    pub(crate) http_proxy: String,
    pub(crate) https_proxy: String,
    pub(crate) icc: bool,
    pub(crate) init: bool,
    pub(crate) insecure_registries: Vec<String>,
    pub(crate) ip: String,
    pub(crate) ip_masq: bool,
    pub(crate) keep_images: bool,
    pub(crate) labels: Vec<String>,
    pub(crate) log_driver: String,
    pub(crate) log_format: String,
    pub(crate) log_level: String,
    pub(crate) log_opts: BTreeMap<String, String>,
    pub(crate) max_concurrent_downloads: i64,
    pub(crate) max_concurrent_uploads: i64,
    pub(crate) max_download_attempts: i64,
    pub(crate) mtu: i64,
    pub(crate) no_new_privileges: bool,
    pub(crate) no_proxy: String,
    pub(crate) node_generic_resources: Vec<String>,
    /// `None` is the score in dockerd's unit.
    pub(crate) oom_score_adjust: Option<i32>,
    pub(crate) pidfile: PathBuf,
    pub(crate) raw_logs: bool,
    pub(crate) registry_mirrors: Vec<String>,
    pub(crate) seccomp_profile: String,
    pub(crate) swarm_default_advertise_addr: Option<String>,
    tls: Option<bool>,
    tlscacert: Option<PathBuf>,
    tlscert: Option<PathBuf>,
    tlskey: Option<PathBuf>,
    tlsverify: Option<bool>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Pool {
    base: String,
    size: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Limits {
    soft: i64,
    hard: i64,
}

impl Default for DaemonConfig {
    fn default() -> Self {
        Self {
            bip: String::new(),
            builder: serde_json::Value::Null,
            metrics_addr: String::new(),
            bridge: String::new(),
            cdi_spec_dirs: Vec::new(),
            cgroup_parent: String::new(),
            data_root: "/var/lib/skep".into(),
            debug: false,
            default_address_pools: Vec::new(),
            default_cgroupns_mode: String::new(),
            default_ipc_mode: "private".to_owned(),
            default_network_opts: BTreeMap::new(),
            default_shm_size: 64 << 20,
            default_ulimits: BTreeMap::new(),
            dns: Vec::new(),
            dns_opts: Vec::new(),
            dns_search: Vec::new(),
            exec_root: skep_os::crashes::DEFAULT_EXEC_ROOT.into(),
            fixed_cidr: String::new(),
            group: None,
            host_gateway_ips: Vec::new(),
            hosts: vec![DEFAULT_HOST.to_owned()],
            http_proxy: String::new(),
            https_proxy: String::new(),
            icc: true,
            init: false,
            insecure_registries: Vec::new(),
            ip: "0.0.0.0".to_owned(),
            ip_masq: true,
            keep_images: false,
            labels: Vec::new(),
            log_driver: "json-file".to_owned(),
            log_format: "text".to_owned(),
            log_level: "info".to_owned(),
            log_opts: BTreeMap::new(),
            max_concurrent_downloads: 3,
            max_concurrent_uploads: 5,
            max_download_attempts: 5,
            mtu: 1500,
            no_new_privileges: false,
            no_proxy: String::new(),
            node_generic_resources: Vec::new(),
            oom_score_adjust: None,
            pidfile: "/run/skep.pid".into(),
            raw_logs: false,
            registry_mirrors: Vec::new(),
            seccomp_profile: "builtin".to_owned(),
            swarm_default_advertise_addr: None,
            tls: None,
            tlscacert: None,
            tlscert: None,
            tlskey: None,
            tlsverify: None,
        }
    }
}

impl DaemonConfig {
    /// Refuses what dockerd refuses at startup, with its error texts.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        if !matches!(
            self.log_level.to_ascii_lowercase().as_str(),
            "trace" | "debug" | "info" | "warn" | "warning" | "error" | "fatal" | "panic"
        ) {
            bail!("invalid logging level: {}", self.log_level);
        }
        if !matches!(self.log_format.as_str(), "text" | "json") {
            bail!("invalid log format: {}", self.log_format);
        }
        addresses(&self.dns)?;
        self.host_gateways()?;
        for (what, value) in [
            ("default MTU", self.mtu),
            ("max concurrent downloads", self.max_concurrent_downloads),
            ("max concurrent uploads", self.max_concurrent_uploads),
            ("max download attempts", self.max_download_attempts),
        ] {
            if value < 0 {
                bail!("invalid {what}: {value}");
            }
        }
        match self.default_ipc_mode.as_str() {
            "private" | "shareable" => {}
            mode @ ("host" | "none") => {
                bail!("IPC mode \"{mode}\" is not supported as default value; use \"shareable\" or \"private\"")
            }
            mode => bail!("default IPC mode setting ({mode}) is invalid; use \"shareable\" or \"private\""),
        }
        if !matches!(self.default_cgroupns_mode.as_str(), "" | "host" | "private") {
            bail!("invalid default cgroup namespace ({}): use \"host\" or \"private\"", self.default_cgroupns_mode);
        }
        self.labels()?;
        self.address_pools()?;
        self.bip()?;
        self.fixed_cidr()?;
        self.publish_address()?;
        self.generic_resources()?;
        self.tls().map(drop)
    }

    pub(crate) fn labels(&self) -> anyhow::Result<BTreeMap<String, String>> {
        let mut labels = BTreeMap::new();
        for label in &self.labels {
            let (key, value) = label.split_once('=').with_context(|| format!("bad attribute format: {label}"))?;
            match labels.insert(key.to_owned(), value.to_owned()) {
                Some(other) if other != value => bail!("conflict labels for {key}={value} and {key}={other}"),
                _ => {}
            }
        }
        Ok(labels)
    }

    pub(crate) fn address_pools(&self) -> anyhow::Result<Vec<AddressPool>> {
        let pool = |pool: &Pool| {
            let base = pool.base.parse::<Ipv4Net>();
            let base = base.with_context(|| format!("invalid base pool {:?}: use an IPv4 subnet", pool.base))?;
            if !(base.prefix_len()..=32).contains(&pool.size) {
                bail!("invalid pool size {} of {base}: it is the prefix length of each network", pool.size);
            }
            Ok(AddressPool { base, size: pool.size })
        };
        self.default_address_pools.iter().map(pool).collect()
    }

    pub(crate) fn bip(&self) -> anyhow::Result<Option<Ipv4Net>> {
        network("bip", &self.bip)
    }

    pub(crate) fn fixed_cidr(&self) -> anyhow::Result<Option<Ipv4Net>> {
        network("fixed-cidr", &self.fixed_cidr)
    }

    /// Address for ports of the default bridge that are published without one.
    pub(crate) fn publish_address(&self) -> anyhow::Result<Ipv4Addr> {
        self.ip.parse().with_context(|| format!("invalid ip {:?}: use an IPv4 address", self.ip))
    }

    pub(crate) fn host_gateways(&self) -> anyhow::Result<Vec<IpAddr>> {
        addresses(&self.host_gateway_ips)
    }

    pub(crate) fn generic_resources(&self) -> anyhow::Result<Vec<GenericResource>> {
        generic::parse(&self.node_generic_resources).map_err(anyhow::Error::msg)
    }

    pub(crate) fn ulimits(&self) -> Vec<Ulimit> {
        let limit =
            |(name, limit): (&String, &Limits)| Ulimit { name: name.clone(), soft: limit.soft, hard: limit.hard };
        self.default_ulimits.iter().map(limit).collect()
    }

    /// Whether the user disabled TLS explicitly.
    pub(crate) fn is_without_tls(&self) -> bool {
        self.tls == Some(false)
    }

    /// Files for TLS, if it is on. `tlsverify` switches it on, whatever its value. Without `tlsverify`, clients are
    /// verified if there is a CA for it.
    pub(crate) fn tls(&self) -> anyhow::Result<Option<TlsFiles>> {
        if self.tls != Some(true) && self.tlsverify.is_none() {
            return Ok(None);
        }
        let (Some(certificate), Some(key)) = (self.tlscert.clone(), self.tlskey.clone()) else {
            bail!("TLS needs --tlscert and --tlskey");
        };
        if self.tlsverify == Some(true) && self.tlscacert.is_none() {
            bail!("--tlsverify needs --tlscacert");
        }
        Ok(Some(TlsFiles {
            certificate,
            key,
            client_ca: self.tlscacert.clone().filter(|_| self.tlsverify != Some(false)),
        }))
    }
}

fn addresses(list: &[String]) -> anyhow::Result<Vec<IpAddr>> {
    let parse = |text: &String| text.parse().with_context(|| format!("IP address is not correctly formatted: {text}"));
    list.iter().map(parse).collect()
}

fn network(key: &str, text: &str) -> anyhow::Result<Option<Ipv4Net>> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).with_context(|| format!("invalid {key} {text:?}: use an IPv4 address with a prefix length"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn refused(text: &str, expected: &str) {
        let config: DaemonConfig = serde_json::from_str(text).unwrap();
        assert_eq!(config.check().unwrap_err().to_string(), expected, "{text}");
    }

    #[test]
    fn errors_are_dockers() {
        DaemonConfig::default().check().unwrap();
        refused(r#"{"log-level": "loud"}"#, "invalid logging level: loud");
        refused(r#"{"dns": ["1.2.3"]}"#, "IP address is not correctly formatted: 1.2.3");
        refused(r#"{"labels": ["a"]}"#, "bad attribute format: a");
        refused(r#"{"labels": ["a=1", "a=2"]}"#, "conflict labels for a=2 and a=1");
        refused(r#"{"mtu": -1}"#, "invalid default MTU: -1");
        refused(
            r#"{"default-ipc-mode": "host"}"#,
            "IPC mode \"host\" is not supported as default value; use \"shareable\" or \"private\"",
        );
        refused(r#"{"tlsverify": true}"#, "TLS needs --tlscert and --tlskey");
    }

    #[test]
    fn clients_are_verified_unless_told_otherwise() {
        let ca = |text: &str| {
            let mut config: DaemonConfig = serde_json::from_str(text).unwrap();
            (config.tlscert, config.tlskey) = (Some("c".into()), Some("k".into()));
            config.tls().unwrap().map(|files| files.client_ca.is_some())
        };
        assert_eq!(ca("{}"), None);
        assert_eq!(ca(r#"{"tls": true}"#), Some(false));
        assert_eq!(ca(r#"{"tls": true, "tlscacert": "ca"}"#), Some(true));
        assert_eq!(ca(r#"{"tlsverify": true, "tlscacert": "ca"}"#), Some(true));
        assert_eq!(ca(r#"{"tls": true, "tlsverify": false, "tlscacert": "ca"}"#), Some(false));
    }
}
