//! Checks a request to create a network, and converts it to the spec of a local or a swarm network.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::Ipv6Net;
use skep_model::networking::network as model;
use skep_model::worker::sandbox::LocalNetworkSpec;

use super::{CreateRequest, IpamConfig};
use crate::ConvertError;

/// Driver options that stand for `EnableIPv4` and `EnableIPv6`, as older Compose files have them.
const IPV4_OPTION: &str = "com.docker.network.enable_ipv4";
const IPV6_OPTION: &str = "com.docker.network.enable_ipv6";

/// Spec of a network to create, by scope.
#[derive(Clone, Debug, PartialEq)]
pub enum CreateSpec {
    Swarm(model::NetworkSpec),
    Local(LocalNetworkSpec),
}

fn parsed<T: std::str::FromStr>(text: &str, what: &str) -> Result<Option<T>, ConvertError> {
    match text {
        "" => Ok(None),
        text => text.parse().map(Some).map_err(|_| ConvertError::Invalid(format!("invalid {what}: {text}"))),
    }
}

impl IpamConfig {
    /// Decided by the first member that is set.
    fn is_ipv6(&self) -> bool {
        let texts = [&self.subnet, &self.gateway, &self.ip_range];
        texts.into_iter().find(|text| !text.is_empty()).is_some_and(|text| text.contains(':'))
    }

    /// Reads the IPv6 settings of a network.
    fn into_pool6(self) -> Result<model::Ipv6Pool, ConvertError> {
        let refuse = |text: String| Err(ConvertError::Invalid(format!("invalid network config:\n{text}")));
        let Some(subnet) = parsed::<Ipv6Net>(&self.subnet, "subnet")? else {
            return refuse("an IPv6 gateway or ip-range needs an IPv6 subnet: add --subnet".to_owned());
        };
        if subnet.trunc() != subnet {
            return refuse(format!("invalid subnet {subnet}: it should be {}", subnet.trunc()));
        }
        let gateway: Option<Ipv6Addr> = parsed(&self.gateway, "gateway address")?;
        if let Some(gateway) = gateway.filter(|gateway| !subnet.contains(gateway)) {
            return refuse(format!("invalid gateway {gateway}: parent subnet is {subnet}"));
        }
        let mut auxiliary = BTreeMap::new();
        for (name, text) in self.auxiliary_addresses {
            match parsed(&text, "auxiliary address")?.filter(|address| subnet.contains(address)) {
                Some(address) => _ = auxiliary.insert(name, address),
                None => return refuse(format!("invalid auxiliary address {name}: parent subnet is {subnet}")),
            }
        }
        Ok(model::Ipv6Pool { subnet, gateway, ip_range: parsed(&self.ip_range, "ip-range")?, auxiliary })
    }
}

impl CreateRequest {
    /// Takes the IP versions that the request leaves open from its driver options, and else from the daemon's
    /// `default-network-opts`, which are by driver. As in Docker, this applies only to networks of one host.
    pub fn with_ip_versions(
        mut self,
        defaults: &BTreeMap<String, BTreeMap<String, String>>,
    ) -> Result<Self, ConvertError> {
        if self.driver == "overlay" || self.scope == "swarm" {
            return Ok(self);
        }
        let has_configuration = self.config_from.as_ref().is_some_and(|from| !from.network.is_empty());
        let driver = if self.driver.is_empty() { "bridge" } else { &self.driver };
        let defaults = defaults.get(driver).filter(|_| !has_configuration);
        // Clients before API 1.47 send `false` when the user said nothing.
        let has_ipv6_subnet = self.ipam.iter().flat_map(|ipam| &ipam.config).any(IpamConfig::is_ipv6);
        self.enable_ipv6.take_if(|is_enabled| !*is_enabled && has_ipv6_subnet);
        for (field, name) in [(&mut self.enable_ipv4, IPV4_OPTION), (&mut self.enable_ipv6, IPV6_OPTION)] {
            if field.is_some() {
                self.options.remove(name);
            } else if let Some(text) = self.options.get(name).or_else(|| defaults?.get(name)) {
                let invalid = || ConvertError::Invalid(format!("driver-opt {name:?} is not a valid bool"));
                *field = Some(skep_model::text::parse_go_bool(text).ok_or_else(invalid)?);
            }
        }
        Ok(self)
    }

