//! Stands in for chrono-tz 0.8, which display-more (under openraft) lists as a dependency and never uses. The real
//! crate generates and compiles the whole time zone database.
//!
//! Remove this crate when display-more drops the dependency.
