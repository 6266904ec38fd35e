//! Tests of whole clusters in one process, with real certificates, RPC and Raft logs. Only the containers are
//! simulated.

mod alone;
mod backup;
mod certificates;
mod cluster;

mod formats;
mod identity;
mod join;
mod liveness;
mod locks;
mod managers;
mod places;
mod run;
mod wrong_clock;
