//! Decides whether skep's proxy serves a route whose `IngressClass`, `GatewayClass` or Gateway does not exist. The
//! decision depends on the name of the missing object.
//!
//! Clusters often keep a route private by giving it a private class, but skep's proxy answers on every host. A private
//! class can have any name, so the proxy serves the route only if the name is known to be public, such as `nginx`.

/// The names under which controllers install themselves. Amazon's `alb` is missing, because it is private by default.
const CONTROLLERS: &str = "apisix caddy cilium contour eg envoy gce haproxy istio kong nginx skep traefik";
const OTHER_WORDS: &str = "default external gateway http https ingress ingressgateway public web websecure";

/// Whether the name consists only of such words, like `nginx` and `envoy-external`. An empty name is public.
pub(super) fn is_public(name: &str) -> bool {
    let known = || CONTROLLERS.split(' ').chain(OTHER_WORDS.split(' '));
    name.split_terminator('-').all(|word| known().any(|listed| listed == word))
}
