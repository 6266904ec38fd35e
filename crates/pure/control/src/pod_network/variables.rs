//! The environment variables by which Kubernetes tells a container of Services.

use skep_model::kubernetes::services::API_SERVICE;
use skep_store::View;

use super::services::Services;

/// Returns those of the API and of the namespace's Services. An empty namespace has none.
pub(crate) fn service_variables(view: &View, namespace: &str) -> Vec<String> {
    let mut variables = Vec::new();
    for (key, service) in &Services::of(view).0 {
        let Some((_, name)) = key.split_once('/').filter(|(own, _)| *own == namespace || key == API_SERVICE) else {
            continue;
        };
        let Some((address, first)) = service.spec.address.zip(service.spec.ports.first()) else { continue };
        let mut add = |suffix: &str, value: String| {
            variables.push(format!("{}={value}", format!("{name}_{suffix}").to_uppercase().replace('-', "_")));
        };
        add("SERVICE_HOST", address.to_string());
        add("SERVICE_PORT", first.port.to_string());
        add("PORT", format!("{}://{address}:{}", first.protocol, first.port));
        for port in &service.spec.ports {
            let (number, protocol) = (port.port, port.protocol);
            if !port.name.is_empty() {
                add(&format!("SERVICE_PORT_{}", port.name), number.to_string());
            }
            let link = format!("PORT_{number}_{protocol}");
            add(&link, format!("{protocol}://{address}:{number}"));
            add(&format!("{link}_PROTO"), protocol.to_string());
            add(&format!("{link}_PORT"), number.to_string());
            add(&format!("{link}_ADDR"), address.to_string());
        }
    }
    variables
}
