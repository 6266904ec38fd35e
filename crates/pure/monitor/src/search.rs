//! Finds objects of every kind by a part of their name, or by the beginning of their id.
//!
//! The search ignores the values of variables, labels and secrets, so that nobody can use it to guess such a value.

use std::collections::BTreeSet;

use skep_control::routing::Routing;
use skep_model::admin::access::{Account, Role, Token};
use skep_model::admin::settings;
use skep_model::data::volume::Volume;
use skep_model::deploys::stack::Stack;
use skep_model::monitoring::overview::SearchHit;
use skep_store::View;

use crate::blobs;
use crate::rows::hostname;
use crate::services::{image, stack_of};

pub const MAX_HITS: usize = 50;
/// Limit of the text that is searched for, in bytes.
pub const MAX_TEXT_BYTES: usize = 256;
/// A shorter text would match ids by chance.
const MIN_ID_PREFIX: usize = 4;

struct Hits {
    /// In lower case.
    wanted: String,
    /// Each hit has its rank; the lowest comes first.
    found: Vec<(u8, SearchHit)>,
}

impl Hits {
    fn offer(&mut self, kind: &str, id: &str, name: &str, detail: &str) {
        let folded = name.to_lowercase();
        let rank = match folded.find(&self.wanted) {
            Some(0) if folded.len() == self.wanted.len() => 0,
            // A service's many tasks must not crowd out other objects.
            Some(_) if kind == "task" => 3,
            Some(0) => 1,
            Some(_) => 2,
            None if self.wanted.len() >= MIN_ID_PREFIX && id.starts_with(&self.wanted) => 0,
            None => return,
        };
        let [kind, id, name, detail] = [kind, id, name, detail].map(str::to_owned);
        self.found.push((rank, SearchHit { kind, id, name, detail }));
    }
}

/// Returns the best matches among the objects that the role may list.
pub fn search(view: &View, role: &Role, text: &str) -> Vec<SearchHit> {
    let mut hits = Hits { wanted: text.trim().to_lowercase(), found: Vec::new() };
    if hits.wanted.is_empty() {
        return Vec::new();
    }
    let stacks = view.all::<Stack>().map(|stack| stack.name).chain(view.services().map(|service| stack_of(service)));
    for stack in BTreeSet::from_iter(stacks) {
        hits.offer("stack", stack, stack, "");
    }
    let routing = Routing::of(view);
    let routers = routing.config(view).routers.iter();
    let domains = routers.flat_map(|router| router.rule.hosts().map(|host| (host, &router.owner)));
    for service in view.services() {
        hits.offer("service", service.id.as_str(), &service.spec.name, &image(&service.spec.task));
    }
    for node in view.nodes() {
        let address = node.status.address.map(|address| address.to_string()).unwrap_or_default();
        hits.offer("node", node.id.as_str(), &node.description.hostname, &address);
    }
    for (domain, owner) in BTreeSet::from_iter(domains) {
        hits.offer("domain", view.find_service(owner).map_or("", |service| service.id.as_str()), domain, owner);
    }
    for volume in view.all::<Volume>() {
        hits.offer("volume", volume.name, volume.name, "");
    }
    for network in view.networks() {
        hits.offer("network", network.id.as_str(), &network.spec.name, &network.spec.driver);
    }
    for (kind, rows) in [("secret", blobs::secrets(view)), ("config", blobs::configs(view))] {
        for row in rows {
            hits.offer(kind, &row.id, &row.name, &row.services.join(", "));
        }
    }
    for service in view.services() {
        hits.offer("image", service.id.as_str(), &image(&service.spec.task), &service.spec.name);
    }
    for task in view.tasks().filter(|task| task.is_live()) {
        let node = task.node_id.as_ref().map(|node| hostname(view, node)).unwrap_or_default();
        hits.offer("task", task.id.as_str(), &view.task_name(task), &node);
    }
    if *role == Role::Admin {
        for account in view.all::<Account>() {
            hits.offer("account", account.name, account.name, &account.spec.role.to_string());
        }
        for token in view.all::<Token>() {
            hits.offer("token", token.name, token.name, &token.spec.role.to_string());
        }
        for setting in settings::ALL {
            hits.offer("setting", setting.key, setting.key, setting.help);
        }
    }
    hits.found.sort_by_key(|(rank, _)| *rank);
    hits.found.into_iter().take(MAX_HITS).map(|(_, hit)| hit).collect()
}
