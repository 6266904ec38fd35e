//! Tests of the Kubernetes API, driven by the stock kubectl, Helm and k9s. `./test` installs them.

mod access;
mod acme;
mod api;
mod clients;
pub(crate) mod cluster;
mod deletions;
mod drill;
mod istio;
mod many_services;
mod network;
mod patroni;
mod peer;
mod placement;
mod pods;
mod portable;
mod routes;
mod storage;
mod workloads;
