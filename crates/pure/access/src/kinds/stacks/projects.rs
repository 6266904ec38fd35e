//! Stores the project that a stack is deployed from (ADR 0062).

use skep_model::deploys::stack::Stack;
use skep_model::deploys::stack::project::StackProject;
use skep_model::deploys::stack::request::StackRequest;
use skep_model::resource::Resource;
use skep_store::{Change, Format, View};

/// Limit of the records of removed stacks. Beyond it, the oldest are forgotten.
const MAX_OF_REMOVED: usize = 200;

pub(super) fn remember(view: &View, requested: &StackRequest) -> Vec<Change> {
    let stack = &requested.name;
    let is_stored = view.format() >= Format::FIFTH && view.as_preview(stack).is_none();
    let Some(project) = requested.project.clone().filter(|_| is_stored) else { return Vec::new() };
    let earlier = view.get::<StackProject>(stack).map(|stored| stored.spec);
    let project = match earlier.filter(|_| view.get::<Stack>(stack).is_some()) {
        Some(earlier) => project.after(earlier),
        None => project,
    };
    if earlier == Some(&project) {
        return Vec::new();
    }
    let mut removed = Vec::from_iter(view.all::<StackProject>());
    removed.retain(|record| record.name != stack && view.get::<Stack>(record.name).is_none());
    removed.sort_by_key(|record| std::cmp::Reverse(record.meta.updated_at));
    let forgotten = removed.iter().skip(MAX_OF_REMOVED).filter_map(|record| view.delete::<StackProject>(record.name));
    forgotten.chain([view.put(Resource::new(stack, project))]).collect()
}
