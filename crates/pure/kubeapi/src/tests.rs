//! Tests of the way from a body to a checked object.

mod bodies;
mod documents;
mod verdicts;
