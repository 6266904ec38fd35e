//! Ingress, the Gateway API and Istio's kinds, compiled to route sets for the swarm's one proxy.

mod admission;
mod annotations;
mod attachment;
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
mod values;

pub(crate) use self::classes::{GatewayClasses, IngressClasses};
pub(crate) use self::gateway::Gateways;
pub(crate) use self::gateway_routes::GatewayRoutes;
pub(crate) use self::grants::ReferenceGrants;
pub(crate) use self::ingress::Ingresses;
