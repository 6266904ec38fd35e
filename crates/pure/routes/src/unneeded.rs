//! The list of Traefik options that have no meaning in skep, each with the reason. Such an option is reported to the
//! user, and is not stored.

/// `*` stands for a name. An entry also covers all keys below it.
const OPTIONS: [(&[&str], &str); 12] = [
    (&["api", "web"], "skep has a dashboard of its own, and `skep proxy ls`"),
    (&["log", "loglevel", "debug"], "the proxy writes to the daemon's log"),
    (
        &["global", "pilot", "ping", "accesslog.addinternals", "experimental.fastproxy", "entrypoints.*.reuseport"],
        "it concerns only Traefik's own program",
    ),
    (&["metrics", "entrypoints.*.observability"], "a daemon serves Traefik's metrics with --metrics-addr"),
    (&["tracing"], "the proxy passes trace headers on, and exports no spans"),
    (&["accesslog.bufferingsize"], "the access log is always written in the background"),
    (&["core.defaultrulesyntax"], "both syntaxes are always understood"),
    (
        &[
            "providers.providersthrottleduration",
            "providers.*.httpclienttimeout",
            "providers.*.allowemptyservices",
            "providers.docker.tls",
            "providers.swarm.tls",
        ],
        "the swarm sends every change to the proxy, and keeps the routes of services without tasks",
    ),
    (&["providers.file"], "the proxy watches no files: `skep proxy take-over` copies them into the settings"),
    (&["entrypoints.*.http3"], "clients use HTTP/2 where HTTP/3 is not offered"),
    (&["entrypoints.*.transport.lifecycle"], "the proxy is not stopped for changes of its configuration"),
    (
        &[
            "serverstransport.maxidleconnsperhost",
            "serverstransport.forwardingtimeouts.idleconntimeout",
            "http.serverstransports.*.maxidleconnsperhost",
            "http.serverstransports.*.forwardingtimeouts.idleconntimeout",
        ],
        "the proxy sizes its pools of connections by the load",
    ),
];

/// Returns why the setting with this key, which is in lower case, is not needed.
pub fn reason(key: &str) -> Option<&'static str> {
    let covers = |pattern: &&str| {
        let mut parts = key.split(['.', '[']);
        pattern.split('.').all(|wanted| parts.next().is_some_and(|part| wanted == "*" || wanted == part))
    };
    OPTIONS.iter().find(|(patterns, _)| patterns.iter().any(covers)).map(|(_, reason)| *reason)
}
