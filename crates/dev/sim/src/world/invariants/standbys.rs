//! Invariant: a standby, which is a volume's copy on a second node, only ever gains writes. So an empty or unrelated
//! volume never overwrites a standby.
//!
//! To *promote* a standby is to use it in place of the original volume. The standbys of volumes that belong together
//! are promoted together. The leader promotes a standby automatically only if the old writers have stopped and the
//! standby is recent enough. The leader never removes the data on the old node.
//!
//! After the faults end, every standby must be complete if the node with the original volume is up.

use std::collections::BTreeSet;

use skep_model::data::volume::{HostVolumes, Volume};
use skep_model::nodes::node::NodeState;

use super::schedules::is_at_home;
use super::{Holds, Invariant, Settled};
use crate::world::volumes::{CopyEvent, DataEvent};

#[derive(Default)]
pub(crate) struct Standbys {
    /// Folders of old homes, which have the writes that a promotion gave up.
    kept: BTreeSet<u64>,
}

impl Invariant for Standbys {
    fn copies(&mut self, event: &CopyEvent<'_>) -> Holds {
        if let CopyEvent::Mirrored { host, old, new } = event
            && !old.is_subset(&new.writes)
        {
            return Err(format!("the standby of {} on {host} is overwritten with other data", new.name));
        }
        if let CopyEvent::LeftBehind { name } = event {
            return Err(format!("a group is promoted without its volume {name}"));
        }
        let CopyEvent::FailedOver { name, writers, loss, allowed, is_older_than_stated, replaced } = event else {
            return Ok(());
        };
        self.kept.extend(*replaced);
        if let Some(writer) = writers.first() {
            return Err(format!("the standby of {name} is promoted while {writer} runs on the old home"));
        }
        if loss > allowed {
            return Err(format!("the promotion of {name} gives up the writes of {loss:?}, more than {allowed:?}"));
        }
        if *is_older_than_stated {
            return Err(format!("the promoted standby of {name} is older than the record says"));
        }
        Ok(())
    }

    fn data(&mut self, event: &DataEvent<'_>) -> Holds {
        if let DataEvent::Chosen { folder: Some(folder), .. } = event {
            self.kept.remove(&folder.id);
        }
        match event {
            DataEvent::Discarded { name, host, folder, .. } if self.kept.contains(&folder.id) => {
                Err(format!("{host} discards the data of {name} that it had before the promotion"))
            }
            _ => Ok(()),
        }
    }

    fn settled(&mut self, world: &Settled) -> Holds {
        let Some((_, view)) = world.managers.first() else { return Ok(()) };
        for volume in view.all::<Volume>() {
            let Some(standby) = &volume.status.standby else { continue };
            let is_up = view.node(&standby.node).is_some_and(|node| node.status.state == NodeState::Ready);
            let is_beside = |name: &String| {
                let home = view.get::<Volume>(name).and_then(|other| other.status.home.node());
                home == volume.status.home.node() && is_at_home(view, name)
            };
            let report = view.get::<HostVolumes>(standby.node.as_str()).map(|report| report.spec);
            let copy = report.and_then(|report| report.standby(volume.name, &volume.spec.marker(standby.epoch)));
            let is_fresh =
                copy.and_then(|copy| copy.moment).is_some_and(|at| world.clock.since(at) < standby.every * 5);
            if is_up && standby.group.iter().all(is_beside) && !is_fresh {
                return Err(format!("the standby of {} is not updated: {standby:?}, {copy:?}", volume.name));
            }
        }
        Ok(())
    }
}
