//! Admits the commands that move a volume to another node, make one of the volume's copies the live copy, or abandon
//! the volume's data (ADR 0027).
//!
//! The warnings in each reply say what happens to which copy, so that a client can show them before it asks for
//! confirmation.

use skep_model::data::volume::mounts::FOLDER_LABEL;
use skep_model::data::volume::{Home, HostVolumes, LocalVolume, Origin, SetAsideCopy, Volume, VolumeStatus};
use skep_model::nodes::node::{Availability, Node};
use skep_model::resource::{Resource, Stored};
use skep_model::services::task::TaskState;
use skep_model::size::format_bytes;
use skep_model::time::in_words;
use skep_model::{NodeId, Timestamp};
use skep_store::{Format, LookupError, ObjectKey, View};

use super::pairs;
use super::volume_facts::{hostname, is_at_home, is_up};
use crate::admitted::Admitted;
use crate::block_copies::unfit_for_copies;
use crate::denied::{Denied, Result};
use crate::kinds::storage::earlier_states::{Choice, name_newer};
use crate::request::Request;
use crate::volume_use::mounts_volume;

/// Records the request. The leader checks constraints and room, and reports in the volume's status.
pub(crate) fn move_to(request: &Request<'_>, name: &str, node: &str) -> Result<Admitted> {
    let view = request.view;
    let volume = find(view, name)?;
    let target = view.find_node(node)?;
    let services = match request.operator()? {
        Some(operator) => operator.may_move(name, &target.id).map_err(Denied::Forbidden)?,
        None => Vec::new(),
    };
    check_move(view, &volume, target).map_err(|reason| cannot("move", name, &reason))?;
    let spec = Volume { move_to: Some(target.id.clone()), ..volume.spec.clone() };
    let change = view.put(Resource::with_status(name, spec, volume.status.clone()));
    let admitted = request.admit_as("volume.move", format!("{name} to {}", target.description.hostname), vec![change]);
    Ok(request.owning(services.into_iter().map(ObjectKey::Service), admitted).creating(&target.id))
}

fn check_move(view: &View, volume: &Stored<'_, Volume>, target: &Node) -> std::result::Result<(), String> {
    let (name, to) = (volume.name, &target.description.hostname);
    let Some(home_id) = volume.status.home.node() else {
        return Err(format!("it has no home; `skep volume inspect {name}` says why"));
    };
    let home = hostname(view, home_id);
    if let Some(other) = volume.status.moving.as_ref().map(|moving| &moving.to).or(volume.spec.move_to.as_ref()) {
        return Err(format!("it is being moved to {}; wait until that move has ended", hostname(view, other)));
    }
    if *home_id == target.id {
        return Err(format!("it is on {to} already"));
    }
    if !is_up(view, home_id) {
        return Err(format!("its home, {home}, is down; bring it back, or take a copy with `skep volume promote`"));
    }
    report_of(view, home_id)?;
    if !is_at_home(view, volume) {
        return Err(format!("its home, {home}, does not have its data; `skep volume inspect {name}` says more"));
    }
    report_of(view, &target.id)?;
    if volume.status.replication.pair.as_ref().is_some_and(|pair| pair.second_node() != Some(&target.id))
        && let Some(reason) = unfit_for_copies(view, &target.id)
    {
        return Err(reason);
    }
    match target.spec.availability {
        Availability::Active => Ok(()),
        Availability::Pause | Availability::Drain => {
            Err(format!("{to} takes no tasks; run `docker node update --availability active {to}` first"))
        }
    }
}

