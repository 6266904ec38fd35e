//! Tests of the loader through its public interface.
#![cfg(test)]

mod case;
mod differences;
mod disk;
mod finding;
mod generator;
mod limits;
mod memory;
mod merging;
mod oracle;
mod output;
mod problems;
mod values;
mod variables;
mod with_compose;
