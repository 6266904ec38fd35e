//! Admits `skep volume undo`, which brings back data that was replaced or removed and is still kept on its node. It
//! also admits requests to delete such kept data early.

use skep_model::data::backup::ReleaseBackup;
use skep_model::data::volume::replication::BlockCopy;
use skep_model::data::volume::{Home, HostVolumes, Marker, Origin, SPENT_KEPT, SetAsideCopy, SpentCopy, Volume};
use skep_model::resource::Stored;
use skep_model::{NodeId, Timestamp};
use skep_store::View;

use super::restores::check_restorable;
use super::transfers::with_data_spent;
use crate::admitted::Admitted;
use crate::denied::Result;
use crate::kinds::storage::earlier_states::{Choice, name_newer};
use crate::kinds::storage::volume_facts::{hostname, is_at_home};
use crate::kinds::storage::volumes::{cannot, describe, find, report_of, without_move};
use crate::request::Request;

/// A copy that its node has set aside, or will as soon as it gets its order.
struct Kept<'a> {
    node: &'a NodeId,
    key: String,
    copy: SetAsideCopy,
}

impl Kept<'_> {
    fn is(&self, spent: &SpentCopy) -> bool {
        spent.node == *self.node && spent.key == self.key
    }

    fn described(&self, request: &Request<'_>) -> String {
        describe(&self.key, &self.copy, &hostname(request.view, self.node), request.facts.now)
    }

    /// Whether a transfer brought it and then failed. It has never been the data.
    fn is_abandoned(&self, volume: &Stored<'_, Volume>) -> bool {
        let is_staged = self.copy.marker.as_ref().is_some_and(Marker::is_staged);
        is_staged && !volume.status.spent.iter().any(|spent| self.is(spent))
    }

    /// Whether it was a second copy, or the form before a conversion. Another copy has all its data, and perhaps more.
    fn is_superseded(&self, volume: &Stored<'_, Volume>) -> bool {
        let replication = &volume.status.replication;
        let mut replaced = replication.pair.iter().flat_map(|pair| &pair.replaced);
        replication.superseded.contains(&self.key) || replaced.any(|side| side.key == self.key)
    }

    /// Whether the last move left it behind. A move replaces nothing, so this copy is only older than the data.
    fn is_source_of_move(&self, volume: &Stored<'_, Volume>) -> bool {
        let Some((marker, moved_at)) = self.copy.marker.as_ref().zip(volume.status.moved_at) else { return false };
        if volume.status.spent.contains(&SpentCopy::for_a_day(self.node.clone(), marker, moved_at)) {
            return true;
        }
        // The leader changes the end of the day if it has not seen it pass, or after a wrong clock. Then any spent copy
        // that was set aside before the move ended may be its source.
        let usual_end = moved_at.plus(SPENT_KEPT);
        let is_changed = |until: Timestamp| {
            until != SpentCopy::AT_ONCE && (until.is_ahead_of(usual_end) || moved_at.is_ahead_of(until))
        };
        let is_before_move = !self.copy.since.is_ahead_of(moved_at);
        is_before_move
            && volume.status.spent.iter().any(|spent| self.is(spent) && spent.kept_until.is_some_and(is_changed))
    }
}

/// Makes the newest copy, or the one with `key`, the volume's data. The present data is set aside in turn.
pub(crate) fn undo(request: &Request<'_>, name: &str, key: Option<&str>) -> Result<Admitted> {
    let (view, now) = (request.view, request.facts.now);
    let volume = find(view, name)?;
    let refuse = |reason: String| cannot("bring back the data of", name, &reason);
    check_is_at_rest(view, &volume).map_err(refuse)?;
    let mut copies = kept_copies(view, &volume, key, now);
    copies.retain(|kept| key.is_some() || !kept.is_abandoned(&volume));
    copies.sort_by_key(|kept| volume.status.in_use_until(&kept.copy));
    if key.is_none() {
        let superseded = Vec::from_iter(copies.extract_if(.., |kept| kept.is_superseded(&volume)));
        if let (None, Some(older)) = (copies.last(), superseded.last()) {
            return Err(refuse(format!(
                "{} is a second copy or was left by a conversion, so it may lack writes. `skep volume undo {name} {}` takes it all the \
                 same",
                older.described(request),
                older.key
            )));
        }
    }
    let kept = copies.pop().ok_or_else(|| refuse(none_kept(name, key)))?;
    let (host, taken) = (hostname(view, kept.node), kept.described(request));
    let report = report_of(view, kept.node).map_err(|reason| {
        refuse(format!("{reason}, and has the copy; bring it back, or name another from `skep volume history {name}`"))
    })?;
    if report.volumes.get(name).is_some_and(|present| present.is_homeless) {
        return Err(refuse(format!("{host} has another kind of volume with this name; remove that first")));
    }
    let moment = volume.status.in_use_until(&kept.copy);
    let choice = Choice { volume: name, id: &kept.key, moment, is_named: key.is_some() };
    let newer = name_newer(view, &choice, None, now).map_err(refuse)?;
    if key.is_none() && kept.is_source_of_move(&volume) {
        let keeping = if is_at_home(view, &volume) {
            format!("`skep volume move {name} {host}` takes the present data back there")
        } else {
            "The present data returns with its node".to_owned()
        };
        let mut reason = format!(
            "a move left {taken}, which lacks all later writes. {keeping}; `skep volume undo {name} {}` goes on with \
             the older data",
            kept.key
        );
        if let Some(earlier) = copies.last() {
            reason += &format!(
                ". `skep volume undo {name} {}` goes further back, to {}",
                earlier.key,
                earlier.described(request)
            );
        }
        return Err(refuse(reason));
    }

    let mut status = with_data_spent(view, &volume, now);
    let mut consequences = vec![format!("The volume {name} goes on with {taken}.")];
    if moment < kept.copy.since {
        consequences.push(format!("It has the data of {}, when {host} went down.", moment.whole_seconds()));
    }
    consequences.extend(newer);
    status.spent.retain(|spent| !kept.is(spent));
    if let Some(node) = volume.status.home.node() {
        consequences.push(format!(
            "Its tasks restart. The present data on {} is set aside, and another `skep volume undo {name}` brings it \
             back.",
            hostname(view, node)
        ));
    }
    status.settle(kept.node.clone(), Origin::SetAside(kept.key.clone()));
    let admitted = without_move(request, "volume.undo", format!("{name} on {host}"), &volume, status);
    Ok(admitted.creating(kept.node).warning(consequences))
}