/// Makes a copy on `node` the volume's data.
pub(crate) fn promote(request: &Request<'_>, name: &str, node: &str, key: Option<&str>) -> Result<Admitted> {
    let view = request.view;
    let volume = find(view, name)?;
    let node = named_node(view, node)?;
    let refuse = |reason: String| cannot("promote a copy of", name, &reason);
    check_lacks_data(view, &volume).map_err(refuse)?;
    let host = &node.description.hostname;
    let report = report_of(view, &node.id).map_err(refuse)?;
    let (origin, taken) = choose_copy(report, name, host, key, request.facts.now).map_err(refuse)?;
    let is_doomed = |key: &String| {
        volume.status.spent.iter().any(|copy| copy.node == node.id && copy.key == *key && copy.kept_until.is_none())
    };
    if matches!(&origin, Origin::SetAside(key) if is_doomed(key)) {
        return Err(refuse(format!("{host} is removing that copy")));
    }
    // The host may have renamed the copy for the first order already, and would not find it for a second.
    if let Home::Node { node: home, origin: Some(ordered @ Origin::SetAside(key)), .. } = &volume.status.home
        && *home == node.id
        && *ordered == origin
        && volume.status.replication.pair.is_none()
    {
        return Err(refuse(format!("the copy {key} is becoming the volume's data already")));
    }
    let mut sides = volume.status.replication.pair.iter().flat_map(|pair| pair.sides());
    let given_up = match &volume.status.home {
        _ if let Some(other) = sides.find(|side| side.node != node.id) => format!(
            "Every write that this copy lacks is given up, also if it was synced. A whole copy on {} is set aside, not \
             deleted.",
            hostname(view, &other.node)
        ),
        Home::Node { node: home, .. } if *home != node.id && !is_up(view, home) => format!(
            "Everything that was written on {0} and is not in this copy is given up. If {0} returns, its data is set \
             aside there, not deleted.",
            hostname(view, home)
        ),
        Home::Node { .. } => "Everything that was written after this copy was made is given up.".to_owned(),
        Home::Unused | Home::Forgotten | Home::EveryHost => {
            format!("Its tasks run only on {host} from now on. The other copies are no longer used, and are kept.")
        }
    };
    let set_aside = report.set_aside_of(name).find(|(own, _)| origin == Origin::SetAside((*own).clone()));
    let choice = set_aside.map(|(id, copy)| Choice { volume: name, id, moment: copy.since, is_named: true });
    let newer = choice.map(|choice| name_newer(view, &choice, None, request.facts.now)).transpose().map_err(refuse)?;
    let mut status = volume.status.clone();
    status.promote(node.id.clone(), origin);
    let admitted = without_move(request, "volume.promote", format!("{name} on {host}"), &volume, status);
    Ok(admitted
        .creating(&node.id)
        .warning([format!("The volume {name} goes on with {taken}."), given_up])
        .warning(newer.flatten()))
}

/// A promotion gives data up, so it is refused while the home can serve.
pub(in crate::kinds) fn check_lacks_data(view: &View, volume: &Stored<'_, Volume>) -> std::result::Result<(), String> {
    match volume.status.home.node() {
        Some(home) if is_at_home(view, volume) && !pairs::is_home_stalled(view, volume) => Err(format!(
            "its home, {}, is up and has the data. Use `skep volume move` to take it to another node, or give it up \
             first with `skep volume forget`",
            hostname(view, home)
        )),
        Some(_) | None => pairs::check_is_stuck(view, volume),
    }
}

/// An empty reference would be a prefix of every id.
fn named_node<'a>(view: &'a View, reference: &str) -> Result<&'a Node> {
    if reference.is_empty() {
        return Err(Denied::BadRequest("the request names no node: give the node that has the copy".to_owned()));
    }
    Ok(view.find_node(reference)?)
}

