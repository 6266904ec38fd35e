//! The requests that a client sends to `skep provision` on a host. Each is a line of JSON, and so is its reply.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::docker::{Container, Whole};
use crate::network::Port;
use crate::takeover::{HostPlan, Objects, Place, Record};

/// The first line of the host. Earlier ones come from a login script.
pub const GREETING: &str = "skep-provision 1";

/// Interval of the empty lines by which a client shows that it is there.
pub const HEARTBEAT: Duration = Duration::from_secs(2);
/// Silence after which a host gives its client up. sshd can keep a dead connection for hours, and no other client could
/// complete the work meanwhile.
pub const MAX_SILENCE: Duration = Duration::from_secs(45);

/// The error for a request that came with a later version.
pub const UNKNOWN_REQUEST: &str = "its skep does not know this request: use a client of the same version";

pub type Reply = Result<Value, String>;

/// Every request can be repeated. The comments name the replies.
#[derive(Clone, Serialize, Deserialize)]
pub enum Request {
    /// The JSON of the engine that serves the Docker socket.
    Call {
        method: String,
        path: String,
        body: Value,
    },
    /// The output of a script of `sh -e`.
    Run(String),
    /// The findings of `skep doctor`.
    Examine,
    /// Begins to note packets. With `before_firewall`, those count that the host's own firewall drops.
    Listen {
        ports: Vec<Port>,
        before_firewall: bool,
    },
    Knock {
        from: Ipv4Addr,
        to: Vec<Ipv4Addr>,
        ports: Vec<Port>,
    },
    /// The packets since `Listen`.
    Heard,
    /// Listens on these TCP ports, and on no others. The `Holder` of each that is taken.
    HoldPorts(Vec<u16>),
    /// A `Finding` for each of the host's firewalls that closes these ports to an address, or else to the internet.
    ClosingRules {
        from: Option<Ipv4Addr>,
        ports: Vec<Port>,
    },
    /// Looks a name up in the daemon and in a container. A `Lookup`, or null if the daemon is too old.
    LookUp(String),
    /// Stops dockerd, also for the next boot, and removes what it leaves in the kernel.
    StopDocker,
    StartDocker,
    /// Starts skep, also for the next boot, and waits for its API.
    StartSkep,
    /// Stops skep's daemon, also for the next boot. Its containers go on.
    StopSkep,
    /// Stops skep's containers, and removes its networks.
    TearDown,
    /// The record of a takeover, or null.
    ReadRecord,
    WriteRecord(Box<Record>),
    /// A `HostSurvey`.
    Survey {
        with_sizes: bool,
    },
    /// Reads secrets and logins from a manager's files. They stay in the memory of that host.
    ReadSecrets {
        docker_root: String,
        unlock_key: Option<String>,
    },
    /// The refusals of a daemon that is started for the purpose.
    #[serde(rename = "Rehearse")]
    DryRun {
        init: Value,
        objects: Objects,
        containers: Vec<Whole<Container>>,
    },
    /// Empties skep's data root. The folder with its earlier content, or null.
    MakeRoom,
    CopyImages(HostPlan),
    /// A round of copying for each pair.
    Mirror {
        pairs: Vec<(Place, Place)>,
        is_last: bool,
    },
    /// The path of each place, and whether it exists.
    Locate(Vec<Place>),
    /// Creates the host's volumes with their copies, and its local networks.
    PlaceVolumes(HostPlan),
    /// `node_ids` has the new id for each old one.
    CreateObjects {
        objects: Objects,
        node_ids: BTreeMap<String, String>,
    },
    /// A sentence for each plain container that could not be created or started.
    AdoptContainers(HostPlan),
    /// Puts returned copies in the place of dockerd's volumes. The folder that keeps the replaced files.
    PutBack {
        docker_root: String,
        volumes: Vec<String>,
    },
    /// Moves dockerd's data away. The folder that has it.
    Finish {
        docker_root: String,
    },
}
