//! Helpers that several admission checks share. They look up facts about a volume, such as whether the node that holds
//! the volume's data is up.

use skep_model::NodeId;
use skep_model::data::seed::{Survey, SurveyQuery};
use skep_model::data::volume::{Home, HostVolumes, Origin, Volume};
use skep_model::nodes::node::NodeState;
use skep_model::resource::Stored;
use skep_store::View;

use crate::denied::{Denied, Result};
use crate::facts::FactRequest;
use crate::request::Request;
use crate::volume_use::stack_at_home;

/// A longer list of names is cut.
const MAX_NAMES: usize = 10;

pub(in crate::kinds) fn home<'a>(view: &'a View, volume: &str) -> Option<&'a NodeId> {
    view.get::<Volume>(volume)?.status.home.node()
}

pub(in crate::kinds) fn epoch(view: &View, volume: &str) -> u64 {
    match view.get::<Volume>(volume).map(|stored| &stored.status.home) {
        Some(Home::Node { epoch, .. }) => *epoch,
        Some(_) | None => 0,
    }
}

/// Whether a task would find anything but a new volume under this name.
pub(in crate::kinds) fn exists(view: &View, volume: &str) -> bool {
    let has_files =
        |report: &HostVolumes| report.volumes.get(volume).is_some_and(|found| !found.is_empty || found.is_homeless);
    home(view, volume).is_some() || view.all::<HostVolumes>().any(|report| has_files(report.spec))
}

/// Whether a user has asked for an empty start.
pub(in crate::kinds) fn is_forgotten(view: &View, volume: &str) -> bool {
    view.get::<Volume>(volume).is_some_and(|stored| stored.status.home == Home::Forgotten)
}

/// Returns "the volume NAME on NODE".
pub(in crate::kinds) fn describe(view: &View, volume: &str) -> String {
    match home(view, volume).and_then(|node| view.node(node)) {
        Some(node) => format!("the volume {volume} on {}", node.description.hostname),
        None => format!("the volume {volume}"),
    }
}

pub(in crate::kinds) fn list(names: impl IntoIterator<Item = String>) -> String {
    let mut names = Vec::from_iter(names);
    let more = names.len().saturating_sub(MAX_NAMES);
    names.truncate(MAX_NAMES);
    if more == 0 { names.join(", ") } else { format!("{} and {more} more", names.join(", ")) }
}

/// Returns `None` if the volume has no home, the home does not answer, or the caller may not read its files.
pub(in crate::kinds) fn survey<'a>(
    request: &Request<'a>,
    volume: &str,
    query: SurveyQuery,
    is_needed: bool,
) -> Result<Option<&'a Survey>> {
    let Some(home) = home(request.view, volume) else { return Ok(None) };
    let stack = stack_at_home(request.view, volume).unwrap_or_default();
    if request.authorize(|operator| operator.has_stack(stack)).is_err() {
        return Ok(None);
    }
    let key = (volume.to_owned(), query);
    match request.facts.surveys.get(&key) {
        Some(survey) => Ok(survey.as_ref()),
        None => {
            Err(Denied::Lacks(FactRequest::SurveyVolume { name: key.0, home: home.clone(), query: key.1, is_needed }))
        }
    }
}

pub(in crate::kinds) fn hostname(view: &View, id: &NodeId) -> String {
    view.node(id).map_or_else(|| format!("the removed node {id}"), |node| node.description.hostname.clone())
}

/// A node that is only silent counts as up, because its tasks still run.
pub(in crate::kinds) fn is_up(view: &View, id: &NodeId) -> bool {
    view.node(id).is_some_and(|node| node.status.state != NodeState::Down)
}

/// Whether the home is up, and has the data as far as the swarm knows. A node of an older release reports nothing.
pub(in crate::kinds) fn is_at_home(view: &View, volume: &Stored<'_, Volume>) -> bool {
    let Home::Node { node, epoch, origin } = &volume.status.home else { return false };
    let has_data = |report: &HostVolumes| match origin {
        Some(Origin::Existing | Origin::FirstUse) => report.volumes.contains_key(volume.name),
        Some(Origin::Empty | Origin::SetAside(_)) | None => report.has(volume.name, &volume.spec.marker(*epoch)),
    };
    is_up(view, node) && view.get::<HostVolumes>(node.as_str()).is_none_or(|report| has_data(report.spec))
}
