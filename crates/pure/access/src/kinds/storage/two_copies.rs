//! Checks the labels that ask for a replicated volume with two copies (ADR 0054).
//!
//! The checks apply only when a service newly asks for two copies. So a service that already has these labels can
//! always be deployed again, even after hosts have failed.

use std::collections::BTreeMap;

use skep_model::data::volume::claims::VolumeClaim;
use skep_model::data::volume::replication::labels::{Asked, COPIES_LABEL, SIZE_LABEL, room_for};
use skep_model::data::volume::replication::{CopiesRequest, Replication};
use skep_model::data::volume::{Home, HostVolumes, Volume, mounts};
use skep_model::nodes::constraint::Constraint;
use skep_model::nodes::constraint_check::Check;
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::size::format_bytes;
use skep_model::{Labels, ServiceId};
use skep_store::{Change, View};

use super::volume_facts::{exists, home};
use crate::block_copies::{check_hosts_for_copies, report, unfit_for_copies};
use crate::denied::{Denied, Result};

/// Limit of a service's slots whose volumes are checked. The leader reports the problems of further ones.
const MAX_SLOTS: u64 = 100;

/// Data with a home to which a service writes.
struct Written {
    name: String,
    folder: Option<String>,
    asked: Asked,
    /// The request of the live service. `None` if that does not write to this data.
    before: Option<Asked>,
}

impl Written {
    fn requested(&self) -> Option<CopiesRequest> {
        if self.folder.is_some() { None } else { self.asked.after(None) }
    }

    fn had_request(&self) -> bool {
        matches!(self.before, Some(Asked::TwoCopies(_)))
    }
}

/// Returns nothing unless the spec or the live service has the label, or a volume has two copies without it.
fn written(view: &View, spec: &ServiceSpec) -> Vec<Written> {
    let live = view.service_named(&spec.name);
    let has_replicated = spec.task.mounts().any(|mount| may_be_replicated(view, &mount.source));
    if !has_replicated && !has_label(spec) && !live.is_some_and(|live| has_label(&live.spec)) {
        return Vec::new();
    }
    let slots = match spec.mode {
        Mode::Replicated { replicas } => replicas.clamp(1, MAX_SLOTS),
        _ => 1,
    };
    let requests = |service: &Service| {
        let mounts = (1..=slots).flat_map(|slot| mounts::of_slot(service, slot));
        BTreeMap::from_iter(mounts.filter(|mount| mount.is_written && !mount.is_common).map(|mut mount| {
            // The class of a claim goes before its workload's annotations.
            mount
                .labels
                .extend(view.get::<VolumeClaim>(&mount.name).into_iter().flat_map(|claim| claim.spec.labels.clone()));
            let asked = Asked::of(&mount.labels, &service.spec.labels).unwrap_or(Asked::Nothing);
            (mount.name, (mount.folder, asked))
        }))
    };
    let earlier = live.map(|live| requests(live)).unwrap_or_default();
    let id = live.map_or_else(|| ServiceId::from_bits(0), |live| live.id.clone());
    let all = requests(&Service::new(id, spec.clone())).into_iter().map(|(name, (folder, asked))| Written {
        before: earlier.get(&name).map(|(_, asked)| *asked),
        name,
        folder,
        asked,
    });
    all.collect()
}

fn has_label(spec: &ServiceSpec) -> bool {
    let of_volumes = spec.task.mounts().filter_map(|mount| Some(&mount.volume.as_ref()?.labels));
    of_volumes.chain([&spec.labels]).any(|labels| labels.contains_key(COPIES_LABEL))
}

fn replication<'a>(view: &'a View, name: &str) -> Option<&'a Replication> {
    view.get::<Volume>(name).map(|volume| &volume.status.replication)
}

fn is_replicated(view: &View, name: &str) -> bool {
    replication(view, name).is_some_and(|replication| replication.requested.is_some())
}

