//! Finds the container that a request for logs, exec, attach or port-forward refers to, and builds the message that
//! tells the container's host what to do.

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skep_access::kubernetes::{Action, User, authorize, may_enter};
use skep_kubeapi::Status;
use skep_model::services::pod_status::{ContainerPhase, ContainerReport};
use skep_model::services::task::Task;
use skep_model::{NodeId, Timestamp};
use skep_store::View;

use super::query::Query;
use super::target::Target;
use crate::{names, read};

/// Each port has two channels, and in base64 a channel is one ASCII character from `0`.
const MAX_FORWARDED_PORTS: usize = 32;

/// A manager's order to the host of a container. Hosts of later releases must still read it.
#[derive(Debug, Serialize, Deserialize)]
pub enum Order {
    Log(LogOrder),
    Exec {
        command: Vec<String>,
        streams: Streams,
    },
    Attach(Streams),
    /// The client names a port with each connection.
    Forward,
    /// The client gets one connection to each of these ports.
    ForwardPorts(Vec<u16>),
    /// The manager gets a connection to an address of the container itself.
    Dial(SocketAddrV4),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct LogOrder {
    pub follow: bool,
    pub timestamps: bool,
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    pub tail_lines: Option<usize>,
    pub limit_bytes: Option<usize>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Streams {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub tty: bool,
}

pub struct ContainerRequest {
    pub task: Arc<Task>,
    pub node_id: NodeId,
    pub container_id: String,
    pub order: Order,
}

pub fn container_request(
    view: &View,
    target: &Target,
    query: &Query,
    now: Timestamp,
) -> Result<ContainerRequest, Status> {
    let pod = &target.name;
    let unplaced = || Status::bad_request(format!("pod {pod} does not have a host assigned"));
    let Some(task) = names::find_task(view, &target.namespace, pod) else {
        read::get(view, target.resource, &target.namespace, pod)?;
        return Err(unplaced());
    };
    let node_id = task.node_id.clone().ok_or_else(unplaced)?;
    let name = match query.text("container") {
        // The containers share their ports, so any that runs will do.
        _ if target.subresource == "portforward" => {
            names::container_names(task).into_iter().nth(running_position(task)).unwrap_or_default()
        }
        "" => main_name(task),
        named => named.to_owned(),
    };
    let position = names::container_names(task).iter().position(|known| *known == name);
    let position =
        position.ok_or_else(|| Status::bad_request(format!("container {name} is not valid for pod {pod}")))?;
    let report = task.container_reports().nth(position).map(|(_, report)| report);
    let container_id = container_id(task, position);
    let subject = format!("container {name:?} in pod {pod:?}");
    let not_started = || Status::bad_request(format!("{subject} {}", crate::pod::why_not_started(task, position)));
    let container_id = container_id.ok_or_else(not_started)?;
    let order = match target.subresource.as_str() {
        "log" => Order::Log(log_order(query, report, &subject, now)?),
        "exec" if query.all("command").is_empty() => return Err(Status::bad_request("you must specify a command")),
        "exec" => Order::Exec { command: query.all("command").to_vec(), streams: streams(query)? },
        "attach" => Order::Attach(streams(query)?),
        _ if query.text("ports").is_empty() => Order::Forward,
        _ => Order::ForwardPorts(forwarded_ports(query)?),
    };
    Ok(ContainerRequest { task: task.clone(), node_id, container_id: container_id.to_owned(), order })
}

/// A namespace also shows tasks that are not of its stack. Their logs need the right in all namespaces.
pub fn check_access(view: &View, user: &User, target: &Target, task: &Task) -> Result<(), Status> {
    let everywhere = Action { namespace: String::new(), ..target.action() };
    if target.subresource == "log" && authorize(view, user, &everywhere).is_ok() {
        return Ok(());
    }
    may_enter(view, user, &target.namespace, task).map_err(|why| Status::forbidden(target.resource, &target.name, &why))
}

pub(super) fn main_name(task: &Task) -> String {
    names::container_names(task).into_iter().next().unwrap_or_default()
}

/// Returns the id of the container at this position in its pod, once it has started.
pub(super) fn container_id(task: &Task, position: usize) -> Option<&str> {
    let id = match task.container_reports().nth(position) {
        Some((_, report)) if !report.started_at.is_zero() => report.container_id.as_str(),
        None if position == 0 => task.status.container_ids().next()?,
        _ => return None,
    };
    // A node has reported the id, which becomes part of a URL.
    (!id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(id)
}

/// The position of a container that runs, or else that of the main one.
pub(super) fn running_position(task: &Task) -> usize {
    let position = task.container_reports().position(|(_, report)| {
        matches!(report.phase, ContainerPhase::Starting | ContainerPhase::Ready | ContainerPhase::Unready)
    });
    position.unwrap_or(0)
}

fn forwarded_ports(query: &Query) -> Result<Vec<u16>, Status> {
    let listed = query.all("ports").iter().flat_map(|list| list.split(','));
    let ports = Option::<Vec<u16>>::from_iter(listed.map(|port| port.trim().parse().ok()));
    ports.filter(|ports| ports.len() <= MAX_FORWARDED_PORTS && !ports.contains(&0)).ok_or_else(|| {
        Status::bad_request(format!("invalid ports: list at most {MAX_FORWARDED_PORTS} numbers from 1 to 65535"))
    })
}

fn streams(query: &Query) -> Result<Streams, Status> {
    let [stdin, stdout, stderr, tty] = ["stdin", "stdout", "stderr", "tty"].map(|key| query.flag(key));
    if !(stdin || stdout || stderr) {
        return Err(Status::bad_request("you must specify at least 1 of stdin, stdout, stderr"));
    }
    Ok(Streams { stdin, stdout, stderr, tty })
}

/// All runs of a container share one log, so a run is a range of time.
fn log_order(
    query: &Query,
    report: Option<&ContainerReport>,
    subject: &str,
    now: Timestamp,
) -> Result<LogOrder, Status> {
    let restarted = report.filter(|report| !report.previous_started_at.is_zero());
    let awaits_restart = report.is_some_and(|report| report.phase == ContainerPhase::Restarting);
    let (run_start, until) = if query.flag("previous") && !awaits_restart {
        let report =
            restarted.ok_or_else(|| Status::bad_request(format!("previous terminated {subject} not found")))?;
        (Some(report.previous_started_at), Some(report.started_at))
    } else {
        (restarted.map(|report| report.started_at), None)
    };
    let invalid_time = || Status::bad_request("sinceTime must be a time in the format of RFC 3339");
    let asked_start = match (query.number("sinceSeconds")?, query.text("sinceTime")) {
        (seconds, "") => seconds.map(|seconds| now.minus(Duration::from_secs(seconds).min(now.since(Timestamp::ZERO)))),
        (None, time) => Some(Timestamp::parse_rfc3339(time).ok_or_else(invalid_time)?),
        (Some(_), _) => return Err(Status::bad_request("at most one of sinceTime or sinceSeconds may be specified")),
    };
    let count = |key: &str| Ok::<_, Status>(query.number(key)?.and_then(|count| usize::try_from(count).ok()));
    Ok(LogOrder {
        follow: query.flag("follow") && !query.flag("previous"),
        timestamps: query.flag("timestamps"),
        since: run_start.max(asked_start),
        until,
        tail_lines: count("tailLines")?,
        limit_bytes: count("limitBytes")?,
    })
}
