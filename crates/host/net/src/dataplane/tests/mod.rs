//! Tests of the data plane on whole hosts that are made of network namespaces: a switch, hosts with containers, and an
//! outside client.

mod encrypted;
mod hammer;
mod ipv6;
mod lan;
mod large;
mod mesh;
mod overlays;
mod repair;
mod world;
