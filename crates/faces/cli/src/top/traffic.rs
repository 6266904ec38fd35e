//! Formats the requests, errors and latency of services and their routes as cells and rows of `skep top`.

use skep_model::monitoring::overview::{Overview, Tone, each};
use skep_model::monitoring::usage::RequestCounts;

use super::row::{Kind, Row, percent};

/// The route is last, so that a narrow screen cuts it and not the numbers.
pub(super) const COLUMNS: [&str; 5] = ["SERVICE", "REQ/S", "ERRORS/10 MIN", "LATENCY", "ROUTE"];

/// Returns the requests per second, the share of errors and the mean latency of the last ten minutes, for a key of
/// [`Overview::traffic`].
pub(super) fn cells(swarm: &Overview, key: &str) -> [String; 3] {
    let Some(Some(row)) = swarm.traffic.get(key) else { return ["-"; 3].map(str::to_owned) };
    let RequestCounts { requests, errors, refused, seconds, .. } = row.recent;
    let latency = if requests > 0.0 { format!("{:.1} ms", 1000.0 * seconds / requests) } else { "-".to_owned() };
    [format!("{requests:.1}"), percent(errors, requests - refused), latency]
}

/// Returns a row for each service that has routes, and below it one for each route if there are several.
pub(super) fn rows(swarm: &Overview) -> Vec<Row> {
    let all_routes = Vec::from_iter(each(&swarm.traffic).filter(|(_, row)| !row.route.is_empty()));
    let mut rows = Vec::new();
    for routes in all_routes.chunk_by(|(_, one), (_, next)| one.service == next.service) {
        let (_, first) = routes[0];
        let Some(Some(service)) = swarm.services.get(&first.service) else { continue };
        let row = |kind: Kind, key: &str, route: &str| {
            let [requests, errors, latency] = cells(swarm, key);
            let is_unwell = service.health.tone >= Tone::Warning;
            Row { is_unwell, ..Row::new(kind, key, &[&service.name, &requests, &errors, &latency, route]) }
        };
        if routes.len() == 1 {
            rows.push(row(Kind::Service, &first.service, &first.route));
        } else {
            rows.push(row(Kind::Service, &first.service, "(all)"));
            rows.extend(routes.iter().map(|(key, traffic)| row(Kind::None, key, &traffic.route)));
        }
    }
    rows
}
