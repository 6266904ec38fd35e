//! Docker's API routes that list and inspect swarm tasks, and stream a task's logs. The route for a service's logs
//! uses the same code.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::response::Response;
use axum::{Extension, Json};
use futures_util::StreamExt;
use skep_api::task::{Task, desired_state};
use skep_api::time::parse_moment;
use skep_api::{ApiVersion, Filters};
use skep_engine::container::StdStream;
use skep_model::admin::access::Role;
use skep_model::error::RpcCode;
use skep_model::services::task::TaskState;
use skep_model::{ServiceId, TaskId};
use skep_monitor::overview::shown_status;
use skep_node::{LogRequest, TaskLog};
use skep_os::clock::now;
use skep_store::View;
use tokio_stream::wrappers::ReceiverStream;

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{Params, Path};
use crate::route::{Need, Route, get};
use crate::shown::Shown;
use crate::state::ServerState;
use crate::stream::array::json_array;
use crate::stream::lines::streamed;
use crate::stream::logs::LogStyle;
use crate::stream::stdcopy::{self, Framing};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/tasks", Need::Read, list),
        get("/tasks/{id}", Need::Read, inspect),
        get("/tasks/{id}/logs", Need::Read, logs),
    ]
}

/// Filters of a task list, with names resolved once.
struct Selection<'a> {
    filters: &'a Filters,
    services: Option<BTreeSet<ServiceId>>,
    nodes: Option<BTreeSet<skep_model::NodeId>>,
    desired: BTreeSet<TaskState>,
    up_to_date: Option<bool>,
}

impl<'a> Selection<'a> {
    fn new(state: &ServerState, filters: &'a Filters) -> Result<Self> {
        let service = |reference| Ok(state.node().service_inspect(reference)?.id);
        let services = match filters.contains("service") {
            false => None,
            true => Some(filters.get("service").map(service).collect::<Result<_>>()?),
        };
        let node = |reference| Ok(state.node().node_inspect(reference)?.id);
        let nodes = match filters.contains("node") {
            false => None,
            true => Some(filters.get("node").map(node).collect::<Result<_>>()?),
        };
        let desired = filters.get("desired-state").filter_map(desired_state).collect();
        // A value that is no boolean counts as true, because moby ignores the value.
        let up_to_date = filters.flag("_up-to-date").unwrap_or(Some(true));
        Ok(Self { filters, services, nodes, desired, up_to_date })
    }

    fn has(&self, view: &View, task: &skep_model::services::task::Task) -> bool {
        let f = self.filters;
        self.services.as_ref().is_none_or(|ids| ids.contains(&task.service_id))
            && self.nodes.as_ref().is_none_or(|ids| task.node_id.as_ref().is_some_and(|id| ids.contains(id)))
            && (self.desired.is_empty() || self.desired.contains(&task.desired_state))
            && self.up_to_date.is_none_or(|wanted| {
                let current = view.service(&task.service_id).is_some_and(|s| s.spec_version == task.spec_version);
                wanted == current
            })
            && f.prefix("id", task.id.as_str())
            && f.prefix("name", &task.name())
            && f.labels("label", &task.service_labels)
            && f.exact("runtime", "container")
    }
}

async fn list(State(state): State<ServerState>, admission: Admission, query: Params) -> Result<Response> {
    let (view, role) = (state.node().view()?, admission.caller().role);
    let mut filters = query.filters()?;
    filters.validate(&["_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service"])?;
    filters.fold_words("desired-state", |word| desired_state(word).is_some())?;
    let selection = Selection::new(&state, &filters)?;
    // With a filter for services, look only at their tasks.
    let candidates: Vec<_> = match &selection.services {
        Some(ids) => ids.iter().flat_map(|id| view.tasks_of_service(id)).collect(),
        None => view.tasks().collect(),
    };
    let tasks = Vec::from_iter(candidates.into_iter().filter(|task| selection.has(&view, task)).cloned());
    // Tasks share their service's spec in the store, but each has a copy in the response.
    Ok(json_array(tasks.into_iter().map(move |task| to_docker(&view, &task, &role))))
}

