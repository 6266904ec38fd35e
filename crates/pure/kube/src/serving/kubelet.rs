//! The kubelet endpoints that skep serves for each node, and who may read them.

use serde_json::{Value, json};
use skep_access::kubernetes::{Action, User, authorize};
use skep_kubeapi::{Status, catalog};
use skep_model::NodeId;
use skep_store::View;

use super::scrapes::{ContainerName, NodeFacts, Scrape};
use super::{containers, target};
use crate::kind::Scope;
use crate::{names, nodes, read};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Page {
    Health,
    Pods,
    Metrics(Scrape),
}

const PAGES: [(&str, Page); 5] = [
    ("/healthz", Page::Health),
    ("/metrics", Page::Metrics(Scrape::Kubelet)),
    ("/metrics/cadvisor", Page::Metrics(Scrape::Cadvisor)),
    ("/metrics/resource", Page::Metrics(Scrape::Resource)),
    ("/pods", Page::Pods),
];

impl Page {
    pub fn parse(method: &str, path: &str) -> Result<Self, Status> {
        let Some((_, page)) = PAGES.into_iter().find(|(known, _)| *known == path.trim_end_matches('/')) else {
            let known = PAGES.map(|(path, _)| path).join(", ");
            return Err(Status::new(404, "NotFound", format!("a node serves only {known}")));
        };
        if matches!(method, "GET" | "HEAD") { Ok(page) } else { Err(target::wrong_method()) }
    }

    /// Checks a request to the node's own port. It needs the right to this page, or that to the node's proxy.
    pub fn check_access(self, view: &View, user: &User, node: &NodeId) -> Result<(), Status> {
        let name = name_of(view, node)?;
        let may_get = |subresource: &str| {
            let [verb, resource, subresource, name] = ["get", "nodes", subresource, &name].map(str::to_owned);
            authorize(view, user, &Action { verb, resource, subresource, name, ..Action::default() })
        };
        let own = match self {
            Self::Health => "healthz",
            Self::Pods => "pods",
            Self::Metrics(_) => "metrics",
        };
        may_get("proxy").or_else(|_| may_get(own)).map_err(|why| Status::new(403, "Forbidden", why))
    }
}

fn name_of(view: &View, id: &NodeId) -> Result<String, Status> {
    let found = nodes::show::by_name(view).into_iter().find(|(_, node)| node.id == *id);
    found.map(|(name, _)| name).ok_or_else(|| Status::new(404, "NotFound", format!("the node {id} was removed")))
}

pub fn pods(view: &View, node: &NodeId) -> Result<Value, Status> {
    let name = name_of(view, node)?;
    let mut pods = read::list(view, catalog::by_plural("pods").ok_or_else(target::unknown_path)?, Scope::default());
    pods.retain(|pod| pod["spec"]["nodeName"] == name);
    Ok(json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": pods}))
}

pub fn facts(view: &View, node: &NodeId) -> Result<NodeFacts, Status> {
    let mut facts = NodeFacts { name: name_of(view, node)?, ..NodeFacts::default() };
    for task in view.tasks_of_node(node) {
        let Some((namespace, pod)) = names::pod_of(view, task) else { continue };
        for (position, container) in names::container_names(task).into_iter().enumerate() {
            if let Some(id) = containers::container_id(task, position) {
                facts
                    .containers
                    .insert(id.to_owned(), ContainerName { namespace: namespace.clone(), pod: pod.clone(), container });
            }
        }
    }
    Ok(facts)
}
