//! Settings of a task that Compose files have and Docker's services lack.
//!
//! Each setting has the meaning of the field of the same name in [`crate::containers::container::HostConfig`]. The
//! default value means "not set". Two more such settings are in other types:
//! [`crate::services::service::PortConfig::host_ip`] and
//! [`crate::services::service::NetworkAttachmentConfig::address`].

pub(crate) mod check;
mod stock;
#[cfg(test)]
mod tests;
mod update;
pub mod volumes;

pub use self::update::{carry_over, keep_equivalent_template};
pub use crate::services::task_extras::{Extras, RUNTIMES};
