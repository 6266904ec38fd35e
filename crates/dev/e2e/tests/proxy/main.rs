//! The built-in proxy. dockerd has none, so the peer of these tests is Traefik.

mod acme;
mod east_west;
mod load;
mod ports;
mod protocols;
mod swarm;
mod tls;
mod traefik;
