//! Validates Services, endpoints, Ingresses and `NetworkPolicies`.

use std::collections::BTreeSet;

use super::field::{Field, unique};
use super::{metadata, names};

pub(super) fn service(spec: &Field<'_>) {
    let (service_type, address) = (spec.at("type"), spec.at("clusterIP"));
    service_type.one_of(&["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"]);
    spec.at("sessionAffinity").one_of(&["ClientIP", "None"]);
    spec.present("externalTrafficPolicy internalTrafficPolicy")
        .iter()
        .for_each(|policy| policy.one_of(&["Cluster", "Local"]));
    metadata::labels(&spec.at("selector"));
    spec.at("sessionAffinityConfig.clientIP.timeoutSeconds").within(1..=86_400);
    spec.at("externalIPs").all_follow(names::address);
    spec.at("loadBalancerSourceRanges").all_follow(|range| names::subnet(range.trim()));
    match (service_type.text(), address.text()) {
        ("ExternalName", _) => {
            spec.at("externalName").required().follows(|name| names::subdomain(name.trim_end_matches('.')))
        }
        (other, "None") => {
            address.invalid_if(other != "ClusterIP", &format!("may not be set to 'None' for {other} services"))
        }
        _ => {
            address.follows(names::address);
            spec.at("ports").required();
        }
    }
    let was_set = address.old.is_some_and(|old| !old.is_null());
    address.invalid_if(was_set && address.is_set() && address.is_changed(), "may not change once set");

    let ports = spec.at("ports").items();
    unique(&ports, "name");
    let mut seen = BTreeSet::new();
    for port in &ports {
        let name = port.at("name");
        name.required_if(ports.len() > 1 && !name.is_set(), "");
        name.follows(names::dns_label);
        port.at("port").required();
        port.at("appProtocol").follows(names::qualified);
        port.present("port targetPort nodePort").iter().for_each(Field::port);
        port.at("protocol").protocol();
        if !seen.insert((port.value["port"].as_i64(), port.at("protocol").text())) {
            port.fail("FieldValueDuplicate", format!("Duplicate value: {}", port.value));
        }
    }
}

pub(super) fn endpoints(endpoints: &Field<'_>) {
    for subset in endpoints.at("subsets").items() {
        let lists = subset.present("addresses notReadyAddresses");
        subset.required_if(lists.is_empty(), "must specify `addresses` or `notReadyAddresses`");
        for address in lists.iter().flat_map(Field::items) {
            address.at("ip").required().follows(names::endpoint);
            address.at("hostname").follows(names::dns_label);
        }
        let ports = subset.at("ports").items();
        for port in &ports {
            port.at("name").required_if(ports.len() > 1 && !port.at("name").is_set(), "");
            port.at("port").required();
            endpoint_port(port);
        }
    }
}

pub(super) fn endpoint_slice(slice: &Field<'_>) {
    let family = slice.at("addressType");
    family.required().one_of(&["FQDN", "IPv4", "IPv6"]);
    family.immutable();
    let rule = if family.text() == "FQDN" { names::search_domain } else { names::endpoint };
    for endpoint in slice.at("endpoints").items() {
        endpoint.at("addresses").required().all_follow(rule);
        endpoint.at("hostname").follows(names::dns_label);
    }
    let ports = slice.at("ports").items();
    unique(&ports, "name");
    ports.iter().for_each(endpoint_port);
}

fn endpoint_port(port: &Field<'_>) {
    port.at("name").follows(names::dns_label);
    port.at("port").port();
    port.at("protocol").protocol();
}

fn backend(backend: &Field<'_>) {
    backend.union("service resource", "backend");
    for service in backend.present("service") {
        service.at("name").required().follows(names::service_name);
        service.at("port").union("name number", "port name or number");
        service.present("port.name port.number").iter().for_each(Field::port);
    }
}

pub(super) fn ingress(spec: &Field<'_>) {
    spec.invalid_if(
        spec.present("defaultBackend rules").is_empty(),
        "either `defaultBackend` or `rules` must be specified",
    );
    spec.present("defaultBackend").iter().for_each(backend);
    spec.at("ingressClassName").follows(names::subdomain);
    for tls in spec.at("tls").items() {
        tls.at("hosts").all_follow(names::host_pattern);
        tls.at("secretName").follows(names::subdomain);
    }
    for rule in spec.at("rules").items() {
        rule.at("host").follows(names::host_pattern);
        for entry in rule.present("http").iter().flat_map(|http| http.at("paths").required().items()) {
            let (path, path_type) = (entry.at("path"), entry.at("pathType"));
            path_type.required().one_of(&["Exact", "ImplementationSpecific", "Prefix"]);
            let is_needed = path.is_set() || matches!(path_type.text(), "Exact" | "Prefix");
            path.invalid_if(is_needed && !path.text().starts_with('/'), "must be an absolute path");
            backend(&entry.at("backend"));
        }
    }
}

pub(super) fn policy(spec: &Field<'_>) {
    metadata::selector(&spec.at("podSelector"));
    spec.at("policyTypes").items().iter().for_each(|direction| direction.required().one_of(&["Ingress", "Egress"]));
    for rule in spec.present("ingress egress").iter().flat_map(Field::items) {
        for port in rule.at("ports").items() {
            port.at("protocol").protocol();
            port.at("port").port();
            port.at("endPort").port();
            for last in port.present("endPort") {
                let is_range = port.value["port"].as_i64().is_some_and(|first| Some(first) <= last.value.as_i64());
                last.invalid_if(!is_range, "must be greater than or equal to a numeric `port`");
            }
        }
        for peer in rule.present("from to").iter().flat_map(Field::items) {
            let (selectors, block) = (peer.present("podSelector namespaceSelector"), peer.at("ipBlock"));
            selectors.iter().for_each(metadata::selector);
            peer.required_if(selectors.is_empty() && !block.is_set(), "must specify a peer");
            if block.is_set() {
                peer.forbidden_if(!selectors.is_empty(), "may not specify both ipBlock and another peer");
                block.at("cidr").required().follows(names::subnet);
                block.at("except").items().iter().for_each(|subnet| subnet.required().follows(names::subnet));
            }
        }
    }
}