/// Returns the copy and its description. An empty volume is the last choice, since any `docker run -v` makes one.
fn choose_copy(
    report: &HostVolumes,
    name: &str,
    host: &str,
    key: Option<&str>,
    now: Timestamp,
) -> std::result::Result<(Origin, String), String> {
    if let Some((key, copy)) = pairs::live_copy(report, name, key) {
        return match pairs::flaw(copy) {
            Some(flaw) => Err(format!("the copy on {host} {flaw}; bring the other back, or restore a backup")),
            None => Ok((Origin::SetAside(key.clone()), format!("the block copy on {host}"))),
        };
    }
    let matching = report.set_aside_of(name).filter(|(own, _)| key.is_none_or(|key| key == *own));
    let newest = matching.max_by_key(|(_, copy)| copy.since);
    let volume =
        report.volumes.get(name).filter(|volume| key.is_none() && !volume.is_homeless && !volume.is_replicated);
    match (volume, newest) {
        (Some(volume), _) if !volume.is_empty => Ok((
            origin_of(volume),
            format!("the volume that {host} has now{}, whose age is unknown", size(volume.bytes)),
        )),
        (_, Some((key, copy))) => Ok((Origin::SetAside(key.clone()), describe(key, copy, host, now))),
        (Some(volume), None) => Ok((origin_of(volume), format!("the volume that {host} has now, which is empty"))),
        (None, None) => Err(no_copy(name, host, key)),
    }
}

/// A volume with a marker goes by its key, because an earlier order may be setting it aside just now.
fn origin_of(volume: &LocalVolume) -> Origin {
    volume.marker.as_ref().map_or(Origin::Existing, |marker| Origin::SetAside(marker.key()))
}

/// Gives the data up, so that the next task starts with an empty volume.
pub(crate) fn forget(request: &Request<'_>, name: &str) -> Result<Admitted> {
    let view = request.view;
    let volume = find(view, name)?;
    let home = volume.status.home.node();
    if volume.status.home == Home::Forgotten {
        return Err(cannot("forget", name, "it is forgotten already"));
    }
    let nodes = view.nodes().filter(|node| is_up(view, &node.id) && home.is_none_or(|home| *home == node.id));
    let mut tasks = nodes.flat_map(|node| view.tasks_of_node(&node.id));
    let has_started = |state| matches!(state, TaskState::Starting | TaskState::Running);
    if let Some(task) = tasks.find(|task| has_started(task.status.state) && mounts_volume(view, task, name)) {
        let (slot, service) = (task.slot_name(), &task.service_name);
        // `skep volume rm` knows this refusal by its words, and waits for the task.
        let reason =
            format!("the task {slot} uses it; stop it first, for example by `docker service scale {service}=0`");
        return Err(cannot("forget", name, &reason));
    }
    let kept = match home {
        Some(home) if is_up(view, home) => format!("Any data on {} is set aside, not deleted.", hostname(view, home)),
        Some(home) => format!("If {} returns, its data is set aside, not deleted.", hostname(view, home)),
        None => "No copy is deleted. The host of that task sets its own aside.".to_owned(),
    };
    let mut status = volume.status.clone();
    status.forget();
    let admitted = without_move(request, "volume.forget", name.to_owned(), &volume, status);
    if let Some(folder) = volume.spec.labels.get(FOLDER_LABEL) {
        return Ok(admitted.warning([format!(
            "The folder {folder} is not touched. The next task takes it from a node that meets its constraints, also if \
             that node's files are older."
        )]));
    }
    Ok(admitted.warning([
        format!("The next task that uses {name} starts with an empty volume."),
        kept,
        format!("`skep volume undo {name}` brings back what is set aside, and `skep volume purge {name}` deletes it."),
    ]))
}

