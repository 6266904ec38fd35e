//! Tests of the built-in proxy. dockerd has no proxy, so these tests compare it with Traefik.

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
