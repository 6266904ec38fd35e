//! Green means that visitors are served, and the timeline knows what happened. Read first: `site`.

mod alerts;
mod breakages;
mod like_compose;
mod releases;
mod signals;
mod site;
pub(crate) mod timeline;
