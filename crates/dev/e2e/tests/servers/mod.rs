//! Tests of a laptop and its servers: setup, login, upkeep, slow links, other kinds of hosts, and takeovers.

mod bare;
mod kinds;
mod laptop;
mod manual;
mod reader;
mod setup;
mod takeover;
mod upkeep;
