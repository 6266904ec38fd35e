//! Checks a service's constraints against a node. All must hold.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::nodes::constraint::Constraint;
use crate::nodes::node::{Node, Role, normal_architecture};

/// A constraint with a parsed key. Keys are case-insensitive except for the names of labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    subject: Subject,
    equal: bool,
    value: String,
    /// The whole constraint, as the label of a node that stands in for others has it.
    text: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Subject {
    Id,
    Hostname,
    Ip,
    Role,
    Os,
    Architecture,
    NodeLabel(String),
    EngineLabel(String),
    /// Matches no node.
    Unknown,
}

impl From<Constraint> for Check {
    fn from(constraint: Constraint) -> Self {
        let text = constraint.to_string();
        let Constraint { key, equal, value } = constraint;
        let label = |prefix: &str| match key.get(..prefix.len()) {
            Some(head) if head.eq_ignore_ascii_case(prefix) => Some(key[prefix.len()..].to_owned()),
            _ => None,
        };
        let subject = match key.to_lowercase().as_str() {
            "node.id" => Subject::Id,
            "node.hostname" => Subject::Hostname,
            "node.ip" => Subject::Ip,
            "node.role" => Subject::Role,
            "node.platform.os" => Subject::Os,
            "node.platform.arch" => Subject::Architecture,
            _ => match (label("node.labels."), label("engine.labels.")) {
                (Some(name), _) => Subject::NodeLabel(name),
                (_, Some(name)) => Subject::EngineLabel(name),
                (None, None) => Subject::Unknown,
            },
        };
        Self { subject, equal, value, text }
    }
}

impl Check {
    pub fn holds(&self, node: &Node) -> bool {
        self.is_met_by(node) || node.stands_in_for().any(|inherited| inherited == self.text)
    }

    fn is_met_by(&self, node: &Node) -> bool {
        let description = &node.description;
        match &self.subject {
            Subject::Id => self.matches(node.id.as_str()),
            Subject::Hostname => self.matches(&description.hostname),
            Subject::Ip => self.matches_address(node.status.address),
            Subject::Role => self.matches(match node.role {
                Role::Manager => "manager",
                Role::Worker => "worker",
            }),
            Subject::Os => self.matches(&description.os),
            Subject::Architecture => {
                (normal_architecture(&description.architecture) == normal_architecture(&self.value)) == self.equal
            }
            // A missing label has an empty value.
            Subject::NodeLabel(name) => self.matches(node.spec.labels.get(name).map_or("", String::as_str)),
            Subject::EngineLabel(name) => self.matches(description.engine_labels.get(name).map_or("", String::as_str)),
            Subject::Unknown => false,
        }
    }

    fn matches(&self, actual: &str) -> bool {
        (actual.to_lowercase() == self.value.to_lowercase()) == self.equal
    }

    /// Compares with an address or a subnet. Any other value matches no node.
    fn matches_address(&self, actual: Option<IpAddr>) -> bool {
        if let Ok(address) = self.value.parse::<IpAddr>() {
            (actual == Some(address)) == self.equal
        } else if let Ok(network) = self.value.parse::<IpNet>() {
            actual.is_some_and(|a| network.contains(&a)) == self.equal
        } else {
            false
        }
    }
}
