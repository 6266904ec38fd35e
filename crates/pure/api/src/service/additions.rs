//! The extra JSON field `Skep` of a service. It shows the settings from the service's Compose file that Docker's spec
//! has no place for.
//!
//! The field is beside the spec and not inside it, so that no client takes it for something that a request can set.

use serde_json::{Map, Value, json};
use skep_model::services::service::Service;

/// Returns `None` for a service that has no such settings.
pub(super) fn shown(service: &Service) -> Option<Value> {
    let container = &service.spec.task.container;
    // The endpoint has the numbers that the allocator chose.
    let endpoint = service.endpoint.as_ref().filter(|given| Some(&given.spec) == service.spec.endpoint.as_ref());
    let ports = endpoint.map(|given| &given.ports).or(service.spec.endpoint.as_ref().map(|asked| &asked.ports));
    let ports = ports.into_iter().flatten().filter_map(|port| {
        let address = port.host_ip?.to_string();
        Some(json!({"HostIP": address, "PublishedPort": port.published_port, "Protocol": port.protocol.as_str()}))
    });
    let networks = service.spec.networks().iter().filter_map(|network| {
        let address = network.address?.to_string();
        Some(json!({"Target": network.target, "IPv4Address": address}))
    });
    let files = container.shipped.iter().map(|files| json!({"Target": files.target, "ReadOnly": !files.is_seed}));
    let task = &service.spec.task;
    let pod = task.lifecycles().zip(task.containers()).map(|(lifecycle, container)| {
        let after = Vec::from_iter(lifecycle.after.iter().map(|dependency| &dependency.container));
        json!({"Name": lifecycle.name, "Role": lifecycle.role.as_str(), "Image": container.image, "After": after})
    });
    let mut members = Map::new();
    members.extend(container.extras.as_ref().map(|extras| ("Container".to_owned(), json!(extras))));
    let lists: [(&str, Vec<Value>); 4] = [
        ("Ports", ports.collect()),
        ("Networks", networks.collect()),
        ("Files", files.collect()),
        ("Pod", pod.collect()),
    ];
    for (name, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
        members.insert(name.to_owned(), Value::Array(list));
    }
    (!members.is_empty()).then_some(Value::Object(members))
}
