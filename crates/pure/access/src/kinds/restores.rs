//! Starts restores. The reply's warnings say which snapshot replaces what, so that a client can show them before it
//! asks. The swarm needs no record of the volumes: it may be a new one.

mod choose;

use std::collections::{BTreeMap, BTreeSet};

use skep_model::backup::{BackupRun, Consistency, Restoration, SWARM_STATE, Work};
use skep_model::names::is_volume_name;
use skep_model::time::in_words;
use skep_model::volume::{Home, HostVolumes, Volume};
use skep_model::{NodeId, Timestamp};
use skep_store::View;

use self::choose::{Catalog, Choice, is_dump};
use super::backup_target;
use super::backups::{create_run, list};
use super::volumes::{hostname, is_at_home, report_of, size};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::Errand;
use crate::intent::RestoreWish;
use crate::request::Request;
use crate::selection::{Selection, invalid_name};
use crate::volume_use::mounts_volume;

pub(crate) fn start(request: &Request<'_>, wish: &RestoreWish) -> Result<Admitted> {
    let view = request.view;
    backup_target::find(view)?;
    let refuse = |reason: String| {
        let subject = match &wish.selection {
            Selection::Volumes(names) => format!("volume {}", list(names)),
            Selection::Stack(stack) => format!("stack {stack}"),
            Selection::All => "all volumes".to_owned(),
        };
        Denied::BadRequest(format!("cannot restore {subject}: {reason}"))
    };
    check_wish(view, wish).map_err(refuse)?;
    let node = (!wish.node.is_empty()).then(|| view.find_node(&wish.node)).transpose()?.map(|node| node.id.clone());
    node.as_ref().map(|node| report_of(view, node)).transpose().map_err(refuse)?;
    let Choice { snapshots, notes } = choose(&catalog(request, wish)?, wish).map_err(refuse)?;

    let plan = Vec::from_iter(snapshots.values().map(|snapshot| snapshot.short_id())).join(",");
    if !wish.plan.is_empty() && wish.plan != plan {
        return Err(refuse("its snapshots have changed since they were shown; ask again".to_owned()));
    }
    let volumes = BTreeMap::from_iter(snapshots.into_iter().map(|(from, snapshot)| {
        let name = if wish.new_name.is_empty() { from } else { &wish.new_name };
        (name.to_owned(), Restoration { from: from.to_owned(), snapshot: snapshot.clone() })
    }));
    volumes.keys().try_for_each(|name| check_restorable(view, name)).map_err(refuse)?;
    let consequences = consequences(view, &volumes, node.as_ref(), request.facts.now);
    let sources = volumes.iter().map(|(name, source)| format!("{name} from {}", source.snapshot.short_id()));
    let mut admitted = create_run(request, "volume.restore", list(sources), Work::Restore { volumes, node })?;
    admitted.reply.plan = plan;
    Ok(admitted.warning(consequences).warning(notes))
}

/// Makes the checks that need no listing.
fn check_wish(view: &View, wish: &RestoreWish) -> std::result::Result<(), String> {
    match &wish.selection {
        Selection::Volumes(names) if names.len() > 1 => Err("name one volume, or a stack".to_owned()),
        Selection::Volumes(names) if names.contains(SWARM_STATE) => {
            Err("it is the swarm's state; use `skep swarm restore --from URL`".to_owned())
        }
        _ if wish.new_name.is_empty() => Ok(()),
        Selection::Volumes(_) => check_unused(view, &wish.new_name),
        Selection::Stack(_) | Selection::All => Err("a new name is for one volume only".to_owned()),
    }
}

fn check_unused(view: &View, name: &str) -> std::result::Result<(), String> {
    if !is_volume_name(name) {
        return Err(invalid_name(name).0);
    }
    // A restore that failed leaves a record without data.
    if view.get::<Volume>(name).is_some_and(|volume| volume.status.home != Home::Unused) {
        return Err(format!("the swarm has a volume {name} already; choose another name"));
    }
    match hosts_with(view, name).first() {
        Some(host) => Err(format!("{host} has a volume {name} already; choose another name")),
        None => Ok(()),
    }
}

/// The names come from the target, where anybody with its credentials can make folders.
pub(super) fn check_restorable(view: &View, name: &str) -> std::result::Result<(), String> {
    if !is_volume_name(name) {
        return Err(invalid_name(name).0);
    }
    let mut open = view.all::<BackupRun>().filter(|run| !run.status.stage.has_ended() && !run.spec.is_cancelled);
    if open.any(|run| matches!(&run.spec.work, Work::Restore { volumes, .. } if volumes.contains_key(name))) {
        return Err(format!("{name} is being restored already; wait, or run `skep volume cancel {name}`"));
    }
    Ok(())
}