/// Has all nodes delete the copies that they have set aside and their local snapshots, or only the copy with `key`.
pub(crate) fn purge(request: &Request<'_>, name: &str, key: Option<&str>) -> Result<Admitted> {
    let view = request.view;
    let volume = find(view, name)?;
    let refuse = |reason: String| cannot("purge", name, &reason);
    check_is_at_rest(view, &volume).map_err(refuse)?;
    let copies = kept_copies(view, &volume, key, request.facts.now);
    let releases = view.all::<ReleaseBackup>().filter(|it| key.is_none() && it.spec.nodes.contains_key(name));
    let mut changes = Vec::from_iter(releases.map(|release| {
        let mut rest = release.spec.clone();
        rest.snapshots.remove(name);
        rest.nodes.remove(name);
        view.put_release_backup(release.name, rest)
    }));
    if copies.is_empty() && changes.is_empty() {
        return Err(refuse(none_kept(name, key)));
    }
    let mut status = volume.status.clone();
    let mut consequences = Vec::new();
    if !changes.is_empty() {
        consequences.push(format!("This deletes the snapshots of {name} that `skep rollback --with-data` needs."));
    }
    for kept in copies {
        consequences.push(format!("This deletes for good {}.", kept.described(request)));
        status.discard(kept.node.clone(), kept.key);
    }
    if !is_at_home(view, &volume) {
        consequences.push(format!("No node that is up is the home of {name}, so this may be the last of its data."));
    }
    changes.push(view.put(volume.with_status(status)));
    Ok(request.admit_as("volume.purge", name.to_owned(), changes).warning(consequences))
}

/// While data is being replaced, a copy that is set aside may be the one that is about to be used.
fn check_is_at_rest(view: &View, volume: &Stored<'_, Volume>) -> std::result::Result<(), String> {
    let name = volume.name;
    if volume.status.replication.is_finishing_conversion() {
        return Err(format!("it is being converted; `skep volume inspect {name}` shows when that is done"));
    }
    if volume.status.moving.is_some() {
        return Err(format!("it is being moved; wait, or run `skep volume cancel {name}`"));
    }
    if let Home::Node { origin: Some(Origin::SetAside(key)), .. } = &volume.status.home {
        return Err(format!(
            "the copy {key} is becoming its data; `skep volume inspect {name}` shows when it is ready"
        ));
    }
    check_restorable(view, name)
}

/// Leaves out the copies that are being deleted.
fn kept_copies<'a>(view: &'a View, volume: &Stored<'_, Volume>, key: Option<&str>, now: Timestamp) -> Vec<Kept<'a>> {
    let mut copies = Vec::new();
    for node in view.nodes().map(|node| &node.id) {
        let Some(report) = view.get::<HostVolumes>(node.as_str()).map(|stored| stored.spec) else { continue };
        let set_aside = report.set_aside_of(volume.name);
        copies.extend(set_aside.map(|(key, copy)| Kept { node, key: key.clone(), copy: copy.clone() }));
        let replication = &volume.status.replication;
        let counts = |key: &String| {
            replication.conversion.is_some()
                || replication.pair.iter().flat_map(|pair| pair.sides()).any(|side| side.key == *key)
        };
        if let Some((key, BlockCopy { note, .. })) = crate::kinds::storage::pairs::live_copy(report, volume.name, None)
        {
            // The marker of a replicated volume is not the key of its copy.
            if note.id == volume.spec.id && note.epoch <= replication.epoch && !counts(key) {
                copies.push(Kept {
                    node,
                    key: key.clone(),
                    copy: SetAsideCopy { since: now, ..SetAsideCopy::default() },
                });
            }
        } else if let Some(marker) = report.marker(volume.name).filter(|marker| is_given_up(volume, node, marker)) {
            let copy = SetAsideCopy { marker: Some(marker.clone()), since: now, ..SetAsideCopy::default() };
            copies.push(Kept { node, key: marker.key(), copy });
        }
    }
    let doomed = || volume.status.spent.iter().filter(|spent| spent.kept_until.is_none());
    copies.retain(|kept| key.is_none_or(|key| key == kept.key) && !doomed().any(|spent| kept.is(spent)));
    copies
}

/// Whether the volume that `node` has with this marker is earlier data, which it has yet to set aside.
fn is_given_up(volume: &Stored<'_, Volume>, node: &NodeId, marker: &Marker) -> bool {
    let is_earlier = match &volume.status.home {
        Home::Node { node: home, epoch, origin } => {
            marker.epoch < *epoch && (home != node || *origin == Some(Origin::Empty))
        }
        Home::Forgotten => marker.epoch <= volume.status.last_epoch,
        Home::Unused | Home::EveryHost => false,
    };
    marker.id == volume.spec.id && is_earlier
}

fn none_kept(name: &str, key: Option<&str>) -> String {
    let which = key.map_or_else(|| "of it".to_owned(), |key| format!("with the key {key:.100}"));
    format!("no copy {which} is set aside; `skep volume history {name}` lists its copies and backups")
}
