//! `/events`: live events of this host and, on a manager, of the swarm.

use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::ACCEPT;
use axum::response::Response;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, stream};
use skep_api::event::Message;
use skep_api::shape::TRIMMED;
use skep_api::time::parse_moment;
use skep_api::version::ApiVersion;
use skep_engine::{EngineEvent, EventKind};
use skep_model::Timestamp;
use skep_model::admin::access::Role;
use skep_model::monitoring::timeline::EntryKind;
use skep_node::{EventFeed, EventsFrom, Node, SwarmEvent};
use skep_os::clock::now;
use tokio_stream::wrappers::BroadcastStream;

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::Params;
use crate::route::{Need, Route, get};
use crate::shown::{TASK_LABEL, has_later_secret};
use crate::state::ServerState;
use crate::stream::lines::{line, streamed};

pub(crate) fn routes() -> Vec<Route> {
    vec![get("/events", Need::Read, events)]
}

fn local(event: EngineEvent) -> Message {
    let kind = match event.kind {
        EventKind::Container => "container",
        EventKind::Image => "image",
        EventKind::Volume => "volume",
        EventKind::Network => "network",
        EventKind::Daemon => "daemon",
    };
    Message::new(kind, &event.action, &event.actor_id, event.attributes, "local", event.time)
}

fn swarm(event: SwarmEvent) -> Message {
    let cursor = event.cursor.to_string();
    let message =
        Message::new(event.kind.as_str(), event.action.as_str(), &event.id, event.attributes, "swarm", event.at);
    Message { cursor, ..message }
}

/// New events of the swarm. If some were missed, a client with a cursor is disconnected, so that it continues from
/// there.
fn live_swarm_events(feed: EventFeed, has_cursor: bool) -> impl Stream<Item = Message> {
    let whole = BroadcastStream::new(feed)
        .take_while(move |item| std::future::ready(matches!(item, Ok(Some(_))) || !has_cursor));
    whole.filter_map(skip_missed).filter_map(std::future::ready).map(swarm)
}

/// Skips the events that a slow client missed. Only the log reports them, because the protocol has no message for it.
fn skip_missed<T, E>(item: Result<T, E>) -> std::future::Ready<Option<T>>
where
    E: std::fmt::Display,
{
    std::future::ready(match item {
        Ok(event) => Some(event),
        Err(error) => {
            tracing::warn!(%error, "dropped events for a client of /events that reads too slowly");
            None
        }
    })
}

/// Older clients would take the event `create` of an image for that of a container.
const IMAGE_CREATE_SINCE: ApiVersion = ApiVersion::new(1, 46);
/// RFC 7464: a record separator before each event.
const JSON_SEQUENCE: &str = "application/json-seq";
const STREAM_TYPES: [&str; 3] = ["application/x-ndjson", "application/jsonl", JSON_SEQUENCE];