/// Like [`is_replicated`], for a mount's source, which may be a template.
fn may_be_replicated(view: &View, source: &str) -> bool {
    let Some((start, _)) = source.split_once("{{") else { return is_replicated(view, source) };
    view.all::<Volume>().any(|volume| volume.status.replication.requested.is_some() && volume.name.starts_with(start))
}

fn is_homeless(view: &View, name: &str) -> bool {
    view.get::<Volume>(name).is_some_and(|volume| volume.status.home == Home::EveryHost)
        || view.all::<HostVolumes>().any(|report| report.spec.volumes.get(name).is_some_and(|found| found.is_homeless))
}

fn refusal(name: &str, reason: &str) -> Denied {
    Denied::BadRequest(format!("the volume {name} cannot have two copies: {reason}"))
}

pub(in crate::kinds) fn check(view: &View, spec: &ServiceSpec) -> Result<()> {
    let all = written(view, spec);
    // If two hosts meet the live constraints, only new constraints can be to blame for a refusal.
    let had_two_hosts = view
        .service_named(&spec.name)
        .is_some_and(|live| !all.is_empty() && check_constraints(view, &live.spec).is_ok());
    for data in &all {
        if had_two_hosts && data.asked != Asked::OneCopy && is_replicated(view, &data.name) {
            check_constraints(view, spec).map_err(|reason| refusal(&data.name, &reason))?;
        }
        let Some(requested) = data.requested() else { continue };
        let refuse = |reason: String| refusal(&data.name, &reason);
        if !data.had_request() && !is_replicated(view, &data.name) {
            check_nodes(view, spec, &data.name).map_err(refuse)?;
        }
        if data.before != Some(data.asked) {
            check_size(view, &data.name, requested).map_err(refuse)?;
        }
    }
    check_can_follow(view, &all)
}

/// Checks the claims that a write through the Kubernetes API gives two copies.
pub(in crate::kinds) fn check_claims(view: &View, changes: &[Change]) -> Result<()> {
    let asks = |claim: &VolumeClaim| matches!(Asked::of(&claim.labels, &Labels::new()), Ok(Asked::TwoCopies(_)));
    for change in changes {
        if let Change::Put(resource) = change
            && let Some(claim) = resource.of_kind::<VolumeClaim>()
            && asks(claim.spec)
            && !view.get::<VolumeClaim>(claim.name).is_some_and(|earlier| asks(earlier.spec))
            && !is_replicated(view, claim.name)
        {
            check_hosts_for_copies(view, |_| true).map_err(|reason| refusal(claim.name, &reason))?;
        }
    }
    Ok(())
}

fn check_nodes(view: &View, spec: &ServiceSpec, name: &str) -> std::result::Result<(), String> {
    if is_homeless(view, name) {
        return Err(format!("it has a driver, options or a copy on each node; give its mount {COPIES_LABEL}=1"));
    }
    check_constraints(view, spec)?;
    match home(view, name).and_then(|home| unfit_for_copies(view, home)) {
        Some(reason) => Err(format!("{reason}. Or take the data from there first with `skep volume move {name} NODE`")),
        None => Ok(()),
    }
}

fn check_constraints(view: &View, spec: &ServiceSpec) -> std::result::Result<(), String> {
    let constraints = spec.task.constraints().filter_map(|text| text.parse::<Constraint>().ok());
    let checks = Vec::from_iter(constraints.map(Check::from));
    check_hosts_for_copies(view, |node| checks.iter().all(|check| check.holds(node)))
}

fn check_size(view: &View, name: &str, requested: CopiesRequest) -> std::result::Result<(), String> {
    let Some(data) = home(view, name).and_then(|home| report(view, home)?.volumes.get(name)?.bytes) else {
        return Ok(());
    };
    let (size, needed) = (requested.device_bytes(0, data), room_for(data));
    if size >= needed || replication(view, name).is_some_and(|replication| replication.pair.is_some()) {
        return Ok(());
    }
    Err(format!(
        "its files need {}, and its size is {}; raise the label {SIZE_LABEL}",
        format_bytes(needed),
        format_bytes(size)
    ))
}

