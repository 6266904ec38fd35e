//! Admits a request to restore volumes from a backup.
//!
//! The warnings in the reply say which snapshot replaces which data, so that a client can show the warnings before
//! asking for confirmation. The request may name volumes that the swarm does not know, because a backup can be restored
//! into a new swarm.

mod choose;
mod database_test;
pub(crate) mod lagging_state;
pub(crate) mod recovery;
mod renamed;
mod source;

use std::collections::{BTreeMap, BTreeSet};

use skep_model::data::backup::{
    BackupHistory, BackupRun, Consistency, Lineage, Restoration, SWARM_STATE, Snapshot, TargetSlot, Work, volume_of,
};
use skep_model::data::volume::{Home, HostVolumes, Volume};
use skep_model::deploys::stack::sealed::BackupCheck;
use skep_model::names::is_volume_name;
use skep_model::time::in_words;
use skep_model::{NodeId, STACK_LABEL, Timestamp};
use skep_store::View;

use self::choose::{Catalog, Choice};
pub use self::database_test::database_test;
use self::renamed::Renamed;
pub use self::source::why_not_loadable;
pub(crate) use self::source::{in_place, isolated};
use super::backup_target;
use super::backups::{create_run, list};
use super::transfers::former_names::former_names;
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::{FactRequest, Listing};
use crate::intent::VolumeRestoreRequest;
use crate::kinds::storage::earlier_states;
use crate::kinds::storage::volume_facts::{hostname, is_at_home, is_up};
use crate::kinds::storage::volumes::{report_of, size};
use crate::request::Request;
use crate::selection::{Selection, invalid_name};
use crate::volume_use::{mounts_volume, sets_of};

pub(crate) fn start(request: &Request<'_>, requested: &VolumeRestoreRequest) -> Result<Admitted> {
    let view = request.view;
    backup_target::find(view, requested.slot)?;
    let refuse = |reason: String| {
        let subject = match &requested.selection {
            Selection::Volumes(names) => format!("volume {}", list(names)),
            Selection::Stack(stack) => format!("stack {stack}"),
            Selection::All => "all volumes".to_owned(),
        };
        Denied::BadRequest(format!("cannot restore {subject}: {reason}"))
    };
    check_git_request(view, requested).map_err(refuse)?;
    let node =
        (!requested.node.is_empty()).then(|| view.find_node(&requested.node)).transpose()?.map(|node| node.id.clone());
    node.as_ref().map(|node| report_of(view, node)).transpose().map_err(refuse)?;
    let renamed = Renamed::of(view, requested, listings(request, requested)?);
    let lineage = lineage(view, &renamed.listings, &requested.swarm).map_err(Denied::BadRequest)?;
    let catalog = Catalog::new(&renamed.listings, lineage, request.facts.now);
    ask_for_group_members(view, &catalog, requested)?;
    let Choice { snapshots, mut notes } =
        choose(view, &catalog, requested).map_err(|reason| refuse(reason + &name_copies(view, requested)))?;

    let plan = Vec::from_iter(snapshots.values().map(|snapshot| snapshot.short_id())).join(",");
    if !requested.plan.is_empty() && requested.plan != plan {
        return Err(refuse("its snapshots have changed since they were shown; ask again".to_owned()));
    }
    let run = |work| BackupRun { slot: requested.slot, ..BackupRun::new(work, true) };
    if let Some((name, snapshot)) = snapshots.first_key_value().filter(|_| !requested.path.is_empty()) {
        let (work, sentence) = of_path(view, name, snapshot, &requested.path).map_err(refuse)?;
        let mut admitted = create_run(request, "volume.restore", format!("{} in {name}", requested.path), run(work))?;
        admitted.reply.plan = plan;
        return Ok(admitted.warning([sentence]));
    }
    let mut volumes = restorations(view, requested, snapshots, &mut notes).map_err(refuse)?;
    for source in volumes.values_mut() {
        renamed.repositories.get(&source.snapshot.id).into_iter().for_each(|former| source.from.clone_from(former));
    }
    volumes.keys().try_for_each(|name| check_restorable(view, name)).map_err(refuse)?;
    let listed = Some((requested.slot, &renamed.listings[..]));
    for (name, Restoration { snapshot, .. }) in volumes.iter().filter(|_| requested.new_name.is_empty()) {
        let is_named = !requested.snapshot.is_empty();
        let choice =
            earlier_states::Choice { volume: name, id: snapshot.short_id(), moment: snapshot.moment, is_named };
        let older = earlier_states::name_older_copy(view, name, snapshot.moment, request.facts.now);
        notes.extend(older.filter(|_| !is_named));
        notes.extend(earlier_states::name_newer(view, &choice, listed, request.facts.now).map_err(refuse)?);
    }
    let consequences = consequences(view, &volumes, node.as_ref(), request.facts.now);
    let sources = volumes.iter().map(|(name, source)| format!("{name} from {}", source.snapshot.short_id()));
    let mut admitted = create_run(request, "volume.restore", list(sources), run(Work::Restore { volumes, node }))?;
    admitted.reply.plan = plan;
    Ok(admitted.warning(consequences).warning(notes))
}

