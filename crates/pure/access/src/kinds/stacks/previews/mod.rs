//! Previews: disposable copies of a stack, one for each git branch (ADR 0052).
//!
//! [`records`] decides which previews exist. [`services`] adapts and isolates the services of a preview. [`backup`]
//! fills the volumes of a new preview.

pub(super) mod backup;
pub(crate) mod records;
pub(super) mod services;
