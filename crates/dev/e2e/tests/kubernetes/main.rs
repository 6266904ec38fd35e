//! The Kubernetes API, driven by the stock kubectl, Helm and k9s. `./test` installs them.

mod access;
mod api;
mod cluster;
mod helm;
mod streams;
mod peer;
mod placement;
mod pods;
mod routes;
mod storage;
mod workloads;
