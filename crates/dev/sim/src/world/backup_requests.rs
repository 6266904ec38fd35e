//! Simulated users' requests about backups. The real `skep_access::admit` decides whether a request is valid, and which
//! snapshots the request refers to.

use skep_access::{
    Caller, Denied, FactRequest, Facts, Intent, Listing, Selection, TargetAddress, TargetContent, TargetRequest,
    VolumeRestoreRequest, admit,
};
use skep_model::Timestamp;
use skep_model::data::backup::{BackupTarget, TargetSlot};
use skep_model::resource::ONLY;
use skep_store::{Batch, View};

use crate::HostId;
use crate::node_ids::node_of;
use crate::world::care::schedule;
use crate::world::volumes::{Targets, recovery_key};

#[derive(Clone, Debug)]
pub(crate) enum BackupAction {
    SetTarget {
        folder: String,
        has_schedule: bool,
    },
    RemoveTarget,
    BackUp(Selection),
    /// Without `snapshot`: the newest.
    Restore {
        selection: Selection,
        snapshot: Option<String>,
        node: Option<HostId>,
    },
    Cancel(String),
}

impl BackupAction {
    /// Returns the batch of the request, or `None` if it is refused.
    pub(crate) fn admit(&self, view: &View, targets: &Targets, id: u128, now: Timestamp) -> Option<Batch> {
        let intent = self.intent(view)?;
        let mut facts = Facts { now, id, target_content: Some(TargetContent::HasBackups), ..Facts::default() };
        loop {
            match admit(view, &Caller::OWNER, &intent, &facts) {
                Ok(admitted) => return Some(admitted.batch),
                Err(Denied::Lacks(FactRequest::ListSnapshots(_, names))) => {
                    let target = &view.get::<BackupTarget>(ONLY)?.spec.target;
                    let names = if names.is_empty() { targets.repositories(target) } else { names };
                    facts.listings.get_or_insert_default().extend(names.into_iter().map(|name| {
                        let snapshots = targets.snapshots(target, &name).iter().map(|saved| saved.snapshot.clone());
                        let mut snapshots = Vec::from_iter(snapshots);
                        snapshots.sort_by_key(|snapshot| snapshot.moment);
                        Listing { name, snapshots, ..Listing::default() }
                    }));
                }
                Err(_) => return None,
            }
        }
    }

    fn intent(&self, view: &View) -> Option<Intent> {
        Some(match self {
            Self::SetTarget { folder, has_schedule } => Intent::SetBackupTarget(Box::new(TargetRequest {
                slot: TargetSlot::First,
                address: TargetAddress { url: folder.clone(), ..TargetAddress::default() },
                schedule: if *has_schedule { schedule() } else { "off".to_owned() },
                retention: "last=1".to_owned(),
                recovery_key: recovery_key().printable().expose().to_owned(),
            })),
            Self::RemoveTarget => Intent::RemoveBackupTarget(TargetSlot::First),
            Self::BackUp(selection) => Intent::BackUp(selection.clone()),
            Self::Restore { selection, snapshot, node } => Intent::Restore(Box::new(VolumeRestoreRequest {
                selection: selection.clone(),
                snapshot: snapshot.clone().unwrap_or_default(),
                new_name: String::new(),
                node: match node {
                    Some(host) => node_of(view, *host)?.id.to_string(),
                    None => String::new(),
                },
                ..VolumeRestoreRequest::default()
            })),
            Self::Cancel(name) => Intent::CancelVolumeWork { name: name.clone() },
        })
    }

    pub(crate) fn words(&self) -> String {
        match self {
            Self::SetTarget { folder, .. } => format!("set the backup target to {folder}"),
            Self::RemoveTarget => "remove the backup target".to_owned(),
            Self::BackUp(selection) => format!("back up {selection:?}"),
            Self::Restore { selection, .. } => format!("restore {selection:?}"),
            Self::Cancel(name) => format!("cancel the work on {name}"),
        }
    }
}
