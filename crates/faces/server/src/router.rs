//! The table of all routes, and the response to unknown paths.

use std::sync::LazyLock;

use http::Method;

use crate::error::ApiError;
use crate::route::{Need, Route, any};
use crate::routes;

pub(crate) static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let files = [
        routes::system::routes,
        routes::events::routes,
        routes::containers::routes,
        routes::lifecycle::routes,
        routes::streams::routes,
        routes::exec::routes,
        routes::archive::routes,
        routes::images::routes,
        routes::image_transfer::routes,
        routes::build::routes,
        routes::contents::routes,
        routes::networks::routes,
        routes::volumes::routes,
        routes::swarm::routes,
        routes::nodes::routes,
        routes::maintenance::routes,
        routes::disk::routes,
        routes::services::routes,
        routes::explain::routes,
        routes::automation::routes,
        routes::pods::routes,
        routes::quotas::routes,
        routes::registries::routes,
        routes::task_commands::routes,
        routes::tasks::routes,
        routes::secrets::routes,
        routes::blob_values::routes,
        routes::stacks::routes,
        routes::leader::routes,
        routes::search::routes,
        routes::monitoring::routes,
        routes::alerts::routes,
        routes::timeline::routes,
        routes::log_search::routes,
        routes::tunnels::routes,
        routes::connection::routes,
        routes::volume_files::routes,
        routes::databases::routes,
        routes::volume_homes::routes,
        routes::volume_transfers::routes,
        routes::backup_target::routes,
        routes::backup_runs::routes,
        routes::backup_files::routes,
        routes::protection::routes,
        routes::proxy::routes,
        routes::doctor::routes,
        routes::join_tokens::routes,
        routes::backup::routes,
        routes::sessions::routes,
        routes::accounts::routes,
        routes::settings::routes,
        routes::kubernetes::routes,
        routes::unserved::routes,
    ];
    files.into_iter().flat_map(|routes| routes()).collect()
});

/// Stands for all paths without a route, so that only admins learn which routes exist.
pub(crate) static UNKNOWN: LazyLock<Route> = LazyLock::new(|| any("/{*path}", Need::Admin, async || page_not_found()));

/// `path` has no version, node or query. moby answers a wrong method like a wrong path.
pub(crate) fn find(method: &Method, path: &str) -> &'static Route {
    let fitting = ROUTES.iter().filter_map(|route| Some((route.fit(method, path)?, route)));
    fitting.max_by_key(|(fit, _)| *fit).map_or(&UNKNOWN, |(_, route)| route)
}

pub(crate) fn page_not_found() -> ApiError {
    ApiError::not_found("page not found")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::route::Forward;

    const METHODS: [Method; 4] = [Method::GET, Method::POST, Method::PUT, Method::DELETE];

    fn example(pattern: &str) -> String {
        let segments = pattern.split('/').map(|segment| if segment.starts_with('{') { "x" } else { segment });
        Vec::from_iter(segments).join("/")
    }

    #[test]
    fn no_route_hides_another() {
        for route in ROUTES.iter() {
            let found = find(route.method.as_ref().unwrap_or(&Method::PATCH), &example(route.path));
            assert!(std::ptr::eq(found, route), "{:?} {} leads to {}", route.method, route.path, found.path);
        }
    }

    #[test]
    fn the_most_literal_route_of_the_method_wins() {
        for (method, path, pattern) in [
            (Method::GET, "/images/json", "/images/json"),
            (Method::GET, "/images/a/json/get", "/images/{*name}/get"),
            (Method::DELETE, "/images/a/json", "/images/{*name}"),
            (Method::DELETE, "/services/create", "/services/{id}"),
            (Method::HEAD, "/info", "/info"),
            (Method::PUT, "/info", UNKNOWN.path),
        ] {
            assert_eq!(find(&method, path).path, pattern);
        }
        assert_eq!(find(&Method::HEAD, "/containers/a/archive").method, Some(Method::HEAD));
    }

    /// `routes.txt` is written by hand, and the end-to-end test of the roles sends its requests to a daemon.
    #[test]
    fn no_route_is_without_a_role() {
        let listed = include_str!("../../../dev/e2e/tests/operations/routes.txt").lines();
        let listed =
            listed.filter(|line| line.starts_with('/')).map(|line| Vec::from_iter(line.split_whitespace()).join(" "));
        let open_to = |path: &str, need: Need| {
            let is_open = |method: &&Method| {
                ROUTES
                    .iter()
                    .any(|route| route.path == path && route.need == need && route.method.as_ref() == Some(method))
            };
            let methods = Vec::from_iter(METHODS.iter().filter(is_open).map(Method::as_str));
            if methods.is_empty() { "-".to_owned() } else { methods.join(",") }
        };
        let served = ROUTES.iter().filter(|route| route.need != Need::Nothing).map(|Route { path, .. }| {
            format!("{path} {} {}", open_to(path, Need::Read), open_to(path, Need::AnyStack))
        });
        let (listed, served) = (BTreeSet::from_iter(listed), BTreeSet::from_iter(served));
        let differing = Vec::from_iter(listed.symmetric_difference(&served));
        assert!(differing.is_empty(), "these rows are only in routes.txt or only in the server: {differing:#?}");
    }

    #[test]
    fn only_signing_in_and_the_webhook_need_no_credential() {
        let open = ROUTES.iter().filter(|route| route.need == Need::Nothing);
        for route in open.filter(|route| route.path != "/skep/stacks/{name}/webhook") {
            assert!(route.path.starts_with("/skep/sign-in"), "{}", route.path);
            assert!(route.max_body_bytes <= Some(crate::route::FORM_BYTES) && route.max_body_bytes.is_some());
        }
    }

    #[test]
    fn managers_cannot_create_containers_or_steer_the_node() {
        for path in [
            "/containers/json",
            "/containers/create",
            "/containers/a/start",
            "/containers/a/update",
            "/images/json",
            "/swarm/leave",
            "/skep/network/doctor",
        ] {
            assert_eq!(find(&Method::POST, path).forward, Forward::Never, "{path}");
        }
    }
}
