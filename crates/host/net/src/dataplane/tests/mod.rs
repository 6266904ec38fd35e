//! Whole hosts in namespaces: an underlay switch, hosts with data planes, containers, an outside client.

mod encrypted;
mod hammer;
mod ipv6;
mod lan;
mod large;
mod mesh;
mod overlays;
mod repair;
mod world;
