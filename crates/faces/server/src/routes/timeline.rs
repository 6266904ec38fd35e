//! `/skep/timeline` lists past events of the swarm. `/skep/crashes` lists recent crashes of skep's own processes on
//! this host.

use axum::Json;
use axum::extract::State;
use bytes::Bytes;
use skep_api::time::parse_moment;
use skep_model::Timestamp;
use skep_model::monitoring::timeline::{ENTRY_KINDS, EntryKind, TimelineEntry};
use skep_model::nodes::crash::CrashReport;
use skep_monitor::timeline::Query;
use skep_os::clock::now;

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::Params;
use crate::route::{Forward, Need, Route, doc, get, post};
use crate::state::ServerState;

const DEFAULT_LIMIT: usize = 200;
const HIGHEST_LIMIT: usize = 10_000;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/timeline", Need::Read, list).manual(
            doc("Returns the newest entries of the timeline that the role may see, the oldest first.")
                .query("subject", "The name of a stack, service, node or volume, also of one that is gone.")
                .query("kind", "Kinds of entries, separated by commas.")
                .query("search", "Text that an entry or one of its lines must contain, in any case.")
                .query("since", "Earliest time, as in `docker logs`.")
                .query("until", "Latest time.")
                .query("limit", "Number of entries: 200, and at most 10,000.")
                .returns::<Vec<TimelineEntry>>(),
        ),
        get("/skep/crashes", Need::Read, crashes).manual(
            doc("Lists the last ten of skep's own processes that have died of a signal on this host since its boot.")
                .returns::<Vec<CrashReport>>(),
        ),
        post(skep_observer::ENTRIES_PATH, Need::Admin, take)
            .forward(Forward::ToNamedNode)
            .unaudited()
            .manual(doc("Adds entries, one JSON object in each line, to this manager's timeline. Managers call it.")),
    ]
}

/// Reads the parameters `since` and `until`.
pub(super) fn times(query: &Params) -> Result<(Option<Timestamp>, Option<Timestamp>)> {
    match (parse_moment(query.text("since"), now())?, parse_moment(query.text("until"), now())?) {
        (Some(since), Some(until)) if since > until => {
            Err(ApiError::invalid(format!("since ({since}) is after until ({until}): swap them")))
        }
        times => Ok(times),
    }
}

async fn list(
    State(state): State<ServerState>,
    admission: Admission,
    query: Params,
) -> Result<Json<Vec<TimelineEntry>>> {
    state.node().view()?;
    let (since, until) = times(&query)?;
    let kinds = Vec::from_iter(query.text("kind").split_terminator(',').map(EntryKind::from));
    if let Some(unknown) = kinds.iter().map(EntryKind::as_str).find(|kind| !ENTRY_KINDS.contains(kind)) {
        return Err(ApiError::invalid(format!("there is no kind {unknown:?}: use {}", ENTRY_KINDS.join(", "))));
    }
    let limit = query.number("limit")?.unwrap_or(DEFAULT_LIMIT);
    if limit > HIGHEST_LIMIT {
        return Err(ApiError::invalid(format!("ask for at most {HIGHEST_LIMIT} entries at once")));
    }
    let query = Query {
        subject: query.text("subject").to_owned(),
        kinds,
        search: query.text("search").to_owned(),
        ..Query::between(admission.caller().role, since, until, limit)
    };
    let entries = state.observer().timeline(query).await;
    entries.map(Json).map_err(|error| ApiError::internal(format!("cannot read the timeline: {error}")))
}

async fn crashes(State(state): State<ServerState>) -> Json<Vec<CrashReport>> {
    let exec_root = state.about().exec_root.clone();
    let crashes = skep_os::blocking(move || skep_os::crashes::list(&exec_root)).await;
    let hostname = skep_node::hostname();
    Json(crashes.iter().map(|crash| crash.report(&hostname, now())).collect())
}

async fn take(State(state): State<ServerState>, lines: Bytes) -> Result<()> {
    state.node().view()?;
    let entries = lines.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect();
    state
        .observer()
        .record(entries)
        .await
        .map_err(|error| ApiError::internal(format!("cannot write the timeline: {error}")))
}
