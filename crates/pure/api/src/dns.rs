//! Validates the DNS servers that a request gives to a container or a service.

use skep_model::networking::dns::{invalid_name_server, is_name_server};

use crate::ConvertError;

/// Returns the name servers of a request without empty ones. Refuses one that is no address.
pub(crate) fn name_servers(mut servers: Vec<String>) -> Result<Vec<String>, ConvertError> {
    servers.retain(|server| !server.is_empty());
    match servers.iter().find(|server| !is_name_server(server)) {
        Some(server) => ConvertError::invalid(invalid_name_server(&format!("{server:?}"))),
        None => Ok(servers),
    }
}
