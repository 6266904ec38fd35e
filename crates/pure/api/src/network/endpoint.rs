//! The JSON type for a container's connection to a network (`EndpointSettings`), and its validation.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::ConvertError;

/// `EndpointsConfig` of a create request, by network; `null` means no special settings.
pub type EndpointsConfig = BTreeMap<String, Option<EndpointSettings>>;

/// A container's endpoint on a network: settings in create and connect requests, and the result in an inspection.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointSettings {
    #[serde(rename = "IPAMConfig")]
    pub ipam_config: Option<EndpointIpam>,
    #[serde(rename = "Links")]
    pub links: Option<Vec<String>>,
    #[serde(rename = "Aliases")]
    pub aliases: Option<Vec<String>>,
    #[serde(rename = "MacAddress")]
    pub mac_address: String,
    #[serde(rename = "DriverOpts")]
    pub driver_opts: Option<BTreeMap<String, String>>,
    #[serde(rename = "GwPriority")]
    pub gw_priority: i64,
    #[serde(rename = "NetworkID")]
    pub network_id: String,
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    #[serde(rename = "Gateway")]
    pub gateway: String,
    #[serde(rename = "IPAddress")]
    pub ip_address: String,
    #[serde(rename = "IPPrefixLen")]
    pub ip_prefix_len: u8,
    #[serde(rename = "IPv6Gateway")]
    pub ipv6_gateway: String,
    #[serde(rename = "GlobalIPv6Address")]
    pub global_ipv6_address: String,
    #[serde(rename = "GlobalIPv6PrefixLen")]
    pub global_ipv6_prefix_len: u8,
    #[serde(rename = "DNSNames")]
    pub dns_names: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointIpam {
    #[serde(rename = "IPv4Address", skip_serializing_if = "String::is_empty")]
    pub ipv4_address: String,
    #[serde(rename = "IPv6Address", skip_serializing_if = "String::is_empty")]
    pub ipv6_address: String,
    #[serde(rename = "LinkLocalIPs", skip_serializing_if = "Vec::is_empty")]
    pub link_local_ips: Vec<String>,
}

impl EndpointSettings {
    /// Converts the settings for `network`. Fails if an endpoint here cannot have one of them.
    pub fn into_request(self, network: String) -> Result<skep_model::worker::sandbox::EndpointRequest, ConvertError> {
        let ipam = self.ipam_config.unwrap_or_default();
        let link_local = ipam.link_local_ips.iter().map(|text| match text.parse() {
            Ok(IpAddr::V4(address)) if address.is_link_local() => Ok(address.into()),
            Ok(IpAddr::V6(address)) if address.is_unicast_link_local() => Ok(address.into()),
            _ => ConvertError::invalid(format!("invalid link-local IP address: {text}")),
        });
        let links = self.links.unwrap_or_default();
        if let Some(error) = links.iter().find_map(|link| skep_model::worker::sandbox::parse_link(link).err()) {
            return Err(ConvertError::Invalid(error));
        }
        let address = match ipam.ipv4_address.as_str() {
            "" => None,
            text => Some(text.parse().map_err(|_| ConvertError::Invalid(format!("invalid IPv4 address: {text}")))?),
        };
        let address6 = match ipam.ipv6_address.as_str() {
            "" => None,
            text => Some(text.parse().map_err(|_| ConvertError::Invalid(format!("invalid IPv6 address: {text}")))?),
        };
        let mac = if self.mac_address.is_empty() { None } else { Some(parse_mac(&self.mac_address)?) };
        let request = skep_model::worker::sandbox::EndpointRequest {
            network,
            aliases: self.aliases.unwrap_or_default(),
            links,
            address,
            address6,
            mac,
            driver_options: self.driver_opts.unwrap_or_default(),
            gateway_priority: self.gw_priority,
            link_local: link_local.collect::<Result<_, _>>()?,
            made_from: None,
        };
        request.interface_name().and(request.sysctls("")).map_err(ConvertError::Invalid)?;
        Ok(request)
    }
}

/// Formats a MAC address, as `02:42:ac:11:00:02`.
pub fn mac_text(mac: [u8; 6]) -> String {
    mac.map(|b| format!("{b:02x}")).join(":")
}

pub fn parse_mac(text: &str) -> Result<[u8; 6], ConvertError> {
    let bad = || ConvertError::Invalid(format!("invalid MAC address: {text}"));
    let bytes: Vec<u8> =
        text.split([':', '-']).map(|p| u8::from_str_radix(p, 16).map_err(|_| bad())).collect::<Result<_, _>>()?;
    bytes.try_into().map_err(|_| bad())
}