async fn inspect(
    State(state): State<ServerState>,
    admission: Admission,
    Path(id): Path<String>,
) -> Result<Json<Shown<Task>>> {
    let task = state.node().task_inspect(&id)?;
    let view = state.node().view()?;
    Ok(Json(to_docker(&view, &task, &admission.caller().role)))
}

fn to_docker(view: &View, task: &skep_model::services::task::Task, role: &Role) -> Shown<Task> {
    let network = |id: &skep_model::NetworkId| view.network(id).map(AsRef::as_ref);
    let whole = Task { status: shown_status(view, task).as_ref().into(), ..Task::from_model(task, network) };
    let specs = view.service(&task.service_id).map(|service| (&*task.spec, &service.spec));
    Shown::new(whole, role.is_in_charge_of(&task.service_labels)).without_later_secrets(specs, "/Spec")
}

async fn logs(
    State(state): State<ServerState>,
    admission: Admission,
    Extension(version): Extension<ApiVersion>,
    Path(id): Path<String>,
    query: Params,
) -> Result<Response> {
    let task = state.node().task_inspect(&id)?;
    admission.check_logs(&task.service_labels)?;
    task_logs_response(&state, version, &query, task.spec.container.tty, LogsOf::Task(task.id)).await
}

/// Source of logs.
pub(crate) enum LogsOf {
    Service(ServiceId),
    Task(TaskId),
}

pub(crate) async fn task_logs_response(
    state: &ServerState,
    version: ApiVersion,
    query: &Params,
    tty: bool,
    of: LogsOf,
) -> Result<Response> {
    let request = LogRequest {
        stdout: query.flag("stdout"),
        stderr: query.flag("stderr"),
        follow: query.flag("follow"),
        since: parse_moment(query.text("since"), now())?.unwrap_or_default(),
        tail: tail(query.text("tail"))?,
    };
    if !request.stdout && !request.stderr {
        return Err(ApiError::invalid("Bad parameters: you must choose at least one stream"));
    }
    let framing = Framing::of_tty(tty);
    let style = LogStyle { framing, timestamps: query.flag("timestamps"), details: query.flag("details") };
    let stream = match of {
        LogsOf::Service(id) => state.node().service_logs(id.as_str(), request).await?,
        LogsOf::Task(id) => state.node().task_logs(id.as_str(), request).await?,
    };
    let body = ReceiverStream::new(stream).map(move |item| match item {
        Ok(log) => {
            let stream = if log.stderr { StdStream::Stderr } else { StdStream::Stdout };
            style.render(stream, log.at, &attributes(&log), &log.data)
        }
        // Last item of the stream, in the words in which moby passes on swarmkit's error.
        Err(error) => stdcopy::error(framing, &format!("Error grabbing logs: {}\n", RpcCode::Unknown.text(error))),
    });
    Ok(streamed(framing.content_type(version), body, state.stop()))
}

/// Number of last lines to return; `None` is all.
fn tail(text: &str) -> Result<Option<u64>> {
    match (text, text.parse::<i64>()) {
        ("" | "all", _) => Ok(None),
        (_, Ok(lines)) => {
            u64::try_from(lines).map(Some).map_err(|_| ApiError::invalid("negative tail values not supported"))
        }
        (_, Err(_)) => Err(ApiError::invalid("tail value must be a positive integer or \"all\"")),
    }
}

/// `docker service logs` builds the prefix of a line from the ids, and shows the others with `--details`.
fn attributes(log: &TaskLog) -> std::collections::BTreeMap<String, String> {
    let mut attributes = log.attributes.clone();
    attributes.extend([
        ("com.docker.swarm.node.id".to_owned(), log.node_id.to_string()),
        ("com.docker.swarm.service.id".to_owned(), log.service_id.to_string()),
        ("com.docker.swarm.task.id".to_owned(), log.task_id.to_string()),
    ]);
    attributes
}
