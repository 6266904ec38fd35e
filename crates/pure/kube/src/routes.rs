//! HTTP and TCP routing for Kubernetes: compiles Ingress, the Gateway API and the kinds of Istio, Traefik and
//! cert-manager to the configuration of skep's built-in proxy.

mod admission;
mod annotations;
mod attachment;
pub(crate) mod cert_manager;
mod classes;
mod gateway;
mod gateway_routes;
mod grants;
mod ingress;
pub(crate) mod istio;
mod objects;
mod public;
mod rules;
mod status;
#[cfg(test)]
mod tests;
pub(crate) mod traefik;
mod values;

pub(crate) use self::admission::note_external_name;
pub(crate) use self::classes::{GatewayClasses, IngressClasses};
pub(crate) use self::gateway::Gateways;
pub(crate) use self::gateway_routes::GatewayRoutes;
pub(crate) use self::grants::ReferenceGrants;
pub(crate) use self::ingress::Ingresses;
