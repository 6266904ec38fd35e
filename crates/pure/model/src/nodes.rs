//! Nodes and the cluster that they form: what a host has and reports, and the constraints that select nodes.

pub mod cluster;
pub mod constraint;
pub mod constraint_check;
pub mod crash;
pub mod disk;
pub mod generic;
pub mod inventory;
pub mod kernel;
pub mod node;
