//! The role that each route of the API needs. A route that is not named here needs an admin.

/// All variants but the first two are open to the operators of the object's stack, and to admins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    Read,
    Admin,
    AnyStack,
    /// Without a reference the object is new.
    Service(Option<&'a str>),
    Secret(Option<&'a str>),
    Config(Option<&'a str>),
    Network(Option<&'a str>),
    Container(&'a str),
    Volume(&'a str),
    /// Only for the caller who created it.
    Exec(&'a str),
}

/// `path` has no version, node or query.
#[rustfmt::skip]
pub fn need<'a>(method: &str, path: &'a str) -> Need<'a> {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    match (if method == "HEAD" { "GET" } else { method }, &segments[..]) {
        ("GET", ["_ping" | "version" | "info" | "events" | "swarm" | "metrics" | "plugins"] | ["system", "df"])
        | ("GET", ["nodes" | "services" | "tasks" | "networks" | "volumes" | "secrets" | "configs"])
        | ("GET", ["nodes" | "services" | "tasks" | "networks" | "volumes" | "secrets" | "configs", _])
        | ("GET", ["services" | "tasks", _, "logs"])
        | ("GET", ["containers", "json"] | ["containers", _, "json" | "logs" | "stats" | "top"])
        | ("GET", ["images" | "plugins", .., "json"] | ["images", _, .., "history"])
        | ("GET", ["skep", "watch" | "logs" | "usage" | "alerts" | "proxy" | "dashboard" | "session"])
        | ("GET", ["skep", "metrics", "targets"] | ["skep", "services", _, "explain" | "image"])
        | ("POST", ["skep", "session", "end" | "password"]) => Need::Read,

        ("GET", ["distribution", _, .., "json"]) | ("POST", ["auth"] | ["skep", "services", "check"]) => Need::AnyStack,
        ("POST", ["services", "create"]) => Need::Service(None),
        ("POST", ["services", id, "update"]) | ("DELETE", ["services", id]) => Need::Service(Some(id)),
        ("POST", ["secrets", "create"]) => Need::Secret(None),
        ("POST", ["secrets", id, "update"]) | ("DELETE", ["secrets", id]) => Need::Secret(Some(id)),
        ("POST", ["configs", "create"]) => Need::Config(None),
        ("POST", ["configs", id, "update"]) | ("DELETE", ["configs", id]) => Need::Config(Some(id)),
        ("POST", ["networks", "create"]) => Need::Network(None),
        ("DELETE", ["networks", id]) => Need::Network(Some(id)),
        ("POST", ["containers", id, "exec" | "stop" | "kill"] | ["skep", "containers", id, "forward"]) => {
            Need::Container(id)
        }
        ("POST", ["exec", id, "start" | "resize"])
        | ("GET", ["exec", id, "json"] | ["skep", "exec", id, "terminal"]) => Need::Exec(id),
        ("GET", ["skep", "volumes", name, "files" | "file"])
        | ("PUT", ["skep", "volumes", name, "file"]) => Need::Volume(name),

        _ => Need::Admin,
    }
}
