//! Authorization: checks a request against the role that its route needs, and writes the request to the audit log.
//!
//! A user with the role `operator` may change only certain stacks. Such a user's access to a container, an exec or a
//! volume is checked here, because another node may serve the request. Writes to the swarm's state are checked later,
//! when the request's handler passes the write to the module `admission`.

use std::sync::{LazyLock, Mutex};

use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use skep_access::{AuditAllowance, Need, Operator};
use skep_api::body::Body as _;
use skep_api::container::ExecCreate;
use skep_engine::volume::VolumeError;
use skep_model::admin::access::Role;
use skep_model::data::volume_owner::ExistingVolume;
use skep_model::{Labels, NodeId};
use skep_os::clock::monotonic;
use skep_os::locked;

use crate::auth::Caller;
use crate::error::{ApiError, Result};
use crate::extract::{Params, read_body};
use crate::remote::{self, OnNode};
use crate::route::{Forward, Route};
use crate::state::ServerState;

/// Request extension: the audit line of an operator's write, which is recorded unless admission control refuses the
/// caller.
#[derive(Clone)]
pub(crate) struct PendingLine(pub(crate) String);

/// Request extension: an attach gets the container's log in place of its streams.
#[derive(Clone)]
pub(crate) struct FromLog;

fn only_listens(request: &Request) -> bool {
    let query = Params::of(request.uri());
    !query.flag("stdin") && (query.flag("stdout") || query.flag("stderr"))
}

/// Some log collectors attach to the containers of their host. The streams themselves may have output that is kept out
/// of the log, and a reader who stalls would hold the program up.
fn attach_to_log(state: &ServerState, route: &Route, request: &mut Request) -> Result<()> {
    let on_this_host = state.engine().inspect(&object(route, request)?).ok();
    let Some(container) = on_this_host.filter(|_| request.extensions().get::<OnNode>().is_none()) else {
        return Err(ApiError::forbidden("this role attaches only to the containers of the host that it asks"));
    };
    request.extensions_mut().insert(FromLog);
    remote::set_container(route, request, container.id.as_str())
}

/// Returns the request to serve. An operator's names the very container that was checked.
pub(crate) async fn admit(
    state: &ServerState,
    caller: &Caller,
    route: &Route,
    mut request: Request,
) -> Result<Request> {
    let action = format!("{} {}", request.method(), request.uri().path());
    let mut is_for_admission = false;
    let verdict = match (&caller.role, route.need) {
        (Role::Operator(stacks), Need::Read) if route.is_container_log => {
            check_container(state, &Operator { stacks, view: &state.node().view()? }, route, &mut request).await
        }
        (_, Need::Nothing | Need::Read) | (Role::Admin, _) => Ok(()),
        (Role::Operator(_), Need::AnyStack) => {
            is_for_admission = route.names_objects_in_body;
            Ok(())
        }
        (_, Need::Admin) => Err(ApiError::forbidden("it needs the role admin")),
        (Role::ReadOnly, Need::Container) if route.is_container_log && only_listens(&request) => {
            attach_to_log(state, route, &mut request)
        }
        (Role::ReadOnly, _) => Err(ApiError::forbidden("it needs the role operator or admin")),
        (Role::Operator(stacks), Need::Service | Need::Secret | Need::Config | Need::Network | Need::VolumeHome) => {
            is_for_admission = true;
            check_owner(&Operator { stacks, view: &state.node().view()? }, route, &request)
        }
        (Role::Operator(stacks), Need::Stack) => match object(route, &request)? {
            stack if stacks.contains(&stack) || state.node().view()?.role_has_stack(&caller.role, &stack) => Ok(()),
            stack => Err(ApiError::forbidden(format!("your role does not include the stack {stack:?}"))),
        },
        (Role::Operator(stacks), Need::Container) => {
            check_container(state, &Operator { stacks, view: &state.node().view()? }, route, &mut request).await
        }
        (Role::Operator(stacks), Need::Volume) => {
            check_volume(state, &Operator { stacks, view: &state.node().view()? }, route, &mut request).await
        }
        (Role::Operator(_), Need::Exec) => check_exec(state, caller, route, &mut request),
    };
    verdict.map_err(|error| if error.status == 403 { refusal(caller, &action, &error.message) } else { error })?;
    if route.is_audited || is_for_admission {
        let line = describe(state, &request);
        limit_audit_rate(&caller.name, &caller.role, &line)?;
        if is_for_admission {
            request.extensions_mut().insert(PendingLine(line));
        } else {
            state.node().audit().note("request", &line);
        }
    }
    Ok(request)
}

/// Logs that a caller's role does not allow `action`, a method and path, and returns the error.
pub(crate) fn refusal(caller: &Caller, action: &str, reason: &str) -> ApiError {
    let error = ApiError::forbidden(format!("{} ({}) may not {action:.200}: {reason}", caller.name, caller.granted));
    tracing::info!(reason = format!("{:.1000}", error.message), "request refused");
    error
}

/// Counts a line of the audit log against the caller's allowance.
pub(crate) fn limit_audit_rate(caller_name: &str, role: &Role, line: &str) -> Result<()> {
    static ALLOWANCE: LazyLock<Mutex<AuditAllowance>> = LazyLock::new(Mutex::default);
    if *role == Role::Admin {
        return Ok(());
    }
    let bytes = skep_node::audit::noted_bytes(line);
    locked(&ALLOWANCE).spend(caller_name, bytes, monotonic()).map_err(|wait| {
        let seconds = wait.as_secs() + 1;
        let text = format!("{caller_name} has made too many audited requests; try again in {seconds} s");
        ApiError::new(StatusCode::TOO_MANY_REQUESTS, text)
    })
}