/// The end of a refusal, if the backups of a requested volume have the names of its nodes' copies.
fn name_copies(view: &View, requested: &VolumeRestoreRequest) -> String {
    let Selection::Volumes(names) = &requested.selection else { return String::new() };
    let is_meant = |copy: &String| !names.contains(copy) && names.contains(volume_of(copy));
    let copies = Vec::from_iter(crate::plain_copies::plain_copies(view).into_keys().filter(is_meant));
    if copies.is_empty() { String::new() } else { format!(". Each node has its own copy: {}", list(copies)) }
}

/// A stack gets the volumes that can be restored. `notes` gets a sentence on each of the others.
fn restorations(
    view: &View,
    requested: &VolumeRestoreRequest,
    snapshots: BTreeMap<&str, &Snapshot>,
    notes: &mut Vec<String>,
) -> std::result::Result<BTreeMap<String, Restoration>, String> {
    if !requested.load.is_empty() && !snapshots.values().any(|snapshot| snapshot.is_dump()) {
        return Err("the snapshot has the volume's files, so there is no dump to load".to_owned());
    }
    let mut volumes = BTreeMap::new();
    let mut refusals = Vec::new();
    for (from, snapshot) in snapshots {
        if !requested.new_name.is_empty() {
            volumes.insert(requested.new_name.clone(), Restoration::new(from, snapshot.clone()));
            continue;
        }
        match in_place(view, from, snapshot, &requested.load, None) {
            Ok(source) => _ = volumes.insert(from.to_owned(), source),
            Err(reason)
                if matches!(requested.selection, Selection::Volumes(_)) || !snapshot.details.companions.is_empty() =>
            {
                return Err(reason);
            }
            Err(reason) => refusals.push((from, reason)),
        }
    }
    notes.extend(refusals.iter().map(|(name, reason)| format!("{name} is not restored: {reason}.")));
    refusals.pop().filter(|_| volumes.is_empty()).map_or(Ok(volumes), |(_, reason)| Err(reason))
}

/// Returns a path in a snapshot without its outer slashes; the root is empty.
pub fn snapshot_path(text: &str) -> std::result::Result<String, String> {
    const MAX_BYTES: usize = 4096;
    if text.len() > MAX_BYTES || text.contains('\0') || text.split('/').any(|name| name == "..") {
        return Err(format!("invalid path: give at most {MAX_BYTES} bytes from the volume's root, without `..`"));
    }
    Ok(Vec::from_iter(text.split('/').filter(|name| !matches!(*name, "" | "."))).join("/"))
}

/// Returns the id of the snapshot whose files a user wants to read. `id` is its beginning, or empty for the newest.
pub fn snapshot_to_read(
    view: &View,
    listings: &[Listing],
    name: &str,
    id: &str,
    now: Timestamp,
) -> std::result::Result<String, String> {
    let choice = Catalog::new(listings, lineage(view, listings, "")?, now).for_new_name(name, id)?;
    Ok(choice.snapshots[name].id.clone())
}

fn of_path(view: &View, name: &str, snapshot: &Snapshot, path: &str) -> std::result::Result<(Work, String), String> {
    let path = snapshot_path(path)?;
    if path.is_empty() || snapshot.is_dump() || snapshot.details.is_file {
        return Err("that is all of the snapshot; restore the volume without a path".to_owned());
    }
    if !view.get::<Volume>(name).is_some_and(|volume| is_at_home(view, &volume)) {
        return Err("its present data is out of reach; restore the volume without a path".to_owned());
    }
    let sentence = format!(
        "{path} in {name} returns to snapshot {}, from {}, unless a program has it open. What is there now stays beside it, as \
         .NAME.before-restore-TIME.",
        snapshot.short_id(),
        snapshot.moment.whole_seconds()
    );
    Ok((Work::RestorePath { volume: name.to_owned(), snapshot: snapshot.id.clone(), path }, sentence))
}

