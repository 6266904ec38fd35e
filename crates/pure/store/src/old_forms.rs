//! Compatibility with state format 1, which had no table of resources (skep's own kinds of objects, ADR 0024).
//!
//! That format stored resources as secrets that users do not see, and as labels of the swarm. These are the *old
//! forms*.
//!
//! A swarm keeps the old forms until `Change::Migrate`, because older managers know only these forms. Code outside the
//! store sees only resources. `index` derives the resources from the old forms, and `rewrite` turns changes of
//! resources into changes of the old forms. `hidden_secrets` converts between a resource and its secrets.

mod index;
mod rewrite;
#[cfg(test)]
mod tests;

pub(crate) use index::take_proxy_labels;
