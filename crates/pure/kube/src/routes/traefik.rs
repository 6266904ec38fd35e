//! Traefik's custom resources, such as `IngressRoute` and Middleware.
//!
//! skep's proxy already reads Traefik's Docker labels, such as `traefik.http.routers.NAME.rule`. So each object is
//! converted to options of the same form as these labels.

mod definitions;
mod forward_auth;
mod kind;
mod middlewares;
mod missing;
mod routers;
mod services;
#[cfg(test)]
mod tests;
mod tls;

pub(crate) use self::forward_auth::recompile_callers;
pub(crate) use self::middlewares::{MIDDLEWARES, TCP_MIDDLEWARES};
pub(crate) use self::missing::missing_parts;
pub(super) use self::missing::warn_of_missing;
pub(crate) use self::routers::{INGRESS_ROUTES, TCP_ROUTES};
pub(crate) use self::services::{SERVICES, TRANSPORTS};
pub(crate) use self::tls::{TLS_OPTIONS, TLS_STORES};
