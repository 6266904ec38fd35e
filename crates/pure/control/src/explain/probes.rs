//! The checks of `explain` that need an answer from a task's host: which ports the task listens on, whether packets
//! reach it, and which build of its image it runs.
//!
//! [`requests`] says whom to ask, [`destinations`] where to send packets, and [`judge`] adds the answers to an
//! explanation. A task without an answer is listed as not checked.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::sync::Arc;

use skep_model::NodeId;
use skep_model::monitoring::explain::{
    Build, Explanation, Finding, Listener, MAX_PROBED, ProbedContainer, TaskProbeReport, TaskProbeRequest, Topic,
};
use skep_model::nodes::node::NodeState;
use skep_model::services::service::{Protocol, Service};
use skep_model::services::task::Task;
use skep_store::View;

pub use super::ways::Reach;
use super::words::{count, hosts, list, names, shortened};
use super::{finding, routes, ways};

/// The built-in image is each host's own program, so it differs between releases.
const BUILTIN_IMAGE: &str = "skep/whoami";

#[derive(Default)]
pub struct Answers {
    /// Each host's report, or the reason why there is none.
    pub hosts: BTreeMap<NodeId, Result<TaskProbeReport, String>>,
    /// The image that [`image_name`] stands for on this manager.
    pub named: Option<Build>,
    pub reach: Reach,
}

type Probed<'a> = (Arc<Task>, &'a ProbedContainer);

/// A port of the tasks to which requests are sent.
pub(crate) struct Target {
    pub(crate) port: u16,
    pub(crate) protocol: Protocol,
    /// The way by which they come, such as `its route`.
    way: String,
}

/// Returns the name that the service's image follows, without the digest that pins it. A digest that a user or a
/// stack's revision has set asks for exactly one build, and follows no name.
pub fn image_name(service: &Service) -> Option<&str> {
    let image = &service.spec.task.container.image;
    let Some((name, _)) = image.split_once('@') else { return Some(image) };
    let mut followed = service.spec.followed_images.values().filter_map(|sent| sent.split('@').next());
    followed.any(|sent| name.starts_with(sent)).then_some(name)
}

/// Tasks of an earlier spec are left out, because the service's ports and image are not theirs.
fn running<'a>(view: &'a View, service: &'a Service) -> impl Iterator<Item = &'a Arc<Task>> {
    let runs = |task: &Task| task.is_live() && task.is_ready();
    view.tasks_of_service(&service.id)
        .filter(move |task| runs(task) && task.spec.container == service.spec.task.container)
}

/// Returns the question for each host that has running tasks and can be asked.
pub fn requests(view: &View, service: &Service) -> BTreeMap<NodeId, TaskProbeRequest> {
    let mut requests = BTreeMap::<NodeId, TaskProbeRequest>::new();
    for task in running(view, service).take(MAX_PROBED) {
        let (Some(node_id), Some(container)) = (&task.node_id, &task.status.container) else { continue };
        if view.node(node_id).is_some_and(|node| node.status.state == NodeState::Ready) {
            requests.entry(node_id.clone()).or_default().containers.push(container.container_id.clone());
        }
    }
    requests
}

/// Returns the addresses at which the mesh and the proxy reach running tasks, each with a TCP port that they use.
pub fn destinations(view: &View, service: &Service) -> Vec<SocketAddrV4> {
    let entrances = ways::entrances(view, service);
    running(view, service).take(MAX_PROBED).flat_map(|task| ways::destinations(&entrances, task)).collect()
}

