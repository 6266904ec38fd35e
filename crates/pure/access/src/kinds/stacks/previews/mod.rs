//! Previews of stacks (ADR 0052). [`records`] decides which exist, [`services`] adapts and confines their services,
//! and [`backup`] gives them their first data.

pub(super) mod backup;
pub(crate) mod records;
pub(super) mod services;
