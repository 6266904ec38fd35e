//! The built-in proxy. dockerd has none, so the peer of these tests is Traefik.

mod acme;
mod east_west;
mod load;
mod ports;
mod protocols;
mod restarts;
mod swarm;
mod take_over;
mod tls;
mod traefik;
