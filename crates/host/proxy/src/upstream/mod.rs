//! The servers behind the proxy: which one gets a request, whether it is alive, and the connections to it.

pub(crate) mod backend;
pub(crate) mod balancer;
pub(crate) mod gauge;
mod health;
pub(crate) mod pool;

pub use backend::Sockets;
