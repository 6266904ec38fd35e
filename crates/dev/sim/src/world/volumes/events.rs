//! Events in the life of a volume's data, which the invariants check.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_agent::backups::Orders;
use skep_model::data::backup::RunOrder;
use skep_model::{NodeId, ServiceId, TaskId};
use skep_store::View;

use super::disk::{Capture, Folder, Writes};
use super::target::Targets;
use crate::HostId;

/// A task with local volumes.
#[derive(Clone, Debug)]
pub(crate) struct Mounter {
    pub(crate) id: TaskId,
    pub(crate) service: ServiceId,
    pub(crate) name: String,
    pub(crate) host: HostId,
    pub(crate) volumes: Vec<String>,
    /// False for a task of a global service, which uses its own host's copy.
    pub(crate) needs_the_data: bool,
    /// Its volumes that the leader named when the daemon began the last effect. Newer assignments may lack the task.
    pub(crate) homed: BTreeSet<String>,
}

impl Mounter {
    pub(super) fn mounts(&self, name: &str) -> bool {
        self.volumes.iter().any(|volume| volume == name)
    }
}

/// Something that happened to the data of the volume `name`.
pub(crate) enum DataEvent<'a> {
    /// The swarm begins to keep homes. The `earlier` tasks got their nodes before that.
    Converted {
        earlier: &'a BTreeSet<TaskId>,
    },
    FirstHome {
        name: &'a str,
        home: &'a FirstHome,
        folder: Option<&'a Folder>,
    },
    /// The leader decided that every host keeps its own copy.
    EveryHost {
        name: &'a str,
    },
    /// A user promoted or restored `folder`, or gave the data up. The `earlier` tasks got their nodes before that.
    Chosen {
        name: &'a str,
        folder: Option<&'a Folder>,
        earlier: &'a BTreeSet<TaskId>,
    },
    /// The leader promoted the standby `folder` by itself.
    FailedOver {
        name: &'a str,
        folder: &'a Folder,
    },
    /// A container added `write` to `folder`, while others had a volume of this name mounted on other hosts.
    Written {
        name: &'a str,
        writer: &'a Mounter,
        folder: &'a Folder,
        write: u64,
        elsewhere: Vec<Mounter>,
    },
    /// A host deleted `folder`. The `rest` are all copies that any host still has.
    Discarded {
        name: &'a str,
        host: HostId,
        folder: &'a Folder,
        rest: Vec<&'a Folder>,
    },
    RemovedByUser {
        name: &'a str,
        folder: &'a Folder,
    },
}

/// The leader's first choice of a home, and what it could have chosen.
#[derive(Debug)]
pub(crate) struct FirstHome {
    pub(crate) host: HostId,
    /// Hosts whose tasks from before the conversion are wanted, and those of them on which one runs.
    pub(crate) placed_on: BTreeSet<HostId>,
    pub(crate) running_on: BTreeSet<HostId>,
    /// Ready hosts that have data from before the conversion.
    pub(crate) data_on: BTreeSet<HostId>,
}

/// The origin of a restored copy.
#[derive(Clone, Debug)]
pub(crate) struct Restored {
    pub(crate) run: String,
    pub(crate) snapshot: String,
    /// Number of days that had passed when it was made.
    pub(crate) day: i64,
}

/// Something that happened in a backup, in a restore or to a standby.
pub(crate) enum CopyEvent<'a> {
    /// The log has a new entry, or snapshots were removed.
    State {
        view: &'a View,
        targets: &'a Targets,
    },
    /// A leader sent these orders to a node.
    Ordered {
        node: &'a NodeId,
        runs: &'a Orders,
    },
    /// A daemon asks for a freeze.
    Freezing {
        order: Option<&'a RunOrder>,
        volumes: &'a [String],
        limit: Duration,
    },
    /// A working daemon has not ended a freeze whose limit has passed.
    Overstayed {
        host: HostId,
        volumes: &'a [String],
    },
    /// These copies are said to show one instant.
    OneInstant {
        what: &'a str,
        copies: Vec<&'a Capture>,
    },
    /// A restore made `folder` the data, in place of the folder `replaced`. `serial` is the number of the last write so
    /// far, and the `earlier` tasks have their nodes already.
    Restored {
        name: &'a str,
        copy: &'a Restored,
        folder: &'a Folder,
        serial: u64,
        earlier: &'a BTreeSet<TaskId>,
        replaced: Option<u64>,
    },
    /// A round replaced the content `old` of a standby.
    Mirrored {
        host: HostId,
        old: &'a Writes,
        new: &'a Capture,
    },
    /// The other volumes of this one's standby were promoted.
    LeftBehind {
        name: &'a str,
    },
    /// The leader promoted a standby while `writers` ran on the old home. `loss` is the time from the standby's instant
    /// to the last write in the folder `replaced`.
    FailedOver {
        name: &'a str,
        writers: Vec<String>,
        loss: Duration,
        allowed: Duration,
        is_older_than_stated: bool,
        replaced: Option<u64>,
    },
    /// The block copy `key` completed a write that its peer does not have, and no disk had failed.
    OnOneDisk {
        name: &'a str,
        host: HostId,
        key: &'a str,
        view: &'a View,
    },
    NextDay,
    /// The faults have ended. No later snapshot has a lower id than this.
    Calm {
        first_id: String,
    },
}
