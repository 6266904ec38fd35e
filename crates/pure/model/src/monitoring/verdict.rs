//! The types of the *site checks*, in which the leader sends test requests to a service's tasks (ADR 0044): the
//! leader's orders to hosts, the hosts' answers, and the verdict on the service.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::error::{Invalid, invalid};
use crate::monitoring::explain::{Finding, Listener, Topic};
use crate::monitoring::usage::RequestCounts;
use crate::services::service::{Protocol, Service};
use crate::{Labels, TaskId, Timestamp};

pub const CHECK_LABEL: &str = "skep.check";
/// Service label: the stack whose services give their domains up for this one.
pub const TAKE_LABEL: &str = "skep.domains.take-from";
/// Service label: the stack whose services may have the same domains and routers as this one.
pub const SHARE_LABEL: &str = "skep.domains.share-with";
/// Most containers in one [`HostQuestion`].
pub const MAX_ASKED_CONTAINERS: usize = 2000;
const MAX_PATH_BYTES: usize = 500;

/// The value of [`CHECK_LABEL`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SiteCheck {
    /// The tasks are asked for the path of their route.
    #[default]
    Route,
    Path(String),
    /// The tasks get no request. Their ports and the visitors' errors still count.
    Port,
    Off,
}

impl SiteCheck {
    pub fn read(labels: &Labels) -> Result<Self, Invalid> {
        let is_in_url = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%?&=+,:;@".contains(&byte);
        match labels.get(CHECK_LABEL).map(String::as_str) {
            None => Ok(Self::Route),
            Some("port") => Ok(Self::Port),
            Some("off") => Ok(Self::Off),
            Some(path) if path.starts_with('/') && path.len() <= MAX_PATH_BYTES && path.bytes().all(is_in_url) => {
                Ok(Self::Path(path.to_owned()))
            }
            Some(other) => {
                invalid(format!("label {CHECK_LABEL}={other:.100}: must be a path such as /healthz, port or off"))
            }
        }
    }
}

/// The resource has the service's id as its name. Only the leader writes it, and only when it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteVerdict {
    pub fault: Option<SiteFault>,
    /// True once a task has passed the checks.
    pub has_served: bool,
    /// The checked URLs that have answered with a status below 400. For them, 403 and 404 are faults.
    pub pages: BTreeSet<String>,
    /// The lowest of the published ports on which a task has listened.
    pub main_port: Option<u16>,
    /// The ports on which tasks that were well have listened for more than a moment. The published ones must listen
    /// again, and a backend's are awaited.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub known_ports: BTreeSet<u16>,
    /// For each published port that has served, the tasks' port behind it. If that changes, the new one must listen.
    pub served_ports: BTreeMap<u16, u16>,
    /// The port of routes that name none: the image's only exposed one, or 80 if the tasks listen there instead.
    pub default_port: Option<u16>,
    /// Time at which its tasks were found to listen, while another service of a deploy waited for that.
    pub listens_since: Option<Timestamp>,
    /// Its part in the last deploy of its stack.
    pub release: Option<ReleaseProof>,
    /// Whether it serves again after its last start outside a release: a rollback, a restart, a restore or a reboot.
    pub recovery: Option<ReleaseProof>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteFault {
    pub severity: FaultSeverity,
    pub source: FaultSource,
    pub says: String,
    pub advice: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FaultSeverity {
    /// New tasks do not answer yet.
    Starting,
    /// Some visitors are not served.
    Degraded,
    Down,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FaultSource {
    Route,
    Tasks,
    Traffic,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseProof {
    /// Time at which the deploy reached the service. It tells one deploy from another.
    pub begun: Timestamp,
    /// True if the service was down before, so that a rollback would gain nothing.
    pub was_down: bool,
    pub state: ProofState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProofState {
    /// The text says what is wrong so far, and may be empty.
    Pending(String),
    Passed,
    Failed {
        reason: String,
        task: Option<TaskId>,
    },
}

impl SiteVerdict {
    /// Returns the tasks' ports behind published ones that must listen.
    pub fn needed_ports(&self, service: &Service) -> impl Iterator<Item = u16> {
        let ports = service.endpoint.iter().flat_map(|endpoint| &endpoint.ports).filter(|port| {
            let has_moved = self.served_ports.get(&port.published_port).is_some_and(|old| *old != port.target_port);
            let has_listened = self.main_port == Some(port.target_port) || self.known_ports.contains(&port.target_port);
            port.protocol == Protocol::Tcp && (has_moved || has_listened)
        });
        ports.map(|port| port.target_port)
    }

    /// Returns the fault if the checks find that nobody is served.
    pub fn outage(&self) -> Option<&SiteFault> {
        self.fault
            .as_ref()
            .filter(|fault| fault.severity == FaultSeverity::Down && fault.source != FaultSource::Traffic)
    }
}

impl SiteFault {
    pub fn finding(&self) -> Finding {
        Finding { about: Topic::Route, says: self.says.clone(), advice: self.advice.clone() }
    }
}

/// The leader's question to a host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HostQuestion {
    /// Ids of the containers whose listeners are wanted; at most 2,000.
    pub containers: Vec<String>,
    /// True if the proxy's counts are wanted.
    pub counts: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HostAnswer {
    /// The TCP listeners of the containers that run, by id.
    pub listeners: BTreeMap<String, Vec<Listener>>,
    /// The proxy's totals, by router.
    pub routers: Option<BTreeMap<String, RequestCounts>>,
    /// Ports on which the proxy cannot listen.
    pub closed_ports: Vec<u16>,
}

/// The result of one request of the leader to a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PageAnswer {
    Status(u16),
    Refused,
    /// No connection came about.
    Unreachable,
    TimedOut,
    /// The task took the connection, but sent no valid response.
    Broken(String),
}

/// Whether a status says that the server has failed. 501 and 505 blame the request, and scanners get them.
pub fn is_server_fault(status: u16) -> bool {
    status >= 500 && !matches!(status, 501 | 505)
}