/// The swarms whose snapshots count. One that has never made a backup can only mean the swarm that has.
fn lineage(view: &View, listings: &[Listing], named: &str) -> std::result::Result<Lineage, String> {
    let own = view.lineage();
    let snapshots = || listings.iter().flat_map(|listing| &listing.snapshots).filter(|it| it.consistency.is_some());
    let swarms = BTreeSet::from_iter(snapshots().map(|it| &it.details.swarm).filter(|name| name.starts_with(named)));
    let has_own =
        snapshots().any(|it| own.includes(it)) || view.all::<BackupHistory>().any(|it| it.spec.last_good.is_some());
    match Vec::from_iter(swarms)[..] {
        [only] if !named.is_empty() || !has_own => Ok(Lineage::of(only)),
        _ if named.is_empty() => Ok(own),
        _ => Err(format!(
            "--from-swarm {named:.64} must name one swarm with such snapshots; `skep backup ls` shows them"
        )),
    }
}

/// Makes the checks that need no listing.
fn check_git_request(view: &View, requested: &VolumeRestoreRequest) -> std::result::Result<(), String> {
    match &requested.selection {
        Selection::Volumes(names) if names.len() > 1 => Err("name one volume, or a stack".to_owned()),
        Selection::Volumes(names) if names.contains(SWARM_STATE) => {
            Err("it is the swarm's state; use `skep backup state import --from URL`".to_owned())
        }
        Selection::Stack(_) | Selection::All if !requested.path.is_empty() || !requested.load.is_empty() => {
            Err("a path or a load command is for one volume only".to_owned())
        }
        _ if !requested.path.is_empty()
            && [&requested.new_name, &requested.node, &requested.load].iter().any(|text| !text.is_empty()) =>
        {
            Err("a path is restored in place: leave out the new name, the node and the load command".to_owned())
        }
        Selection::Volumes(names) if requested.new_name.is_empty() && names.iter().any(|it| volume_of(it) != it) => {
            Err("it is one node's own copy; restore it into a new volume with --as NAME".to_owned())
        }
        _ if requested.new_name.is_empty() => Ok(()),
        _ if !requested.load.is_empty() => Err("a dump is loaded in place: leave out the new name".to_owned()),
        Selection::Volumes(_) => check_unused(view, &requested.new_name),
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
pub(in crate::kinds) fn check_restorable(view: &View, name: &str) -> std::result::Result<(), String> {
    if !is_volume_name(name) {
        return Err(invalid_name(name).0);
    }
    let mut open = view.all::<BackupRun>().filter(|run| !run.status.stage.has_ended() && !run.spec.is_cancelled);
    if open.any(|run| matches!(&run.spec.work, Work::Restore { volumes, .. } if volumes.contains_key(name))) {
        return Err(format!("{name} is being restored already; wait, or run `skep volume cancel {name}`"));
    }
    Ok(())
}

/// Asks for the listings: of one volume, or of all, since only snapshots know their stack.
fn listings<'a>(request: &Request<'a>, requested: &VolumeRestoreRequest) -> Result<&'a [Listing]> {
    request.facts.listings.as_deref().ok_or_else(|| {
        let named = match &requested.selection {
            Selection::Volumes(names) => with_former_names(request.view, names.iter().map(String::as_str)),
            Selection::Stack(_) | Selection::All => Vec::new(),
        };
        Denied::Lacks(FactRequest::ListSnapshots(requested.slot, named))
    })
}

/// Asks for the listings of the volumes that one volume's snapshots were made with.
fn ask_for_group_members(view: &View, catalog: &Catalog<'_>, requested: &VolumeRestoreRequest) -> Result<()> {
    let unlisted = catalog.unlisted_group_members().into_iter().filter(|name| is_volume_name(name));
    let unlisted = with_former_names(view, unlisted);
    if matches!(requested.selection, Selection::Volumes(_)) && requested.new_name.is_empty() && !unlisted.is_empty() {
        return Err(Denied::Lacks(FactRequest::ListSnapshots(requested.slot, unlisted)));
    }
    Ok(())
}

fn with_former_names<'a>(view: &'a View, names: impl Iterator<Item = &'a str>) -> Vec<String> {
    names.flat_map(|name| [name].into_iter().chain(former_names(view, name))).map(str::to_owned).collect()
}

fn choose<'a>(
    view: &View,
    catalog: &Catalog<'a>,
    requested: &'a VolumeRestoreRequest,
) -> std::result::Result<Choice<'a>, String> {
    match &requested.selection {
        Selection::Volumes(names) => match names.first() {
            Some(name) if requested.new_name.is_empty() && requested.path.is_empty() => {
                catalog.in_place(name, &requested.snapshot)
            }
            Some(name) => catalog.for_new_name(name, &requested.snapshot),
            None => Err("name a volume".to_owned()),
        },
        Selection::Stack(stack) => catalog.of_stacks(Some(stack), &requested.snapshot, &removed_volumes(view, stack)),
        Selection::All => catalog.of_stacks(None, &requested.snapshot, &BTreeSet::new()),
    }
}

