//! Promotes a standby, which is the spare copy of a volume on another node. The standby then becomes the volume's live
//! data (ADR 0031).
//!
//! Volumes that are mounted together were copied at the same moment, so all of them are promoted or none.

use skep_model::data::volume::{HostVolumes, Origin, StandbyCopy, Volume};
use skep_model::resource::{Resource, Stored};
use skep_model::time::in_words;
use skep_model::{NodeId, Timestamp};
use skep_store::View;

use super::backups::list;
use crate::admitted::Admitted;
use crate::denied::Result;
use crate::kinds::storage::earlier_states::{Choice, STANDBY, name_newer};
use crate::kinds::storage::volume_facts::{hostname, is_up};
use crate::kinds::storage::volumes::{cannot, check_lacks_data, find, report_of, size};
use crate::request::Request;

/// Whether a promotion on this node means the standby: it names no node, or the one that has a whole standby.
pub(crate) fn is_meant(view: &View, name: &str, node: &str) -> bool {
    let has_standby = || {
        let id = &view.find_node(node).ok()?.id;
        whole_copy(&view.get(name)?, id, view.get::<HostVolumes>(id.as_str())?.spec)
    };
    node.is_empty() || has_standby().is_some()
}

/// `is_named` is false if the user has named no node.
pub(crate) fn promote(request: &Request<'_>, name: &str, is_named: bool) -> Result<Admitted> {
    let view = request.view;
    let volume = find(view, name)?;
    let refuse = |reason: String| cannot("promote the standby of", name, &reason);
    let Some(standby) = &volume.status.standby else {
        return Err(refuse(format!("it has none; name a node with a copy, which `skep volume inspect {name}` lists")));
    };
    check_lacks_data(view, &volume).map_err(refuse)?;
    let host = hostname(view, &standby.node);
    let report = report_of(view, &standby.node).map_err(refuse)?;
    let Some((copy, moment)) = whole_copy(&volume, &standby.node, report) else {
        return Err(refuse(format!("{host} has no whole copy of it; restore a backup, or bring its home back")));
    };
    let mut changes = Vec::new();
    for member in &standby.group {
        let member = find(view, member)?;
        let own = whole_copy(&member, &standby.node, report).filter(|(_, own_moment)| *own_moment == moment);
        let Some((own, _)) = own else {
            return Err(refuse(format!(
                "{host} has no copy of the same moment of {}, which belongs with it. Try again in a few seconds; if \
                 that does not help, restore a backup",
                member.name
            )));
        };
        let mut status = member.status.clone();
        status.promote(standby.node.clone(), Origin::SetAside(own.marker.key()));
        let spec = Volume { move_to: None, ..member.spec.clone() };
        changes.push(view.put(Resource::with_status(member.name, spec, status)));
    }
    let age = in_words(request.facts.now.since(moment));
    let mut consequences =
        vec![format!("The volume {name} goes on with its standby{} on {host}, which is {age} old.", size(copy.bytes))];
    let choice = Choice { volume: name, id: STANDBY, moment, is_named };
    consequences.extend(name_newer(view, &choice, None, request.facts.now).map_err(refuse)?);
    if standby.group.len() > 1 {
        let others = list(standby.group.iter().filter(|member| *member != name));
        consequences.push(format!("The standbys of {others} show the same moment, and are promoted with it."));
    }
    consequences.push(format!("Everything that was written after {} is given up.", moment.whole_seconds()));
    if let Some(home) = volume.status.home.node().filter(|home| view.node(home).is_some() && !is_up(view, home)) {
        consequences.push(format!("If {} returns, its data is set aside there, not deleted.", hostname(view, home)));
    }
    let subject = format!("{} on {host}", list(&standby.group));
    Ok(request.admit_as("volume.promote", subject, changes).creating(&standby.node).warning(consequences))
}

/// Returns the volume's standby and its moment, if `node` keeps it and a round is whole.
fn whole_copy<'a>(
    volume: &Stored<'_, Volume>,
    node: &NodeId,
    report: &'a HostVolumes,
) -> Option<(&'a StandbyCopy, Timestamp)> {
    let standby = volume.status.standby.as_ref().filter(|standby| standby.node == *node)?;
    let copy = report.standby(volume.name, &volume.spec.marker(standby.epoch))?;
    Some((copy, copy.moment?))
}
