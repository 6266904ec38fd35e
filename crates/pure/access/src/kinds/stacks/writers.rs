//! Refuses a deploy if a standalone container (`docker run`) is writing to the data of the stack's services. The new
//! tasks would have to wait until that container stops (ADR 0022).

use std::collections::BTreeMap;

use skep_model::ServiceId;
use skep_model::data::volume::mounts::{self, FOLDER_LABEL};
use skep_model::data::volume::writers::{PlainWriter, TaskWriter};
use skep_model::data::volume::{HostVolumes, Volume};
use skep_model::deploys::stack::Content;
use skep_model::nodes::node::{Node, NodeState};
use skep_model::services::service::{Service, ServiceSpec};
use skep_model::services::task::TaskState;
use skep_store::View;

use super::present::{Present, conflict, replicas};
use crate::denied::Result;
use crate::kinds::recovery::backups::list;

/// Limit of a service's slots whose volumes are checked. The tasks of further slots still wait on their hosts.
const MAX_SLOTS: u64 = 100;

pub(super) fn check(view: &View, present: &Present<'_>, content: &Content) -> Result<()> {
    let keeps_running = |spec: &ServiceSpec| {
        let unchanged = present.live.get(spec.name.as_str()).filter(|live| live.spec == *spec);
        let mut tasks = unchanged.into_iter().flat_map(|live| view.tasks_of_service(&live.id));
        tasks.any(|task| task.status.state == TaskState::Running)
    };
    let mut starting = content.services.values().map(|entry| &entry.spec).filter(|spec| !keeps_running(spec));
    starting.find_map(|spec| obstacle(view, spec)).map_or(Ok(()), |reason| Err(conflict(reason)))
}

fn obstacle(view: &View, spec: &ServiceSpec) -> Option<String> {
    let (service, task) = (Service::new(ServiceId::from_bits(0), spec.clone()), TaskWriter::of(spec));
    let slots = 1..=replicas(spec).unwrap_or(1).min(MAX_SLOTS);
    let written = slots.flat_map(|slot| mounts::of_slot(&service, slot)).filter(|mount| mount.is_written);
    let volumes = BTreeMap::from_iter(written.map(|mount| (mount.name, mount.labels)));
    volumes.iter().find_map(|(name, labels)| {
        let data = labels.get(FOLDER_LABEL).unwrap_or(name);
        let home = view.get::<Volume>(name).and_then(|volume| volume.status.home.node());
        // Data without a home gets it where its files are.
        let mut beside = servers(view).filter(|(node, _)| home.is_none_or(|home| *home == node.id));
        let reason = beside
            .find_map(|(node, plain)| Some(plain.clash(data, &task)?.reason_to_wait(&node.description.hostname)))?;
        let mut copies = view.all::<HostVolumes>().filter_map(|report| report.spec.volumes.get(name));
        let can_have_home = home.is_some() || !copies.any(|copy| copy.is_homeless);
        can_have_home.then_some(reason)
    })
}

fn servers(view: &View) -> impl Iterator<Item = (&Node, &PlainWriter)> {
    let up = view.nodes().filter(|node| node.status.state != NodeState::Down);
    let reports = up.filter_map(|node| Some((&**node, view.get::<HostVolumes>(node.id.as_str())?.spec)));
    reports.flat_map(|(node, report)| report.servers.iter().map(move |plain| (node, plain)))
}

/// Says how a stack takes over from the Compose project of its name.
pub(super) fn advice_to_take_over(view: &View, stack: &str) -> String {
    let of_project = servers(view).filter(|(_, plain)| plain.project.as_deref() == Some(stack));
    let names = list(of_project.map(|(_, plain)| &plain.name));
    let stops = if names.is_empty() { String::new() } else { format!("stops {names} and ") };
    format!("run `docker compose down` first, without `--volumes`; that {stops}keeps the data for the stack")
}