/// Refuses data with one copy beside data with two, unless a label says so or the live service has both already.
fn check_can_follow(view: &View, all: &[Written]) -> Result<()> {
    let Some(double) = all.iter().find(|data| data.requested().is_some()) else { return Ok(()) };
    let is_new = !all.iter().any(Written::had_request);
    let is_single = |data: &&Written| {
        data.requested().is_none()
            && data.asked != Asked::OneCopy
            && !is_replicated(view, &data.name)
            && !is_homeless(view, &data.name)
    };
    let Some(single) = all.iter().filter(is_single).find(|data| is_new || data.before.is_none()) else { return Ok(()) };
    let (other, way_out) = match &single.folder {
        Some(folder) => (format!("the folder {folder}"), "Put those files into a volume".to_owned()),
        None => (
            format!("the volume {}", single.name),
            format!("Put the label {COPIES_LABEL}=2 on the service, for all its volumes and those of its image"),
        ),
    };
    Err(Denied::BadRequest(format!(
        "the tasks could not follow the volume {0} to its second copy, because they also write to {other}, which has \
         one. {way_out}. To accept that they wait for their host, set {COPIES_LABEL} to 1 on the service and to 2 on \
         {0}",
        double.name
    )))
}

pub(in crate::kinds) fn pitfalls(view: &View, spec: &ServiceSpec) -> Vec<String> {
    let all = written(view, spec);
    let changed = all.iter().filter(|data| data.folder.is_none() && data.before != Some(data.asked));
    changed
        .filter_map(|data| pitfall(view, data))
        .chain(overruled(view, spec, &all))
        .chain(pinned(view, spec, &all))
        .collect()
}

/// Warns of a new writer whose constraints tie a replicated volume to one host. It may be a chore that is meant so.
fn pinned(view: &View, spec: &ServiceSpec, all: &[Written]) -> Option<String> {
    let data = all
        .iter()
        .find(|data| data.before.is_none() && data.asked != Asked::OneCopy && is_replicated(view, &data.name))?;
    check_hosts_for_copies(view, |_| true).ok()?;
    let reason = check_constraints(view, spec).err()?;
    Some(format!("the tasks could not follow the volume {} to its second copy: {reason}", data.name))
}

/// Names the volumes that a new label of the service does not convert back.
fn overruled(view: &View, spec: &ServiceSpec, all: &[Written]) -> Vec<String> {
    let asks_for_one = |spec: &ServiceSpec| spec.labels.get(COPIES_LABEL).is_some_and(|copies| copies == "1");
    if !asks_for_one(spec) || view.service_named(&spec.name).is_none_or(|live| asks_for_one(&live.spec)) {
        return Vec::new();
    }
    let kept = all.iter().filter(|data| data.had_request() && data.requested().is_some());
    kept.map(|data| format!("the volume {} keeps its two copies, because its own label or class goes first", data.name))
        .collect()
}

fn pitfall(view: &View, data: &Written) -> Option<String> {
    let name = &data.name;
    let pair = replication(view, name).and_then(|replication| replication.pair.as_ref());
    let not_ready = "is not ready until `skep volume ls` shows it as in-sync";
    Some(match (data.asked, pair) {
        (Asked::TwoCopies(_), None) if exists(view, name) => {
            format!("the volume {name} is converted, which restarts its tasks once. Its second copy {not_ready}")
        }
        (Asked::TwoCopies(_), None) => format!("the second copy of the volume {name} {not_ready}"),
        (Asked::TwoCopies(requested), Some(pair)) if requested.bytes.is_some_and(|bytes| bytes < pair.bytes) => {
            format!(
                "the volume {name} keeps its size of {}. To shrink it, convert it with {COPIES_LABEL}=1, and then back",
                format_bytes(pair.bytes)
            )
        }
        (Asked::OneCopy, Some(_)) => {
            format!("the volume {name} is converted to one copy, which restarts its tasks once")
        }
        (Asked::Nothing, _) if data.had_request() && is_replicated(view, name) => {
            format!("the volume {name} keeps its two copies without the label. {COPIES_LABEL}=1 converts it back")
        }
        _ => return None,
    })
}
