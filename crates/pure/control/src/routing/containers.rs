//! Selects the standalone containers (`docker run`) to which skep's proxy on the same host routes requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_model::nodes::node::Node;
use skep_model::routing::proxy::{ContainerTarget, RoutedContainer, RoutedService};
use skep_model::{NodeId, ServiceId};
use skep_routes::containers;
use skep_routes::settings::Settings;
use skep_store::View;

/// Containers by their number in the form of an id. The ids of services are random, and so never this small.
pub type OfNode = BTreeMap<ServiceId, Arc<RoutedService>>;

/// Containers beside another proxy are left to it, unless the built-in one is switched on or replaces it.
pub(super) fn select(view: &View, settings: &Settings, replaced: Option<&str>) -> BTreeMap<NodeId, OfNode> {
    let is_rival = |container: &RoutedContainer| container.is_other_proxy && Some(&*container.name) != replaced;
    let nodes =
        view.nodes().filter(|node| settings.enabled.is_some() || !node.description.containers.iter().any(is_rival));
    let of_node = |node: &Node| -> OfNode {
        let candidates = node.description.containers.iter().filter(|container| Some(&*container.name) != replaced);
        let routed = candidates.filter_map(|container| routed(view, node, container, settings));
        (0..).map(ServiceId::from_bits).zip(routed.map(Arc::new)).collect()
    };
    nodes.map(|node| (node.id.clone(), of_node(node))).filter(|(_, routed)| !routed.is_empty()).collect()
}

fn routed(view: &View, node: &Node, container: &RoutedContainer, settings: &Settings) -> Option<RoutedService> {
    let labels = Some(containers::labels(container, settings)).filter(|labels| !labels.is_empty())?;
    let (network, address) = containers::address(container, settings)?;
    let overlay = view.networks().find(|known| {
        let is_attached = known.attachments.values().any(|own| own.node_id == node.id && own.address == Some(address));
        known.spec.name == *network && !known.spec.is_node_local() && is_attached
    });
    let is_trusted = node.manager.is_some() || containers::trusts(settings, node.id.as_str());
    let compose_service = container.labels.get("com.docker.compose.service");
    Some(RoutedService {
        // No service's name has a colon. A dot would split the keys that are made of the name.
        name: format!("{}:{}", container.name, node.description.hostname).replace(['.', '@'], "-"),
        stack: format!("{}:", container.labels.get("com.docker.compose.project").map_or("", String::as_str)),
        aliases: compose_service.into_iter().chain([&container.name]).cloned().collect(),
        labels,
        network: overlay.map(|overlay| overlay.id.clone()),
        port: container.port,
        container: Some(ContainerTarget { address, is_trusted }),
        ..RoutedService::default()
    })
}

#[cfg(test)]
mod tests {
    use skep_model::Labels;
    use skep_routes::Files;

    use super::*;

    fn container(labels: &[(&str, &str)], is_trusted: bool) -> RoutedService {
        let labels: Labels =
            labels.iter().map(|(key, value)| (format!("traefik.{key}"), (*value).to_owned())).collect();
        let reported =
            RoutedContainer { name: "my_app".into(), labels, port: Some(3000), ..RoutedContainer::default() };
        RoutedService {
            name: "my_app:node".into(),
            labels: containers::labels(&reported, &Settings::parse(&Labels::new(), &Files::new())),
            container: Some(ContainerTarget { address: [172, 17, 0, 2].into(), is_trusted }),
            ..RoutedService::default()
        }
    }

    #[test]
    fn a_container_that_is_only_enabled_is_served_under_its_name() {
        let config = skep_routes::compile(&Labels::new(), [&container(&[("enable", "true")], true)], &Files::new());
        let routers =
            Vec::from_iter(config.routers.iter().map(|router| (&*router.name, &*router.rule_text, router.service)));
        assert_eq!(routers, [("my-app@docker", "Host(`my-app`)", Some(0))]);
    }

    #[test]
    fn only_a_trusted_container_goes_before_a_service_and_gets_certificates() {
        let service = RoutedService {
            name: "shop".into(),
            labels: [("skep.http".to_owned(), "http://shop.test".to_owned())].into(),
            network: Some(skep_model::NetworkId::from_bits(1)),
            ..RoutedService::default()
        };
        let labels = [
            ("http.routers.a.rule", "Host(`shop.test`)"),
            ("http.routers.a.priority", "999"),
            ("http.routers.a.tls.certresolver", "le"),
        ];
        for (is_trusted, first, certificates) in [(true, "my_app:node", 1), (false, "shop", 0)] {
            let config =
                skep_routes::compile(&Labels::new(), [&service, &container(&labels, is_trusted)], &Files::new());
            assert_eq!((&*config.routers[0].owner, config.certificates.len()), (first, certificates));
        }
    }
}
