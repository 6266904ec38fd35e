//! Thin wrappers for everything that needs `unsafe`.

pub(crate) mod device_filter;
pub(crate) mod mount;
pub(crate) mod process;
pub(crate) mod quota;
pub(crate) mod seccomp;
pub(crate) mod user_namespace;
pub(crate) mod watch;
