//! Parses a container's network mode (`HostConfig::network_mode`). The API and the records on disk hold it as text.

use skep_model::containers::container::HostConfig;

/// The network that a user has chosen for a container with `--network`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NetworkChoice<'a> {
    /// Docker's default network, `bridge`.
    DefaultBridge,
    /// Only a loopback interface.
    None,
    /// The host's network namespace.
    Host,
    /// The network namespace of another container, by its name or id.
    Container(&'a str),
    /// Any other network, by its name or id.
    Named(&'a str),
}

impl<'a> NetworkChoice<'a> {
    pub(crate) fn of(host: &'a HostConfig) -> Self {
        match host.network_mode.as_str() {
            "" | "default" | "bridge" => Self::DefaultBridge,
            "none" => Self::None,
            "host" => Self::Host,
            other => other.strip_prefix("container:").map_or(Self::Named(other), Self::Container),
        }
    }

    /// Whether the container uses a network namespace that is not its own.
    pub(crate) fn shares_namespace(self) -> bool {
        matches!(self, Self::Host | Self::Container(_))
    }

    /// Name or id of the container whose network namespace is joined.
    pub(crate) fn joined_container(self) -> Option<&'a str> {
        if let Self::Container(key) = self { Some(key) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_network_mode_has_one_meaning() {
        for (text, meaning) in [
            ("", NetworkChoice::DefaultBridge),
            ("default", NetworkChoice::DefaultBridge),
            ("bridge", NetworkChoice::DefaultBridge),
            ("none", NetworkChoice::None),
            ("host", NetworkChoice::Host),
            ("container:vpn", NetworkChoice::Container("vpn")),
            ("containers", NetworkChoice::Named("containers")),
        ] {
            let host = HostConfig { network_mode: text.to_owned(), ..HostConfig::default() };
            assert_eq!(NetworkChoice::of(&host), meaning, "{text}");
        }
    }
}
