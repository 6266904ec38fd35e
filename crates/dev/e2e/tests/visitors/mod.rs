//! Tests that a service is shown as healthy only if its visitors are served, and that the timeline records what
//! happened. Read first: `site`.

mod alerts;
mod breakages;
mod like_compose;
mod releases;
mod signals;
mod site;
pub(crate) mod timeline;
