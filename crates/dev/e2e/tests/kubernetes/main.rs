//! The Kubernetes API, driven by the stock kubectl, Helm and k9s. `./test` installs them.

mod access;
mod api;
mod cluster;
mod helm;
mod istio;
mod network;
mod peer;
mod placement;
mod pods;
mod routes;
mod storage;
mod streams;
mod workloads;
