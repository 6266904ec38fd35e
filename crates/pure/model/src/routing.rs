//! The built-in proxy: its routes and settings, its certificates, the load that it measures, and the switch from
//! another proxy.

pub mod certificate;
pub mod certificate_request;
pub mod load;
pub mod other_proxy;
pub mod proxy;
pub mod proxy_protocol;
pub mod take_over;
