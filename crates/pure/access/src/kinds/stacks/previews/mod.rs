//! Previews: disposable copies of a stack, one for each git branch (ADR 0052).
//!
//! [`records`] decides which previews exist, [`services`] adapts and confines their services, and [`backup`] gives them
//! their first data.

pub(super) mod backup;
pub(crate) mod records;
pub(super) mod services;
