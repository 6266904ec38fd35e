//! Decides what a role may do. Must not know HTTP types, passwords or sessions.
//!
//! Read first: [`Need`], which each route names; then [`Operator`], for the routes that depend on a stack.

#![forbid(unsafe_code)]

mod operator;
mod routes;

pub use operator::Operator;
pub use routes::Need;