    /// Returns the name of the configuration network that this one uses, empty for none. Refuses combinations that
    /// libnetwork refuses, with its texts.
    fn check_configuration(&self) -> Result<String, ConvertError> {
        let from = self.config_from.as_ref().map(|from| from.network.clone()).unwrap_or_default();
        if self.config_only && (self.ingress || self.internal || self.attachable || !self.scope.is_empty()) {
            return ConvertError::forbidden(
                "configuration network can only contain network specific fields. Network operator fields like [ ingress | \
                 internal | attachable | scope ] are not supported.",
            );
        }
        if from.is_empty() {
            return Ok(from);
        }
        if self.config_only {
            return ConvertError::forbidden("a configuration network cannot depend on another configuration network");
        }
        let ipam = self.ipam.as_ref();
        let addresses = ipam.is_some_and(|ipam| !ipam.config.is_empty() || ipam.options.iter().any(|o| !o.is_empty()));
        if addresses || self.enable_ipv6 == Some(true) || !self.labels.is_empty() {
            return ConvertError::forbidden(
                "user specified configurations are not supported if the network depends on a configuration network",
            );
        }
        if !self.options.is_empty() {
            return ConvertError::forbidden(
                "network driver options are not supported if the network depends on a configuration network",
            );
        }
        Ok(from)
    }

    /// Returns a warning about what [`Self::into_spec`] ignores, as Docker does.
    pub fn warning(&self) -> Option<String> {
        if self.enable_ipv6 == Some(true) {
            return None;
        }
        let IpamConfig { subnet, .. } = self.ipam.as_ref()?.config.iter().find(|config| config.is_ipv6())?;
        Some(format!("the IPv6 subnet {subnet} has no effect on a network without IPv6: add --ipv6"))
    }

