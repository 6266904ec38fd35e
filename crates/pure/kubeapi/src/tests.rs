//! Tests of the steps that a request body goes through: decoding, filling in defaults, and validation.

mod bodies;
mod documents;
mod verdicts;
