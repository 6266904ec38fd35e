//! Formats numbers, times and lists of names for the messages of `skep explain`.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_model::nodes::node::{Node, NodeState};
use skep_model::services::task::Task;
pub(super) use skep_model::text::count;
pub(super) use skep_model::time::in_words as span;
use skep_store::View;

/// `a`, `a and b`, `a, b and c`.
pub(super) fn list(words: &[String]) -> String {
    match words {
        [] => "nothing".to_owned(),
        [one] => one.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// Most items in a list. The rest are counted.
const NAMED: usize = 4;

/// `web.1 and web.2`, or `web.1, web.2, web.3 and 17 more`.
pub(crate) fn names(view: &View, tasks: &[Arc<Task>]) -> String {
    let all: Vec<String> = tasks.iter().map(|t| view.task_name(t)).collect::<BTreeSet<_>>().into_iter().collect();
    shortened(all)
}

pub(super) fn shortened(mut all: Vec<String>) -> String {
    if all.len() > NAMED {
        let more = all.len() - (NAMED - 1);
        all.truncate(NAMED - 1);
        all.push(format!("{more} more"));
    }
    list(&all)
}

pub(super) fn hostname(node: &Node) -> &str {
    if node.description.hostname.is_empty() { node.id.as_str() } else { &node.description.hostname }
}

/// Hosts of the tasks; empty if none is assigned.
pub(crate) fn hosts(view: &View, tasks: &[Arc<Task>]) -> String {
    let nodes = tasks.iter().filter_map(|t| t.node_id.as_ref());
    let all: BTreeSet<String> =
        nodes.map(|id| view.node(id).map_or("a removed node".to_owned(), |n| hostname(n).to_owned())).collect();
    if all.is_empty() { String::new() } else { shortened(all.into_iter().collect()) }
}

pub(super) fn state(state: NodeState) -> &'static str {
    match state {
        NodeState::Ready => "ready",
        NodeState::Down => "down",
        NodeState::Disconnected => "not connected to a manager",
        NodeState::Unknown => "silent since the leader changed",
    }
}
