//! Simulated users' requests about a volume. The real `skep_access::admit` decides whether a request is valid, and
//! which copy of the volume the request refers to.

use skep_access::{Caller, Facts, Intent, admit};
use skep_model::Timestamp;
use skep_model::data::volume::{Home, HostVolumes, Marker, Origin, Volume};
use skep_model::resource::Resource;
use skep_store::{Batch, Change, View};

use crate::HostId;
use crate::node_ids::{host_of, node_of};
use crate::world::volumes::choice_label;

#[derive(Clone, Copy, Debug)]
pub(crate) enum VolumeAction {
    Move(HostId),
    /// Takes this host's copy as the data.
    Promote(HostId),
    PromoteStandby,
    Forget,
    Undo,
}

impl VolumeAction {
    /// Returns the batch of the request with this number, or `None` if it is refused.
    pub(crate) fn admit(self, view: &View, name: &str, number: u64, now: Timestamp) -> Option<Batch> {
        let (name, node) = (name.to_owned(), |host| Some(node_of(view, host)?.id.to_string()));
        let intent = match self {
            Self::Move(host) => Intent::MoveVolume { name, node: node(host)? },
            Self::Promote(host) => Intent::PromoteVolume { name, node: node(host)?, copy: None },
            Self::PromoteStandby => Intent::PromoteVolume { name, node: String::new(), copy: None },
            Self::Forget => Intent::ForgetVolume { name },
            Self::Undo => Intent::UndoVolume { name, copy: None },
        };
        let mut batch = admit(view, &Caller::OWNER, &intent, &Facts { now, ..Facts::default() }).ok()?.batch;
        for change in &mut batch.changes {
            if let (Self::Promote(_) | Self::PromoteStandby | Self::Forget | Self::Undo, Change::Put(resource)) =
                (self, change)
            {
                label_choice(view, resource, number)?;
            }
        }
        Some(batch)
    }

    pub(crate) fn words(self, name: &str) -> String {
        match self {
            Self::Move(host) => format!("move {name} to {host}"),
            Self::Promote(host) => format!("promote the copy of {name} on {host}"),
            Self::PromoteStandby => format!("promote the standby of {name}"),
            Self::Forget => format!("forget {name}"),
            Self::Undo => format!("undo the last replacement of {name}"),
        }
    }
}

/// Adds the label that tells the invariants which copy the user has seen and chosen.
fn label_choice(view: &View, resource: &mut Resource, number: u64) -> Option<()> {
    let volume = resource.of_kind::<Volume>()?;
    let choice = match &volume.status.home {
        Home::Node { node, origin: Some(Origin::SetAside(key)), .. } => format!("{number} {} {key}", host_of(node).0),
        Home::Node { node, .. } => {
            let marker = view.get::<HostVolumes>(node.as_str())?.spec.marker(volume.name);
            format!("{number} {} {}", host_of(node).0, marker.map(Marker::key).unwrap_or_default())
        }
        Home::Unused | Home::Forgotten | Home::EveryHost => number.to_string(),
    };
    let mut spec = volume.spec.clone();
    spec.labels.insert(choice_label(volume.name), choice);
    resource.body = Resource::with_status(volume.name, spec, volume.status.clone()).body;
    Some(())
}
