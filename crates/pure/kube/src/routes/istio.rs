//! Istio's kinds of objects. They are compiled to rules for the calls between pods, and to proxy routes for the
//! requests from outside the swarm.

mod authentication;
mod authorization;
mod destinations;
mod gateways;
mod reach;
mod rules;
#[cfg(test)]
mod tests;
mod virtual_services;

pub(crate) use self::authentication::PeerAuthentications;
pub(crate) use self::authorization::AuthorizationPolicies;
pub(crate) use self::destinations::DestinationRules;
pub(crate) use self::gateways::Gateways;
pub(crate) use self::virtual_services::VirtualServices;
