//! Decides for which classes and Gateways the proxy stands in, if nobody has defined them.
//!
//! Clusters keep a route private by its class, and the proxy answers on every host. A private class can have any name,
//! so this is a list of the public ones.

/// The names under which controllers install themselves. Amazon's `alb` is missing, because it is private by default.
const CONTROLLERS: &str = "apisix caddy cilium contour eg envoy gce haproxy istio kong nginx skep traefik";
const OTHER_WORDS: &str = "default external gateway http https ingress ingressgateway public web websecure";

/// Whether the name consists only of such words, like `nginx` and `envoy-external`. An empty name is public.
pub(super) fn is_public(name: &str) -> bool {
    let known = || CONTROLLERS.split(' ').chain(OTHER_WORDS.split(' '));
    name.split_terminator('-').all(|word| known().any(|listed| listed == word))
}
