//! Published ports and network attachments, which both services and tasks have.

use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    /// Its number in an IP header.
    pub fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

impl std::fmt::Display for Protocol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PublishMode {
    #[default]
    Ingress,
    Host,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct PortConfig {
    pub name: String,
    pub protocol: Protocol,
    pub target_port: u16,
    /// 0 lets the allocator choose from `AUTO_PORT_FIRST..=AUTO_PORT_LAST`.
    pub published_port: u16,
    pub mode: PublishMode,
    /// The only address at which the port answers; `None` is every address. An ingress port can have a loopback
    /// address, and then answers on the loopback of every host. A host port's task runs on a node that has the address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_ip: Option<IpAddr>,
}

impl PortConfig {
    pub fn is_on_loopback(&self) -> bool {
        self.host_ip.is_some_and(|address| address.is_loopback())
    }

    /// The host's part of `HOST:PORT`: the address, or `*` for all.
    pub fn host_text(&self) -> String {
        match self.host_ip {
            None => "*".to_owned(),
            Some(IpAddr::V4(address)) => address.to_string(),
            Some(IpAddr::V6(address)) => format!("[{address}]"),
        }
    }

    /// The address that a host binds for this port; `None` is all. The mesh binds all, also for a loopback port.
    pub fn bound_address(&self) -> Option<IpAddr> {
        self.host_ip.filter(|address| self.mode == PublishMode::Host && !address.is_unspecified())
    }
}

/// A network a service's tasks join.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAttachmentConfig {
    /// Network id; the server resolves names before a spec is stored, as moby does.
    pub target: String,
    #[serde(default)]
    pub aliases: Vec<String>,
    #[serde(default)]
    pub driver_options: std::collections::BTreeMap<String, String>,
    /// Fixed address of the service's only task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
}