/// Returns the volumes that a user has removed and that no service mounts. A stack without services has none, because
/// its restore is meant to bring everything back.
fn removed_volumes<'a>(view: &'a View, stack: &str) -> BTreeSet<&'a str> {
    if !view.services().any(|service| service.spec.labels.get(STACK_LABEL).is_some_and(|own| own == stack)) {
        return BTreeSet::new();
    }
    let mounted = BTreeSet::from_iter(view.services().flat_map(|service| sets_of(view, service)).flatten());
    let forgotten = view.all::<Volume>().filter(|volume| volume.status.home == Home::Forgotten);
    forgotten.map(|volume| volume.name).filter(|name| !mounted.contains(*name)).collect()
}

pub(crate) fn consequences(
    view: &View,
    volumes: &BTreeMap<String, Restoration>,
    node: Option<&NodeId>,
    now: Timestamp,
) -> Vec<String> {
    let mut sentences = Vec::from_iter(volumes.iter().map(|(name, source)| effect_on(view, name, source, now)));
    sentences.extend(node.map(|node| format!("The restored data goes to {}.", hostname(view, node))));
    let users =
        view.tasks().filter(|task| task.is_live() && volumes.keys().any(|name| mounts_volume(view, task, name)));
    let (runs, users): (Vec<_>, Vec<_>) = users.partition(|task| view.one_off_run(&task.service_id).is_some());
    sentences
        .extend(runs.iter().map(|task| format!("The one-off run {} ends, and is not repeated.", task.service_name)));
    let stopped = BTreeSet::from_iter(users.iter().map(|task| task.slot_name()));
    if !stopped.is_empty() {
        sentences.push(format!("When all data is fetched, these tasks stop and start again on it: {}.", list(stopped)));
    }
    if volumes.keys().filter_map(|name| view.get::<Volume>(name)).any(|volume| is_at_home(view, &volume)) {
        let end = match view.backup_target(TargetSlot::First) {
            Some(_) => "for a day, and then in the backups",
            None => "until `skep volume purge` deletes it",
        };
        sentences.push(format!("The data that is replaced is set aside on its node, and kept {end}."));
    }
    sentences
}

fn effect_on(view: &View, name: &str, source: &Restoration, now: Timestamp) -> String {
    let Restoration { from, snapshot, folder, loader, .. } = source;
    let mut sentence = format!(
        "Snapshot {}{} of {from}, from {} ({} ago), ",
        snapshot.short_id(),
        size(Some(snapshot.bytes).filter(|bytes| *bytes > 0)),
        snapshot.moment.whole_seconds(),
        in_words(now.since(snapshot.moment))
    );
    let others = hosts_with(view, name);
    sentence += &match view.get::<Volume>(name).map(|volume| &volume.status.home) {
        Some(Home::Node { node, .. }) if !is_up(view, node) => format!(
            "becomes its data on another node, since {} is down. Everything that was written since is given up.",
            hostname(view, node)
        ),
        Some(Home::Node { node, .. }) => {
            format!("replaces its data on {}. Everything that was written since is given up.", hostname(view, node))
        }
        _ if snapshot.is_dump() && loader.is_none() => {
            format!("becomes the new volume {name}, with the hook's output as its only file.")
        }
        _ if !others.is_empty() => {
            format!("becomes its data. The volume of this name on {} is no longer used.", list(others))
        }
        Some(Home::Unused | Home::Forgotten | Home::EveryHost) => "becomes its data.".to_owned(),
        None => format!("becomes the new volume {name}."),
    };
    sentence.extend(folder.as_ref().map(|folder| format!(" That is the folder {folder}.")));
    if loader.is_some() {
        sentence += " It is a dump, which is first loaded into a new database that no client reaches.";
    }
    if snapshot.consistency.is_some() && !view.lineage().includes(snapshot) {
        sentence += &format!(" It is ANOTHER SWARM's: {:.8}, on the host {}.", snapshot.details.swarm, snapshot.host);
    }
    if !snapshot.details.excluded.is_empty() {
        sentence += &format!(" It lacks the excluded {}.", list(&snapshot.details.excluded));
    }
    let tests = view.backup_history(TargetSlot::First, from).map(|history| &history.database_tests);
    if tests.is_some_and(|tests| tests.refusal.is_some() && tests.last_tested == snapshot.id) {
        sentence += " The database could NOT OPEN it in a test.";
    }
    let check = snapshot.details.stack.as_ref().and_then(|stack| view.get::<BackupCheck>(stack));
    if let Some(reason) = check.and_then(|check| check.status.failure.as_ref()) {
        sentence += &format!(" The last check of its stack's backup has FAILED: {reason:.300}.");
    }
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
