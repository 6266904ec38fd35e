//! Tests of managing servers from a laptop: installing skep, signing in, maintenance, slow links, unusual hosts, and
//! replacing Docker with skep (`skep takeover`).

mod bare;
mod kinds;
mod laptop;
mod manual;
mod reader;
mod setup;
mod takeover;
mod upkeep;
