//! Tests of a laptop and its servers: setup, login, upkeep, slow links, other kinds of hosts, and the takeover of Docker.

mod bare;
mod kinds;
mod laptop;
mod manual;
mod setup;
mod takeover;
mod upkeep;