pub fn judge(view: &View, service: &Service, answers: &Answers, explanation: &mut Explanation) {
    let mut probed = Vec::new();
    let mut missed = BTreeMap::<&str, Vec<Arc<Task>>>::new();
    for (position, task) in running(view, service).enumerate() {
        match answer(answers, task) {
            Ok(container) => probed.push((task.clone(), container)),
            Err(_) if position >= MAX_PROBED => missed.entry("there are too many").or_default().push(task.clone()),
            Err(reason) => missed.entry(reason).or_default().push(task.clone()),
        }
    }
    for (reason, tasks) in missed {
        let on = hosts(view, &tasks);
        explanation.not_checked.push(format!("the ports and the image of {} on {on} ({reason})", names(view, &tasks)));
    }
    if probed.is_empty() {
        return;
    }
    let (sctp, targets): (Vec<_>, Vec<_>) =
        targets(view, service).into_iter().partition(|target| target.protocol == Protocol::Sctp);
    let listeners = Vec::from_iter(probed.iter().map(|(task, container)| (task.clone(), &container.listeners[..])));
    let verdict = view.verdict(&service.id);
    for target in &targets {
        let findings = unreachable(view, target, &listeners);
        // Files often publish a port that is seldom open, such as a debugger's.
        let is_spare = target.way != ROUTE
            && verdict.is_some_and(|verdict| {
                verdict.has_served && !verdict.needed_ports(service).any(|port| port == target.port)
            })
            && targets.iter().any(|other| unreachable(view, other, &listeners).is_empty());
        if is_spare {
            explanation
                .warnings
                .extend(findings.into_iter().map(|finding| finding.says.trim_end_matches('.').to_owned()));
        } else {
            explanation.add(findings);
        }
    }
    let pages = verdict.iter().flat_map(|verdict| &verdict.pages);
    match super::routes::other_proxy(view, service) {
        Some(proxy) => explanation.not_checked.push(format!("its domains, which are left to the service {proxy}")),
        None => explanation.checked.extend(pages.map(|url| format!("the status of {url}"))),
    }

    ways::judge(
        view,
        service,
        &Vec::from_iter(probed.iter().map(|(task, _)| task.clone())),
        &answers.reach,
        explanation,
    );
    explanation.findings.sort_by_key(|finding| finding.about);
    // Another build is seldom the cause of what else was found.
    explanation.findings.extend(other_builds(view, service, &probed, answers.named.as_ref()));
    explanation.as_asked &= explanation.findings.is_empty();

    let tasks = count(probed.len(), "running task");
    explanation.checked.push(format!("the image of {tasks}"));
    let ports = BTreeSet::from_iter(targets.iter().map(|target| port_text(target.port, target.protocol)));
    if ports.is_empty() {
        explanation.not_checked.push("ports that are neither published nor routed".to_owned());
    } else {
        explanation.checked.push(format!("listeners on port {} in {tasks}", shortened(Vec::from_iter(ports))));
    }
    explanation.not_checked.extend((!sctp.is_empty()).then(|| "SCTP ports".to_owned()));
    explanation.not_checked.push("the content of its answers".to_owned());
}

fn answer<'a>(answers: &'a Answers, task: &Task) -> Result<&'a ProbedContainer, &'a str> {
    let report = task.node_id.as_ref().and_then(|node| answers.hosts.get(node)).ok_or("its node is not ready")?;
    let containers = &report.as_ref().map_err(String::as_str)?.containers;
    let id = task.status.container.as_ref().map(|container| &container.container_id);
    containers.iter().find(|container| Some(&container.id) == id).ok_or("its container has just ended")
}

const ROUTE: &str = "its route";

impl Target {
    pub(crate) fn routed(port: u16) -> Self {
        Self { port, protocol: Protocol::Tcp, way: ROUTE.to_owned() }
    }

    pub(crate) fn published(service: &Service) -> impl Iterator<Item = Self> {
        service.endpoint.iter().flat_map(|endpoint| &endpoint.ports).map(|port| Self {
            port: port.target_port,
            protocol: port.protocol,
            way: match port.published_port {
                0 => "a published port".to_owned(),
                published => format!("the published port {published}"),
            },
        })
    }
}

fn targets(view: &View, service: &Service) -> Vec<Target> {
    routes::target_ports(view, service).into_iter().map(Target::routed).chain(Target::published(service)).collect()
}

fn port_text(port: u16, protocol: Protocol) -> String {
    if protocol == Protocol::Tcp { port.to_string() } else { format!("{port}/{protocol}") }
}

