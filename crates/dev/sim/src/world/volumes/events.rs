//! Events in the life of a volume's data, which the invariants check.

use std::collections::BTreeSet;

use skep_model::{ServiceId, TaskId};

use super::Folder;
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
    Migrated {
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
    /// A user promoted `folder`, or gave the data up. The `earlier` tasks got their nodes before that.
    Chosen {
        name: &'a str,
        folder: Option<&'a Folder>,
        earlier: &'a BTreeSet<TaskId>,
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
    /// Hosts whose tasks from before the migration are wanted, and those of them on which one runs.
    pub(crate) placed_on: BTreeSet<HostId>,
    pub(crate) running_on: BTreeSet<HostId>,
    /// Ready hosts that have data from before the migration.
    pub(crate) data_on: BTreeSet<HostId>,
}