    pub fn into_spec(self) -> Result<CreateSpec, ConvertError> {
        if self.name.trim().is_empty() {
            return ConvertError::invalid("network name is required");
        }
        let config_from = self.check_configuration()?;
        let of_swarm = self.driver == "overlay" || self.scope == "swarm";
        let without_ipv4 = self.enable_ipv4 == Some(false) && config_from.is_empty();
        if without_ipv4 && (of_swarm || self.config_only) {
            return ConvertError::unserved("a swarm or configuration network without IPv4");
        }
        if without_ipv4 && self.enable_ipv6 != Some(true) {
            return ConvertError::invalid("IPv4 or IPv6 must be enabled");
        }
        let ipam = self.ipam.unwrap_or_default();
        if !matches!(ipam.driver.as_str(), "" | "default") {
            return ConvertError::unserved(format!("IPAM driver {:?}", ipam.driver));
        }
        let ipam_options = ipam.options.unwrap_or_default();
        let ipv6 = self.enable_ipv6 == Some(true);
        let asked_addresses = !ipam.config.is_empty();
        let (mut six, four): (Vec<_>, Vec<_>) = ipam.config.into_iter().partition(IpamConfig::is_ipv6);
        if !ipv6 {
            six.clear();
        }
        if four.len() > 1 || six.len() > 1 {
            return ConvertError::unserved("more than one subnet of an IP version on a network");
        }
        let pool6 = six.into_iter().next().map(IpamConfig::into_pool6).transpose()?;
        let config = four.into_iter().next().unwrap_or_default();
        let subnet: Option<ipnet::Ipv4Net> = parsed(&config.subnet, "subnet")?;
        if let Some(subnet) = subnet.filter(|s| s.trunc() != *s) {
            return ConvertError::invalid(format!(
                "invalid network config:\ninvalid subnet {subnet}: it should be {}",
                subnet.trunc()
            ));
        }
        let gateway: Option<Ipv4Addr> = parsed(&config.gateway, "gateway address")?;
        let ip_range: Option<ipnet::Ipv4Net> = parsed(&config.ip_range, "ip-range")?;
        if let (Some(subnet), Some(gateway)) = (subnet, gateway)
            && !subnet.contains(&gateway)
        {
            return ConvertError::invalid(format!(
                "invalid network config:\ninvalid gateway {gateway}: parent subnet is {subnet}"
            ));
        }
        let mut auxiliary = BTreeMap::new();
        for (name, text) in config.auxiliary_addresses {
            // An option of the bridge driver that sets another gateway in the containers.
            if name == "DefaultGatewayIPv4" {
                return ConvertError::unserved("the auxiliary address DefaultGatewayIPv4");
            }
            let address: Option<Ipv4Addr> = parsed(&text, "auxiliary address")?;
            let Some(address) = address.filter(|a| subnet.is_none_or(|s| s.contains(a))) else {
                let subnet = config.subnet;
                return ConvertError::invalid(format!(
                    "invalid network config:\ninvalid auxiliary address {name}: parent subnet is {subnet}"
                ));
            };
            auxiliary.insert(name, address);
        }
        if !matches!(self.scope.as_str(), "" | "local" | "swarm") {
            return ConvertError::invalid(format!("invalid network scope {:?}: use swarm or local", self.scope));
        }
        // Docker drops these settings on the way to the nodes.
        let has_own = !self.options.is_empty() || asked_addresses || !ipam_options.is_empty();
        match self.driver.as_str() {
            "overlay" if !config_from.is_empty() => ConvertError::unserved("an overlay with --config-from"),
            "overlay" if self.scope == "local" => {
                ConvertError::forbidden("cannot downgrade network scope for overlay networks")
            }
            "" | "bridge" | "macvlan" | "ipvlan" if self.ingress && !self.config_only => {
                ConvertError::forbidden("Ingress network can only be global scope network")
            }
            "" | "bridge" | "macvlan" | "ipvlan" if self.scope == "swarm" && has_own => ConvertError::invalid(format!(
                "a {} network of scope swarm has the options and addresses that each node gives it: create a network with \
                 --config-only on every node, and this one with its name as --config-from",
                self.driver
            )),
            "" | "bridge" | "macvlan" | "ipvlan" if self.scope == "swarm" && !self.config_only => {
                let driver = if self.driver.is_empty() { "bridge".to_owned() } else { self.driver };
                Ok(CreateSpec::Swarm(model::NetworkSpec {
                    name: self.name,
                    labels: self.labels,
                    driver,
                    attachable: self.attachable,
                    internal: self.internal,
                    ipv6,
                    config_from,
                    ..model::NetworkSpec::default()
                }))
            }
            "overlay" if !self.config_only => Ok(CreateSpec::Swarm(model::NetworkSpec {
                name: self.name,
                labels: self.labels,
                driver: self.driver,
                driver_options: self.options,
                attachable: self.attachable,
                internal: self.internal,
                ingress: self.ingress,
                ipv6,
                subnet,
                gateway,
                ip_range,
                auxiliary,
                pool6,
                config_from,
                ipam_options,
            })),
            driver if self.config_only || !(of_swarm || self.ingress || matches!(driver, "host" | "null")) => {
                Ok(CreateSpec::Local(LocalNetworkSpec {
                    name: self.name,
                    driver: match driver {
                        _ if self.config_only => "null".into(),
                        "" => "bridge".into(),
                        driver => driver.to_owned(),
                    },
                    config_only: self.config_only,
                    config_from,
                    labels: self.labels,
                    options: self.options,
                    internal: self.internal,
                    attachable: self.attachable,
                    subnet,
                    gateway,
                    ip_range,
                    auxiliary,
                    ipv6,
                    pool6,
                    without_ipv4,
                    ipam_options,
                    of_swarm: false,
                }))
            }
            "host" | "null" => {
                ConvertError::forbidden(format!("only one instance of \"{}\" network is allowed", self.driver))
            }
            other => ConvertError::unserved(format!("a swarm network of a plugin ({other})")),
        }
    }
}