/// Has a node delete one copy that it has set aside, or all of them.
pub(crate) fn discard(request: &Request<'_>, name: &str, node: &str, key: Option<&str>) -> Result<Admitted> {
    let view = request.view;
    let volume = find(view, name)?;
    let node = named_node(view, node)?;
    let host = &node.description.hostname;
    let refuse = |reason: String| cannot("delete a copy of", name, &reason);
    let report = view.get::<HostVolumes>(node.id.as_str());
    let copies = report.iter().flat_map(|report| report.spec.set_aside_of(name));
    let copies = Vec::from_iter(copies.filter(|(own, _)| key.is_none_or(|key| key == *own)));
    if copies.is_empty() {
        return Err(refuse(match key {
            Some(_) => no_copy(name, host, key),
            None => format!("{host} has set none aside. `docker volume rm` on that host removes a volume"),
        }));
    }
    if let Home::Node { node: home, origin: Some(Origin::SetAside(promoted)), .. } = &volume.status.home
        && *home == node.id
        && copies.iter().any(|(key, _)| *key == promoted)
    {
        return Err(refuse(format!("the copy {promoted} is becoming the volume's data")));
    }
    let mut status = volume.status.clone();
    let mut consequences = Vec::new();
    for (key, copy) in copies {
        status.discard(node.id.clone(), key.clone());
        consequences.push(format!("This deletes for good {}.", describe(key, copy, host, request.facts.now)));
    }
    if !is_at_home(view, &volume) {
        consequences.push(format!("No node that is up is the home of {name}, so this may be the last of its data."));
    }
    let change = view.put(volume.with_status(status));
    let admitted = request.admit_as("volume.discard", format!("{name} on {host}"), vec![change]);
    Ok(admitted.creating(&node.id).warning(consequences))
}

/// Admits a new status, and withdraws a request to move.
pub(in crate::kinds) fn without_move(
    request: &Request<'_>,
    action: &'static str,
    subject: String,
    volume: &Stored<'_, Volume>,
    status: VolumeStatus,
) -> Admitted {
    let spec = Volume { move_to: None, ..volume.spec.clone() };
    request.admit_as(action, subject, vec![request.view.put(Resource::with_status(volume.name, spec, status))])
}

/// Checks that the swarm records homes, which it does from state format 2.
///
/// # Errors
///
/// Names the hosts that must be upgraded first.
pub fn check_has_homes(view: &View) -> Result<()> {
    if view.is_converted() {
        return Ok(());
    }
    let counted = view.nodes().filter(|node| node.manager.is_some() || is_up(view, &node.id));
    let older = counted.filter(|node| node.description.engine_version.starts_with("0.1."));
    let older = Vec::from_iter(older.map(|node| node.description.hostname.as_str())).join(", ");
    let hosts = if older.is_empty() { "the remaining hosts" } else { &older };
    Err(Denied::precondition(format!(
        "this needs a newer release of skep on every host of the swarm: upgrade {hosts} first (state format {})",
        Format::RESOURCES
    )))
}

pub(in crate::kinds) fn find<'a>(view: &'a View, name: &str) -> Result<Stored<'a, Volume>> {
    check_has_homes(view)?;
    view.get(name).ok_or_else(|| LookupError::NotFound { kind: "volume", reference: name.to_owned() }.into())
}

pub(in crate::kinds) fn cannot(verb: &str, name: &str, reason: &str) -> Denied {
    Denied::BadRequest(format!("cannot {verb} volume {name}: {reason}"))
}

fn no_copy(name: &str, host: &str, key: Option<&str>) -> String {
    let which = key.map_or_else(|| "of it".to_owned(), |key| format!("with the key {key:.100}"));
    format!("{host} has no copy {which}; `skep volume inspect {name}` lists the copies")
}

pub(in crate::kinds) fn describe(key: &str, copy: &SetAsideCopy, host: &str, now: Timestamp) -> String {
    format!("the copy {key}{} that {host} set aside {} ago", size(copy.bytes), in_words(now.since(copy.since)))
}

pub(in crate::kinds) fn size(bytes: Option<u64>) -> String {
    bytes.map(|bytes| format!(" ({})", format_bytes(bytes))).unwrap_or_default()
}

/// Returns the report of a node that can carry out an order.
pub(in crate::kinds) fn report_of<'a>(view: &'a View, id: &NodeId) -> std::result::Result<&'a HostVolumes, String> {
    let host = hostname(view, id);
    if !is_up(view, id) {
        return Err(format!("{host} is down"));
    }
    let report = view.get::<HostVolumes>(id.as_str()).map(|stored| stored.spec);
    report.ok_or_else(|| format!("{host} has not reported its volumes; if it runs skep 0.1.0, upgrade it first"))
}
