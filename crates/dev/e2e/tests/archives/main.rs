//! Files arrive as they were, on every path that packs or unpacks them.

mod builds;
mod copies;
mod journeys;
mod sample;
mod tree;
