//! Compatibility with state format 1, which had no table of resources and stored them as hidden secrets and as labels
//! of the swarm (ADR 0024). These are the *old forms*.
//!
//! A swarm keeps these forms until `Change::Migrate`, because older managers know no others. Only the store sees them.
//! It derives the resources from them like an index (`index`), and rewrites changes of resources into changes of the
//! old forms (`rewrite`). `hidden_secrets` converts between a resource and its secrets.

mod index;
mod rewrite;
#[cfg(test)]
mod tests;

pub(crate) use index::take_proxy_labels;