/// The request for the audit log, with names for the ids that will be gone by the time somebody reads it.
fn describe(state: &ServerState, request: &Request) -> String {
    let (node, path, query) = (state.node(), request.uri().path(), Params::of(request.uri()));
    let container = path.split('/').skip_while(|segment| *segment != "containers").nth(1);
    let task =
        container.and_then(|reference| node.task_of_container(reference).ok()?).map(|(task, _)| task.slot_name());
    let host =
        request.extensions().get().and_then(|OnNode(it)| node.node_inspect(it).ok()).map(|it| it.description.hostname);
    let details = [
        ("task", task.as_deref()),
        ("node", host.as_deref()),
        ("path", Some(query.text("path"))),
        ("port", Some(query.text("port"))),
    ];
    let details =
        details.iter().filter_map(|(key, value)| Some(format!(" {key}={}", value.filter(|it| !it.is_empty())?)));
    format!("{} {path}{}", request.method(), String::from_iter(details))
}

/// Returns the stack, container, exec or volume in the request's path.
fn object(route: &Route, request: &Request) -> Result<String> {
    route.object(request.uri().path())?.ok_or_else(|| ApiError::forbidden("it needs the role admin"))
}

/// Refuses a write to another stack's object before its body is read. Admission control decides about all others.
fn check_owner(operator: &Operator<'_>, route: &Route, request: &Request) -> Result<()> {
    let Some(reference) = route.object(request.uri().path())? else { return Ok(()) };
    operator.may_address(route.need, &reference).map_err(ApiError::forbidden)
}

/// Checks the container's service, and sends the request to exactly this container on its node.
async fn check_container(
    state: &ServerState,
    operator: &Operator<'_>,
    route: &Route,
    request: &mut Request,
) -> Result<()> {
    let task = state.node().task_of_container(&object(route, request)?)?;
    let placed = task.as_ref().and_then(|(task, container_id)| Some((task, task.node_id.as_ref()?, container_id)));
    let (task, node_id, container_id) =
        placed.ok_or_else(|| ApiError::forbidden("it is not the container of a task"))?;
    operator.may_enter(task).map_err(ApiError::forbidden)?;
    if route.creates_exec {
        let body = read_body(std::mem::take(request.body_mut())).await?;
        if ExecCreate::decode(&body)?.privileged {
            return Err(ApiError::forbidden("--privileged needs the role admin"));
        }
        *request.body_mut() = Body::from(body);
    }
    request.extensions_mut().insert(OnNode(node_id.to_string()));
    remote::set_container(route, request, container_id)
}

/// Whether the caller is an operator who could open a shell in the container. The request then names exactly that one.
pub(crate) async fn may_enter(state: &ServerState, caller: &Caller, route: &Route, request: &mut Request) -> bool {
    let (Role::Operator(stacks), Ok(view)) = (&caller.role, state.node().view()) else { return false };
    let is_id_of_task = |name: String| view.find_task(&name).is_ok_and(|task| task.id.as_str().starts_with(&name));
    if route.forward == Forward::ToContainerNotTask && object(route, request).is_ok_and(is_id_of_task) {
        return false;
    }
    check_container(state, &Operator { stacks, view: &view }, route, request).await.is_ok()
}

fn check_exec(state: &ServerState, caller: &Caller, route: &Route, request: &mut Request) -> Result<()> {
    if remote::recall_exec(state.exec_owners(), &object(route, request)?).as_ref() != Some(caller) {
        return Err(ApiError::forbidden("the caller did not create it"));
    }
    request.extensions_mut().remove::<OnNode>();
    Ok(())
}

/// The members of `GET /volumes` that say whose a volume is.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeList {
    volumes: Vec<ListedVolume>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedVolume {
    name: String,
    driver: String,
    options: Option<Labels>,
    labels: Option<Labels>,
}

/// Checks the volume as it is on the node that will serve the request. The manager decides, because a node of an older
/// release would not.
async fn check_volume(
    state: &ServerState,
    operator: &Operator<'_>,
    route: &Route,
    request: &mut Request,
) -> Result<()> {
    let name = object(route, request)?;
    let found = match remote::destination(state, route, request)? {
        None => state.volumes().inspect(&name).ok().map(|volume| (volume.driver, volume.options, volume.labels)),
        Some(node_id) => {
            // The node's hostname could mean another node by the time the request is forwarded.
            request.extensions_mut().insert(OnNode(node_id.to_string()));
            let listed = volume_on(state, &node_id, &name).await?;
            listed.map(|volume| (volume.driver, volume.options.unwrap_or_default(), volume.labels.unwrap_or_default()))
        }
    };
    let Some((driver, options, labels)) = found else {
        operator.may_name(&name).map_err(ApiError::forbidden)?;
        return Err(VolumeError::NoSuchVolume(name).into());
    };
    let volume = ExistingVolume { name: &name, driver: &driver, options: &options, labels: &labels };
    operator.may_open(volume).map_err(ApiError::forbidden)
}

async fn volume_on(state: &ServerState, node_id: &NodeId, name: &str) -> Result<Option<ListedVolume>> {
    let filters = serde_json::json!({ "name": { name: true } }).to_string();
    let path = format!("/volumes?filters={}", utf8_percent_encode(&filters, NON_ALPHANUMERIC));
    let question = Request::get(path).header("host", "skep").body(Body::empty());
    let question = question.map_err(|error| ApiError::invalid(error.to_string()))?;
    let list: VolumeList = remote::request_json(remote::connect(state, node_id).await?, question).await?;
    Ok(list.volumes.into_iter().find(|volume| volume.name == name))
}
