//! Builds the spec of Docker's default network (`docker0`) from the daemon's options, such as `bip`. If the bridge
//! exists already, the network keeps the bridge's subnet by default.

use ipnet::Ipv4Net;
use skep_model::worker::sandbox::LocalNetworkSpec;

use super::{DEFAULT_BRIDGE, DEFAULT_NETWORK, Stored, option};
use crate::config::NetConfig;

/// Returns the wanted network, with the options that tools expect to see. `there` has the addresses of a bridge that
/// another program made, usually dockerd. The network keeps that subnet, because users have it in their own
/// configuration.
pub(crate) fn spec(config: &NetConfig, there: &[Ipv4Net]) -> LocalNetworkSpec {
    let options = [
        (option::DEFAULT_BRIDGE, "true".to_owned()),
        (option::ICC, config.icc.to_string()),
        (option::MASQUERADE, config.ip_masq.to_string()),
        (option::HOST_BINDING, config.publish_address.to_string()),
        (option::LINK_NAME, DEFAULT_BRIDGE.to_owned()),
        (option::MTU, config.mtu.filter(|mtu| *mtu > 0).unwrap_or(1500).to_string()),
    ];
    let range = config.fixed_cidr.map(|range| range.trunc());
    let found = there.iter().find(|address| range.is_none_or(|range| address.contains(&range)));
    let address = config.bip.or(found.copied());
    LocalNetworkSpec {
        name: DEFAULT_NETWORK.to_owned(),
        driver: "bridge".to_owned(),
        options: options.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        subnet: address.map(|address| address.trunc()).or(range),
        gateway: address.map(|address| address.addr()),
        ip_range: range,
        ..LocalNetworkSpec::default()
    }
}

/// Change to the existing network.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Change {
    /// Keep the network and store this spec.
    Keep(LocalNetworkSpec),
    /// Make the network anew, because its addresses change.
    Replace(LocalNetworkSpec),
}

/// Compares the network with the wanted spec. Without addresses in the spec, the network keeps its own.
pub(crate) fn change_for(stored: &Stored, wanted: LocalNetworkSpec) -> Change {
    let network = &stored.network;
    let fits = wanted.subnet.is_none_or(|subnet| network.subnet == Some(subnet))
        && wanted.gateway.is_none_or(|gateway| network.gateway == Some(gateway));
    if !fits {
        return Change::Replace(wanted);
    }
    Change::Keep(LocalNetworkSpec { subnet: network.spec.subnet, gateway: network.spec.gateway, ..wanted })
}

#[cfg(test)]
mod tests {
    use skep_model::Timestamp;

    use super::*;
    use crate::bridge::Networks;

    fn net(text: &str) -> Ipv4Net {
        text.parse().unwrap()
    }

    fn config() -> NetConfig {
        NetConfig::new("", "", "", |_, _| skep_model::networking::dns::Answer::NoData)
    }

    fn stored(config: &NetConfig, there: &[Ipv4Net]) -> Stored {
        let id = "1".repeat(64).parse().unwrap();
        Networks::new(&[]).plan(spec(config, there), id, Timestamp::ZERO, &[]).unwrap()
    }

    #[test]
    fn an_existing_bridge_keeps_its_subnet_unless_options_name_another() {
        let there = [net("172.17.0.1/16"), net("172.30.5.1/24")];
        let gateway = |config: &NetConfig, there: &[Ipv4Net]| stored(config, there).gateway_net().unwrap().to_string();
        assert_eq!(gateway(&config(), &there[1..]), "172.30.5.1/24");
        assert_eq!(gateway(&config(), &[]), "172.17.0.1/16");
        let bip = NetConfig { bip: Some(net("10.9.8.7/24")), ..config() };
        assert_eq!(gateway(&bip, &there), "10.9.8.7/24");
        let range = NetConfig { fixed_cidr: Some(net("172.30.5.128/25")), ..config() };
        assert_eq!(gateway(&range, &there), "172.30.5.1/24");
        assert_eq!(gateway(&range, &[]), "172.30.5.129/25");
    }

    #[test]
    fn options_change_in_place_but_new_addresses_need_a_new_network() {
        let before = stored(&config(), &[]);
        let narrow = NetConfig { mtu: Some(1400), icc: false, ..config() };
        let Change::Keep(spec_of_narrow) = change_for(&before, spec(&narrow, &[])) else {
            panic!("its addresses are the same")
        };
        assert_eq!(spec_of_narrow.options[option::MTU], "1400");
        assert_eq!(spec_of_narrow.options[option::ICC], "false");
        assert_eq!(change_for(&before, spec(&config(), &[])), Change::Keep(before.network.spec.clone()));
        let bip = NetConfig { bip: Some(net("10.9.8.7/24")), ..config() };
        assert!(matches!(change_for(&before, spec(&bip, &[])), Change::Replace(_)));
        assert!(matches!(change_for(&stored(&bip, &[]), spec(&config(), &[])), Change::Keep(_)));
    }
}
