//! Decisions of host maintenance: what remains of a drain, and when and in which order hosts are upgraded.

pub mod drain;
#[cfg(test)]
mod tests;
pub mod upgrade;
