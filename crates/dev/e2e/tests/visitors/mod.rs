//! Tests that a web service is shown as healthy only if it answers its visitors' requests, and that the swarm's event
//! log records what happened. Read the fixture in `site` first.

mod alerts;
mod breakages;
mod like_compose;
mod releases;
mod signals;
mod site;
pub(crate) mod timeline;
