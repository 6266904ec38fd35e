//! Tests of how a request body is decoded, given its defaults and validated.

mod bodies;
mod documents;
mod verdicts;
