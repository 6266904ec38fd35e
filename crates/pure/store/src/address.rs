//! An index of the IP addresses in use on each network, by tasks, services, nodes and attached containers.
//!
//! The store uses the index to refuse a duplicate address. Each network also remembers the last address that was given
//! out. The search for a free address starts after that one, so a freed address is not reused at once.

use std::net::Ipv4Addr;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use skep_model::{ContainerId, NodeId, ServiceId, TaskId};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AddressOwner {
    /// A VIP.
    Service(ServiceId),
    Task(TaskId),
    /// A node's own address (ingress).
    Node(NodeId),
    /// A container that is no task.
    Container(ContainerId),
}

/// The addresses of one network.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Addresses {
    pub(crate) held: OrdMap<Ipv4Addr, AddressOwner>,
    pub(crate) cursor: Option<Ipv4Addr>,
}

impl Addresses {
    pub fn owner(&self, address: Ipv4Addr) -> Option<&AddressOwner> {
        self.held.get(&address)
    }

    pub fn iter(&self) -> impl Iterator<Item = (Ipv4Addr, &AddressOwner)> {
        self.held.iter().map(|(a, o)| (*a, o))
    }

    pub fn len(&self) -> usize {
        self.held.len()
    }

    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// The address given last. The search for the next one starts after it.
    pub fn cursor(&self) -> Option<Ipv4Addr> {
        self.cursor
    }
}