/// Asks for the listings: of one volume and then of its group, or of all, since only snapshots know their stack.
fn catalog<'a>(request: &Request<'a>, wish: &RestoreWish) -> Result<Catalog<'a>> {
    let named = match &wish.selection {
        Selection::Volumes(names) => Vec::from_iter(names.iter().cloned()),
        Selection::Stack(_) | Selection::All => Vec::new(),
    };
    let Some(listings) = &request.facts.listings else { return Err(Denied::Lacks(Errand::ListSnapshots(named))) };
    let catalog = Catalog::new(listings);
    let unlisted = catalog.unlisted_group_members().into_iter().filter(|name| is_volume_name(name));
    let unlisted = Vec::from_iter(unlisted.map(str::to_owned));
    if !named.is_empty() && wish.new_name.is_empty() && !unlisted.is_empty() {
        return Err(Denied::Lacks(Errand::ListSnapshots(unlisted)));
    }
    Ok(catalog)
}

fn choose<'a>(catalog: &Catalog<'a>, wish: &'a RestoreWish) -> std::result::Result<Choice<'a>, String> {
    match &wish.selection {
        Selection::Volumes(names) => match names.first() {
            Some(name) if wish.new_name.is_empty() => catalog.in_place(name, &wish.snapshot),
            Some(name) => catalog.for_new_name(name, &wish.snapshot),
            None => Err("name a volume".to_owned()),
        },
        Selection::Stack(stack) => catalog.of_stacks(Some(stack), &wish.snapshot),
        Selection::All => catalog.of_stacks(None, &wish.snapshot),
    }
}

fn consequences(
    view: &View,
    volumes: &BTreeMap<String, Restoration>,
    node: Option<&NodeId>,
    now: Timestamp,
) -> Vec<String> {
    let mut sentences = Vec::from_iter(volumes.iter().map(|(name, source)| effect_on(view, name, source, now)));
    sentences.extend(node.map(|node| format!("The restored data goes to {}.", hostname(view, node))));
    let users =
        view.tasks().filter(|task| task.is_live() && volumes.keys().any(|name| mounts_volume(view, task, name)));
    let stopped = BTreeSet::from_iter(users.map(|task| task.slot_name()));
    if !stopped.is_empty() {
        sentences.push(format!("When all data is fetched, these tasks stop and start again on it: {}.", list(stopped)));
    }
    if volumes.keys().filter_map(|name| view.get::<Volume>(name)).any(|volume| is_at_home(view, &volume)) {
        sentences.push("The data that is replaced is set aside on its node, and kept for a day.".to_owned());
    }
    sentences
}

fn effect_on(view: &View, name: &str, source: &Restoration, now: Timestamp) -> String {
    let Restoration { from, snapshot } = source;
    let mut sentence = format!(
        "Snapshot {}{} of {from}, from {} ({} ago), ",
        snapshot.short_id(),
        size(Some(snapshot.bytes).filter(|bytes| *bytes > 0)),
        snapshot.moment.whole_seconds(),
        in_words(now.since(snapshot.moment))
    );
    let others = hosts_with(view, name);
    sentence += &match view.get::<Volume>(name).map(|volume| &volume.status.home) {
        Some(Home::Node { node, .. }) => {
            format!("replaces its data on {}. Everything that was written since is given up.", hostname(view, node))
        }
        _ if is_dump(snapshot) => format!("becomes the new volume {name}, with the hook's output as its only file."),
        _ if !others.is_empty() => {
            format!("becomes its data. The volume of this name on {} is no longer used.", list(others))
        }
        Some(Home::Unused | Home::Forgotten | Home::EveryHost) => "becomes its data.".to_owned(),
        None => format!("becomes the new volume {name}."),
    };
    if snapshot.consistency == Some(Consistency::Live) {
        sentence += " It was made without a pause, so its files may be of different instants.";
    }
    sentence
}

/// Returns the hostnames of the nodes that report a volume with this name.
fn hosts_with<'a>(view: &'a View, name: &str) -> Vec<&'a str> {
    let has_it =
        |id: &NodeId| view.get::<HostVolumes>(id.as_str()).is_some_and(|host| host.spec.volumes.contains_key(name));
    view.nodes().filter(|node| has_it(&node.id)).map(|node| node.description.hostname.as_str()).collect()
}