/// Reports the tasks that take no requests on the target, together where they listen alike.
pub(crate) fn unreachable(view: &View, target: &Target, probed: &[(Arc<Task>, &[Listener])]) -> Vec<Finding> {
    let mut on_loopback = Vec::new();
    let mut by_open_ports = BTreeMap::<BTreeSet<(u16, Protocol)>, Vec<Arc<Task>>>::new();
    for (task, listeners) in probed {
        let ports = |is_loopback: bool| {
            let listeners = listeners.iter().filter(|listener| listener.is_loopback == is_loopback);
            BTreeSet::from_iter(
                listeners.map(|listener| (listener.port, if listener.is_udp { Protocol::Udp } else { Protocol::Tcp })),
            )
        };
        let wanted = (target.port, target.protocol);
        let open = ports(false);
        if open.contains(&wanted) {
            continue;
        }
        if ports(true).contains(&wanted) {
            on_loopback.push(task.clone());
        } else {
            by_open_ports.entry(open).or_default().push(task.clone());
        }
    }
    let port = port_text(target.port, target.protocol);
    let way = &target.way;
    let mut findings = Vec::new();
    if !on_loopback.is_empty() {
        let says = format!(
            "Port {port} in {} is open on localhost (127.0.0.1) only, so {way} does not reach it.",
            names(view, &on_loopback)
        );
        findings.push(finding(Topic::Route, says, "Make the program listen on 0.0.0.0."));
    }
    for (open, tasks) in by_open_ports {
        let open = Vec::from_iter(open.into_iter().map(|(port, protocol)| port_text(port, protocol)));
        let subject = if tasks.len() == 1 { "the task listens" } else { "the tasks listen" };
        let (instead, advice) = match open.is_empty() {
            true => ("no port".to_owned(), "If the program is not still starting, see its output and its settings."),
            false => (shortened(open), "Change the target port, or the port on which the program listens."),
        };
        let says =
            format!("Nothing listens on {port} in {}, where {way} leads; {subject} on {instead}.", names(view, &tasks));
        findings.push(finding(Topic::Route, says, advice));
    }
    findings
}

/// Reports tasks that run different builds, or an older one than the image's name stands for.
fn other_builds(view: &View, service: &Service, probed: &[Probed<'_>], named: Option<&Build>) -> Option<Finding> {
    let image = image_name(service)?;
    let name = &service.spec.name;
    if image.split(':').next() == Some(BUILTIN_IMAGE) {
        return None;
    }
    let advice = match service.spec.workload {
        Some(_) => "Give the image a new tag or a digest with `kubectl set image`.".to_owned(),
        None => {
            format!("Run the newest build in all tasks with `docker service update --force --image {image} {name}`.")
        }
    };
    let mut by_architecture = BTreeMap::<&str, BTreeMap<&str, Vec<Arc<Task>>>>::new();
    for (task, container) in probed {
        let builds = by_architecture.entry(&container.image.architecture).or_default();
        builds.entry(&container.image.id).or_default().push(task.clone());
    }
    if let Some(builds) = by_architecture.values().find(|builds| builds.len() > 1) {
        let places =
            Vec::from_iter(builds.iter().map(|(id, tasks)| format!("{} on {}", short(id), hosts(view, tasks))));
        let says = format!("The tasks of {name} run {} different builds of {image}: {}.", builds.len(), list(&places));
        return Some(finding(Topic::Image, says, advice));
    }
    let named = named?;
    let old = probed.iter().map(|(_, container)| &container.image).find(|build| {
        build.architecture == named.architecture && build.id != named.id && build.created <= named.created
    })?;
    let says = format!("{name} runs {}, but {image} now means a newer build, {}.", short(&old.id), short(&named.id));
    Some(finding(Topic::Image, says, advice))
}

/// Shortens an image id as `docker images` does.
fn short(id: &str) -> String {
    id.trim_start_matches("sha256:").chars().take(12).collect()
}
