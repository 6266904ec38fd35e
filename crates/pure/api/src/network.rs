//! JSON types of the Docker API for networks. Docker has two forms of a network: one in the responses of `/networks`,
//! and another inside a task's network attachment.

use std::collections::BTreeMap;
use std::fmt::Display;

use ipnet::Ipv6Net;
use serde::{Deserialize, Serialize};
use skep_model::Labels;
use skep_model::networking::network as model;
use skep_model::worker::sandbox::LocalNetwork;

use crate::service::VolumeDriver;
use crate::{GoTime, ObjectVersion, is_default};

mod create;
mod endpoint;
pub use create::CreateSpec;
pub use endpoint::{EndpointIpam, EndpointSettings, EndpointsConfig, mac_text, parse_mac};

/// Item of the response to `GET /networks`, and the response of an inspection.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkResource {
    pub name: String,
    pub id: String,
    pub created: GoTime,
    pub scope: String,
    pub driver: String,
    #[serde(rename = "EnableIPv4")]
    pub enable_ipv4: bool,
    #[serde(rename = "EnableIPv6")]
    pub enable_ipv6: bool,
    #[serde(rename = "IPAM")]
    pub ipam: Ipam,
    pub internal: bool,
    pub attachable: bool,
    pub ingress: bool,
    pub config_from: ConfigFrom,
    pub config_only: bool,
    pub containers: BTreeMap<String, EndpointResource>,
    pub options: BTreeMap<String, String>,
    pub labels: Labels,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<PeerInfo>,
    /// Endpoints by service, with `verbose=true`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub services: BTreeMap<String, ServiceInfo>,
    /// In an inspection, since API 1.52.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<serde_json::Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Ipam {
    pub driver: String,
    pub options: Option<BTreeMap<String, String>>,
    pub config: Vec<IpamConfig>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IpamConfig {
    #[serde(rename = "Subnet", skip_serializing_if = "String::is_empty")]
    pub subnet: String,
    #[serde(rename = "IPRange", alias = "Range", skip_serializing_if = "String::is_empty")]
    pub ip_range: String,
    #[serde(rename = "Gateway", skip_serializing_if = "String::is_empty")]
    pub gateway: String,
    #[serde(rename = "AuxiliaryAddresses", skip_serializing_if = "BTreeMap::is_empty")]
    pub auxiliary_addresses: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConfigFrom {
    pub network: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointResource {
    #[serde(rename = "Name")]
    pub name: String,
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    #[serde(rename = "MacAddress")]
    pub mac_address: String,
    #[serde(rename = "IPv4Address")]
    pub ipv4_address: String,
    #[serde(rename = "IPv6Address")]
    pub ipv6_address: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerInfo {
    #[serde(rename = "Name")]
    pub name: String,
    #[serde(rename = "IP")]
    pub ip: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceInfo {
    #[serde(rename = "VIP")]
    pub vip: String,
    #[serde(rename = "Ports")]
    pub ports: Vec<String>,
    #[serde(rename = "LocalLBIndex")]
    pub local_lb_index: i64,
    #[serde(rename = "Tasks")]
    pub tasks: Vec<ServiceTask>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceTask {
    #[serde(rename = "Name")]
    pub name: String,
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    #[serde(rename = "EndpointIP")]
    pub endpoint_ip: String,
    #[serde(rename = "Info")]
    pub info: BTreeMap<String, String>,
}

/// `swarm.Network`, as in task attachments.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmNetwork {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub created_at: GoTime,
    pub updated_at: GoTime,
    pub spec: SwarmNetworkSpec,
    pub driver_state: VolumeDriver,
    #[serde(rename = "IPAMOptions", skip_serializing_if = "Option::is_none")]
    pub ipam_options: Option<IpamOptions>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmNetworkSpec {
    pub name: String,
    pub labels: Labels,
    pub driver_configuration: VolumeDriver,
    #[serde(rename = "IPv6Enabled", skip_serializing_if = "is_default")]
    pub ipv6_enabled: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub internal: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub attachable: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub ingress: bool,
    #[serde(rename = "IPAMOptions")]
    pub ipam_options: IpamOptions,
    #[serde(skip_serializing_if = "is_default")]
    pub config_from: ConfigFrom,
    pub scope: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IpamOptions {
    pub driver: VolumeDriver,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub configs: Vec<IpamConfig>,
}

/// Body of `POST /networks/create`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CreateRequest {
    pub name: String,
    pub check_duplicate: bool,
    pub driver: String,
    pub scope: String,
    #[serde(rename = "EnableIPv4")]
    pub enable_ipv4: Option<bool>,
    #[serde(rename = "EnableIPv6")]
    pub enable_ipv6: Option<bool>,
    #[serde(rename = "IPAM")]
    pub ipam: Option<Ipam>,
    pub internal: bool,
    pub attachable: bool,
    pub ingress: bool,
    pub config_only: bool,
    pub config_from: Option<ConfigFrom>,
    pub options: BTreeMap<String, String>,
    pub labels: Labels,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CreateResponse {
    pub id: String,
    pub warning: String,
}

/// Body of `POST /networks/{id}/connect`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConnectRequest {
    pub container: String,
    pub endpoint_config: Option<EndpointSettings>,
}

/// Body of `POST /networks/{id}/disconnect`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DisconnectRequest {
    pub container: String,
    pub force: bool,
}

impl From<&model::Network> for NetworkResource {
    fn from(network: &model::Network) -> Self {
        let mut options = network.spec.driver_options.clone();
        if let Some(allocation) = &network.allocation {
            options.insert(model::VXLAN_ID_OPTION.into(), allocation.vni.to_string());
        }
        Self {
            name: network.spec.name.clone(),
            id: network.id.to_string(),
            created: network.meta.created_at.into(),
            scope: "swarm".into(),
            driver: network.spec.driver.clone(),
            enable_ipv4: true,
            enable_ipv6: network.spec.ipv6,
            ipam: Ipam {
                driver: ipam_driver(&network.spec),
                options: Some(network.spec.ipam_options.clone()).filter(|options| !options.is_empty()),
                config: ipam_configs(network),
            },
            internal: network.spec.internal,
            attachable: network.spec.attachable,
            ingress: network.spec.ingress,
            config_from: ConfigFrom { network: network.spec.config_from.clone() },
            options,
            labels: shown_labels(network),
            ..Default::default()
        }
    }
}

/// The swarm allocates no addresses on node-local networks.
fn ipam_driver(spec: &model::NetworkSpec) -> String {
    if spec.is_node_local() { String::new() } else { "default".into() }
}

/// Omits the label that marks swarmkit's own networks. moby does not show it.
fn shown_labels(network: &model::Network) -> Labels {
    network
        .spec
        .labels
        .iter()
        .filter(|(k, _)| *k != "com.docker.swarm.internal")
        .map(|(k, v)| (k.clone(), v.clone()))
        .collect()
}

fn ipam_configs(network: &model::Network) -> Vec<IpamConfig> {
    match &network.allocation {
        Some(allocation) => {
            let four = IpamConfig {
                subnet: allocation.subnet.to_string(),
                gateway: allocation.gateway.to_string(),
                ip_range: network.spec.ip_range.map(|r| r.to_string()).unwrap_or_default(),
                auxiliary_addresses: texts(&network.spec.auxiliary),
            };
            let six = allocation.gateway6.map(|gateway| config6(gateway, network.spec.pool6.as_ref()));
            [four].into_iter().chain(six).collect()
        }
        None => asked_configs(&network.spec),
    }
}

fn asked_configs(spec: &model::NetworkSpec) -> Vec<IpamConfig> {
    let asked = spec.subnet.is_some() || spec.gateway.is_some() || spec.ip_range.is_some();
    let four = asked.then(|| IpamConfig {
        subnet: spec.subnet.map(|s| s.to_string()).unwrap_or_default(),
        gateway: spec.gateway.map(|g| g.to_string()).unwrap_or_default(),
        ip_range: spec.ip_range.map(|r| r.to_string()).unwrap_or_default(),
        auxiliary_addresses: texts(&spec.auxiliary),
    });
    let six = spec.pool6.as_ref().map(|pool| IpamConfig {
        subnet: pool.subnet.to_string(),
        gateway: pool.gateway.map(|g| g.to_string()).unwrap_or_default(),
        ip_range: pool.ip_range.map(|r| r.to_string()).unwrap_or_default(),
        auxiliary_addresses: texts(&pool.auxiliary),
    });
    four.into_iter().chain(six).collect()
}

/// IPv6 part of an IPAM configuration. `gateway` has the subnet's prefix length.
fn config6(gateway: Ipv6Net, asked: Option<&model::Ipv6Pool>) -> IpamConfig {
    IpamConfig {
        subnet: gateway.trunc().to_string(),
        gateway: gateway.addr().to_string(),
        ip_range: asked.and_then(|pool| pool.ip_range).map(|range| range.to_string()).unwrap_or_default(),
        auxiliary_addresses: asked.map(|pool| texts(&pool.auxiliary)).unwrap_or_default(),
    }
}

fn texts(auxiliary: &BTreeMap<String, impl Display>) -> BTreeMap<String, String> {
    auxiliary.iter().map(|(name, address)| (name.clone(), address.to_string())).collect()
}

impl From<&model::Network> for SwarmNetwork {
    fn from(network: &model::Network) -> Self {
        let resource = NetworkResource::from(network);
        let default_ipam = VolumeDriver { name: "default".into(), options: network.spec.ipam_options.clone() };
        Self {
            id: network.id.to_string(),
            version: ObjectVersion { index: network.meta.version },
            created_at: network.meta.created_at.into(),
            updated_at: network.meta.updated_at.into(),
            spec: SwarmNetworkSpec {
                name: network.spec.name.clone(),
                labels: shown_labels(network),
                driver_configuration: VolumeDriver {
                    name: network.spec.driver.clone(),
                    options: network.spec.driver_options.clone(),
                },
                ipv6_enabled: network.spec.ipv6,
                internal: network.spec.internal,
                attachable: network.spec.attachable,
                ingress: network.spec.ingress,
                ipam_options: IpamOptions { driver: default_ipam, configs: asked_configs(&network.spec) },
                config_from: resource.config_from,
                scope: "swarm".into(),
            },
            driver_state: VolumeDriver { name: resource.driver, options: resource.options },
            ipam_options: Some(IpamOptions {
                driver: VolumeDriver { name: resource.ipam.driver, options: network.spec.ipam_options.clone() },
                configs: resource.ipam.config,
            }),
        }
    }
}

impl From<&LocalNetwork> for NetworkResource {
    fn from(network: &LocalNetwork) -> Self {
        // A configuration network has no addresses of its own. It shows those it configures.
        let asked = &network.spec;
        let config = network.subnet.or(asked.subnet.filter(|_| asked.config_only)).map(|subnet| IpamConfig {
            subnet: subnet.to_string(),
            gateway: network.gateway.or(asked.gateway).map(|g| g.to_string()).unwrap_or_default(),
            ip_range: network.spec.ip_range.map(|r| r.to_string()).unwrap_or_default(),
            auxiliary_addresses: texts(&network.spec.auxiliary),
        });
        let config6 = network.gateway6.map(|gateway| config6(gateway, network.spec.pool6.as_ref()));
        Self {
            name: network.spec.name.clone(),
            id: network.id.to_string(),
            created: network.created_at.into(),
            scope: if network.spec.of_swarm { "swarm" } else { "local" }.into(),
            driver: network.spec.driver.clone(),
            enable_ipv4: !asked.without_ipv4,
            enable_ipv6: network.spec.ipv6,
            ipam: Ipam {
                driver: "default".into(),
                options: Some(asked.ipam_options.clone()).filter(|options| !options.is_empty()),
                config: config.into_iter().chain(config6).collect(),
            },
            internal: network.spec.internal,
            attachable: network.spec.attachable,
            options: network.spec.options.clone(),
            labels: network.spec.labels.clone(),
            config_from: ConfigFrom { network: network.spec.config_from.clone() },
            config_only: network.spec.config_only,
            ..Default::default()
        }
    }
}

/// Response to `POST /networks/prune`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct PruneReport {
    #[serde(rename = "NetworksDeleted")]
    pub networks_deleted: Option<Vec<String>>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConvertError;
    use crate::go_json;

    #[test]
    fn the_clis_create_request_is_decoded() {
        let body = br#"{"Driver":"overlay","Scope":"","EnableIPv6":false,"IPAM":{"Driver":"default","Options":{},"Config":[{"Subnet":"10.9.0.0/24"}]},
            "Internal":false,"Attachable":true,"Ingress":false,"ConfigOnly":false,"ConfigFrom":null,"Options":{},"Labels":{"a":"b"},"Name":"mynet"}"#;
        let CreateSpec::Swarm(spec) = go_json::decode::<CreateRequest>(body).unwrap().into_spec().unwrap() else {
            panic!()
        };
        assert_eq!(spec.subnet, Some("10.9.0.0/24".parse().unwrap()));
        assert!(spec.attachable);
        let body = br#"{"Name":"s","EnableIPv6":true,"IPAM":{"Config":[{"Subnet":"fd00::/64","Gateway":"fd00::9"},{"Subnet":"10.1.0.0/24"}]}}"#;
        let CreateSpec::Local(spec) = go_json::decode::<CreateRequest>(body).unwrap().into_spec().unwrap() else {
            panic!()
        };
        let pool6 = spec.pool6.unwrap();
        assert_eq!((spec.ipv6, spec.subnet), (true, Some("10.1.0.0/24".parse().unwrap())));
        assert_eq!((pool6.subnet, pool6.gateway), ("fd00::/64".parse().unwrap(), Some("fd00::9".parse().unwrap())));
        let body = br#"{"Name":"b","Driver":"bridge","IPAM":{"Driver":"default","Config":[]}}"#;
        assert!(matches!(go_json::decode::<CreateRequest>(body).unwrap().into_spec(), Ok(CreateSpec::Local(_))));
    }

    #[test]
    fn driver_options_and_the_daemons_defaults_choose_the_ip_versions_that_a_request_leaves_open() {
        let on = r#""Options":{"com.docker.network.enable_ipv6":"true"}"#;
        let subnet = r#""IPAM":{"Config":[{"Subnet":"fd00::/64"}]}"#;
        let defaults = [("macvlan".into(), [("com.docker.network.enable_ipv6".into(), "1".into())].into())].into();
        let versions = |members: &str| {
            let request: CreateRequest = go_json::decode(format!(r#"{{"Name":"a",{members}}}"#).as_bytes()).unwrap();
            match request.with_ip_versions(&defaults).and_then(CreateRequest::into_spec) {
                Ok(CreateSpec::Local(spec)) => Some((!spec.without_ipv4, spec.ipv6)),
                _ => None,
            }
        };
        for (members, expected) in [
            (format!("{on},{subnet}"), Some((true, true))),
            (format!(r#"{on},{subnet},"EnableIPv6":false"#), Some((true, true))),
            (format!(r#"{on},"EnableIPv6":false"#), Some((true, false))),
            (format!(r#"{},"EnableIPv6":true"#, on.replace("v6", "v4").replace("true", "0")), Some((false, true))),
            (r#""Driver":"macvlan""#.to_owned(), Some((true, true))),
            (r#""Driver":"bridge""#.to_owned(), Some((true, false))),
            (on.replace("true", "maybe"), None),
        ] {
            assert_eq!(versions(&members), expected, "{members}");
        }
    }

    #[test]
    fn an_overlay_shows_its_ipam_options_also_in_a_task() {
        let body = br#"{"Name":"a","Driver":"overlay","IPAM":{"Options":{"k":"v"}}}"#;
        let CreateSpec::Swarm(spec) = go_json::decode::<CreateRequest>(body).unwrap().into_spec().unwrap() else {
            panic!()
        };
        let network = model::Network::new("n".parse().unwrap(), spec);
        assert_eq!(NetworkResource::from(&network).ipam.options.unwrap()["k"], "v");
        let in_task = SwarmNetwork::from(&network);
        assert_eq!(in_task.spec.ipam_options.driver.options["k"], "v");
        assert_eq!(in_task.ipam_options.unwrap().driver.options["k"], "v");
    }

    #[test]
    fn refusals() {
        let refused = |body: &str| go_json::decode::<CreateRequest>(body.as_bytes()).unwrap().into_spec().unwrap_err();
        assert!(matches!(refused(r#"{"Name":"a","Driver":"weave","Scope":"swarm"}"#), ConvertError::Unserved(_)));
        assert!(matches!(refused(r#"{"Driver":"overlay"}"#), ConvertError::Invalid(_)));
        for config in [
            r#"{"Subnet":"fd00::1/64"}"#,
            r#"{"Subnet":"fd00::/64","Gateway":"fd01::1"}"#,
            r#"{"Subnet":"fd00::/64","AuxiliaryAddresses":{"b":"fd01::1"}}"#,
            r#"{"IPRange":"fd00::/80"}"#,
        ] {
            let body = format!(r#"{{"Name":"a","EnableIPv6":true,"IPAM":{{"Config":[{config}]}}}}"#);
            assert!(matches!(refused(&body), ConvertError::Invalid(_)), "{body}");
        }
        assert!(matches!(
            refused(r#"{"Name":"a","IPAM":{"Config":[{"Subnet":"10.0.0.0/24","Gateway":"10.1.0.1"}]}}"#),
            ConvertError::Invalid(_)
        ));
        let auxiliary =
            r#"{"Name":"a","IPAM":{"Config":[{"Subnet":"10.0.0.0/24","AuxiliaryAddresses":{"b":"10.1.0.1"}}]}}"#;
        assert!(matches!(refused(auxiliary), ConvertError::Invalid(_)));
    }

    #[test]
    fn macs() {
        assert_eq!(mac_text([2, 0x42, 0xac, 17, 0, 2]), "02:42:ac:11:00:02");
        assert_eq!(parse_mac("02:42:ac:11:00:02").unwrap(), [2, 0x42, 0xac, 17, 0, 2]);
        assert!(parse_mac("02:42").is_err());
    }

    #[test]
    fn an_ipv6_subnet_on_a_network_without_ipv6_is_ignored_with_a_warning() {
        let request: CreateRequest =
            go_json::decode(br#"{"Name":"a","IPAM":{"Config":[{"Subnet":"fd00::/64"}]}}"#).unwrap();
        assert!(request.warning().unwrap().contains("fd00::/64 has no effect"));
        assert!(matches!(request.into_spec(), Ok(CreateSpec::Local(spec)) if !spec.ipv6 && spec.pool6.is_none()));
    }
}