async fn events(
    State(state): State<ServerState>,
    Extension(version): Extension<ApiVersion>,
    admission: Admission,
    headers: HeaderMap,
    query: Params,
) -> Result<Response> {
    let mut accepted =
        headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).flat_map(|list| list.split([',', ';']));
    let content_type = match accepted.find_map(|asked| STREAM_TYPES.into_iter().find(|kind| *kind == asked.trim())) {
        _ if version < TRIMMED => "application/json",
        asked => asked.unwrap_or(STREAM_TYPES[0]),
    };
    let filters = query.filters()?;

    let since = match query.text("since") {
        // For logs it means "not set", which is the same there.
        "0" => Some(Timestamp::ZERO),
        text => parse_moment(text, now())?,
    };
    let until = parse_moment(query.text("until"), now())?;
    if let (Some(since), Some(until)) = (since, until)
        && since > until
    {
        return Err(ApiError::invalid(format!(
            "`since` time ({}) cannot be after `until` time ({})",
            query.text("since"),
            query.text("until")
        )));
    }
    let cursor = query.text("cursor");
    // An end without a beginning asks for all kept events up to then.
    let since = since.or(until.filter(|_| cursor.is_empty()).map(|_| Timestamp::ZERO));
    let from = match since {
        _ if !cursor.is_empty() => EventsFrom::Cursor(cursor.parse()?),
        Some(since) => EventsFrom::Time(since),
        None => EventsFrom::Now,
    };
    let (past, engine) = state.engine().events().subscribe(since);
    let (swarms_past, feed) = state.node().events(from)?;
    let mut past: Vec<Message> = past.into_iter().map(local).chain(swarms_past.into_iter().map(swarm)).collect();
    if query.flag("sentences") && since.is_some() && cursor.is_empty() {
        past.extend(from_timeline(&state, &admission, since, until).await);
    }
    // With a cursor, `past` has only events of the swarm, in the log's order.
    if cursor.is_empty() {
        past.sort_by_key(|message| message.time_nano);
    }
    let engine_events = BroadcastStream::new(engine).filter_map(skip_missed).map(local);
    let events: BoxStream<'static, Message> = match cursor.is_empty() {
        true => stream::select(engine_events, live_swarm_events(feed, false)).boxed(),
        // Ends with the swarm's events, because the client asked for those.
        false => live_swarm_events(feed, true).boxed(),
    };
    let events = match until {
        None => events,
        Some(until) => end_after(events, until.since(now())).boxed(),
    };
    let has_sentences = query.flag("sentences");
    let (role, node) = (admission.caller().role, state.node().clone());
    let body = stream::iter(past).chain(events).filter_map(move |mut message| {
        hide_arguments(&mut message, &role, &node);
        if version >= TRIMMED {
            (message.status, message.id, message.from) = Default::default();
        }
        if has_sentences && message.sentence.is_empty() {
            let Message { kind, action, actor, .. } = &message;
            let (sentence, tone) = skep_monitor::sentences::event(kind, action, &actor.id, &actor.attributes);
            (message.sentence, message.tone) = (sentence, Some(tone));
        }
        let separator: &[u8] = if content_type == JSON_SEQUENCE { b"\x1e" } else { b"" };
        let is_too_new = version < IMAGE_CREATE_SINCE && message.kind == "image" && message.action == "create";
        let shown = !is_too_new && message.passes(&filters) && until.is_none_or(|until| message.time_nano <= until.0);
        std::future::ready(shown.then(|| [separator, &line(&message)].concat().into()))
    });
    Ok(streamed(content_type, body, state.stop()))
}

/// Arguments often hold the values of secrets. As in `docker top`, only those who may open a shell there see them,
/// and nobody does once a value of the task has become secret.
fn hide_arguments(message: &mut Message, role: &Role, node: &Node) {
    let task_id = message.actor.attributes.get(TASK_LABEL).map(String::as_str);
    let has_later_secret = || node.view().is_ok_and(|view| has_later_secret(&view, task_id));
    if !message.action.starts_with("exec_") || (role.is_in_charge_of(&message.actor.attributes) && !has_later_secret())
    {
        return;
    }
    for text in [&mut message.action, &mut message.status].into_iter().filter(|text| text.starts_with("exec_")) {
        *text = Vec::from_iter(text.split_whitespace().take(2)).join(" ");
    }
}

fn end_after<S>(stream: S, after: Duration) -> impl Stream<Item = S::Item> + Send
where
    S: Stream + Send,
{
    stream.take_until(tokio::time::sleep(after))
}

/// Returns what Docker's events lack: crashes on other nodes, and all that happened before this daemon's start.
async fn from_timeline(
    state: &ServerState,
    admission: &Admission,
    since: Option<Timestamp>,
    until: Option<Timestamp>,
) -> Vec<Message> {
    const LIMIT: usize = 1000;
    let query = skep_monitor::timeline::Query::between(admission.caller().role, since, until, LIMIT);
    // A worker has no timeline.
    let entries = state.observer().timeline(query).await.unwrap_or_default();
    let messages = entries.into_iter().filter_map(|entry| {
        let at = Timestamp::parse_rfc3339(&entry.time)
            .filter(|at| entry.kind == EntryKind::Crash || *at < state.about().started_at)?;
        let message = Message::new(
            "timeline",
            entry.kind.as_str(),
            &entry.id,
            [("name".to_owned(), entry.subject)].into(),
            "swarm",
            at,
        );
        Some(Message { sentence: entry.text, tone: Some(entry.tone), ..message })
    });
    messages.collect()
}
