//! Settings of a task that Compose files have and Docker's services lack.
//!
//! Each has the meaning of the field of the same name in [`crate::containers::container::HostConfig`]; the default
//! means "not set". Two more are elsewhere: [`crate::services::service::PortConfig::host_ip`] and
//! [`crate::services::service::NetworkAttachmentConfig::address`].

pub(crate) mod check;
mod stock;
#[cfg(test)]
mod tests;
mod update;
pub mod volumes;

pub use self::update::{carry_over, keep_equivalent_template};
pub use crate::services::task_extras::{Extras, RUNTIMES};
