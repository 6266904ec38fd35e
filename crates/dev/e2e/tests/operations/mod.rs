//! Tests of the dashboard, roles, metrics, alerts and skep's own commands. Docker has none of these features.

mod alerts;
mod automation;
mod boundaries;
mod browser;
mod commands;
mod images;
mod limits;
mod loops;
mod metrics;
mod openapi;
mod outbound;
mod port;
mod roles;
pub(crate) mod setup;
mod transfers;
mod volumes;
