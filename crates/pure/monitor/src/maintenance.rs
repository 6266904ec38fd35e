//! The decisions of host maintenance: what a node's drain still waits for, and when and in which order hosts are
//! upgraded.

pub mod drain;
#[cfg(test)]
mod tests;
pub mod upgrade;
