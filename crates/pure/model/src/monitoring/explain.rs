//! The result of `skep explain`: sentences that say why a service does not run as its spec asks. Docker has no such
//! command, so the names in the JSON are our own.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Explanation {
    pub service: String,
    /// Number of running and of wanted tasks, in one sentence.
    pub summary: String,
    /// Nothing is left to do, and nothing is wrong in what was checked.
    pub as_asked: bool,
    /// Obstacles, the most important first.
    pub findings: Vec<Finding>,
    /// Dangers to the service's data in a later outage or update. They do not count against `as_asked`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub risks: Vec<Finding>,
    /// Container labels that have no effect, and missed migrations. They do not count against `as_asked`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The homes of its volumes, in sentences.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// Its private ports, in sentences.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub private_ports: Vec<String>,
    /// The state and the last decision of each feature of its automation, in sentences.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub automation: Vec<String>,
    /// Recent events that are over, in sentences. They do not count against `as_asked`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub past: Vec<String>,
    /// The last errors in its log, and in the logs of the services that it uses. Each begins with its task and age.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub logged: Vec<String>,
    /// The checks that were made, whatever their result.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub checked: Vec<String>,
    /// The checks that were not made, with the reason if it is a passing one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<String>,
}

impl Explanation {
    /// Adds the findings that it does not have yet.
    pub fn add(&mut self, findings: impl IntoIterator<Item = Finding>) {
        for finding in findings {
            if self.findings.iter().all(|known| known.says != finding.says) {
                self.findings.push(finding);
            }
        }
    }

    /// Returns the position of the finding that names the cause. A stalled update and a task that is being started
    /// are consequences if there is any other finding.
    pub fn cause(&self) -> Option<usize> {
        let is_cause = |finding: &Finding| !matches!(finding.about, Topic::Update | Topic::Starting);
        // An update that only takes time has no advice.
        let says_more = |finding: &Finding| finding.about == Topic::Starting || !finding.advice.is_empty();
        self.findings
            .iter()
            .position(is_cause)
            .or(self.findings.iter().position(says_more))
            .or((!self.findings.is_empty()).then_some(0))
    }
}

/// Most containers that one explanation looks at.
pub const MAX_PROBED: usize = 200;

/// A manager's question to a host about containers of tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskProbeRequest {
    /// Ids of at most 200 containers.
    pub containers: Vec<String>,
}

/// A host's answer. It leaves out containers that do not run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskProbeReport {
    pub containers: Vec<ProbedContainer>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProbedContainer {
    pub id: String,
    pub image: Build,
    pub listeners: Vec<Listener>,
}

/// The image that a name stands for, or that a container runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Build {
    pub id: String,
    /// Builds for different architectures are not compared.
    pub architecture: String,
    /// Time of the build in seconds since 1970; 0 if the image has none.
    pub created: i64,
}

/// A listening TCP socket or a bound UDP socket in a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Listener {
    pub port: u16,
    pub is_udp: bool,
    /// True if only the container itself reaches it.
    pub is_loopback: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    pub about: Topic,
    pub says: String,
    /// What the user can do; empty if it only takes time.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub advice: String,
}

/// Subject of a finding. Findings are listed in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Topic {
    /// An update or rollback is paused or under way, an update was rolled back, or automation needs a person.
    Update,
    /// An image cannot be pulled, or tasks run another build than its name stands for.
    Image,
    /// Tasks exit, or do not become healthy.
    Failing,
    /// Tasks have no address or port.
    Address,
    /// Tasks have no node, or wait for their volumes.
    Placement,
    /// Tasks are being started.
    Starting,
    /// Tasks are on nodes that are down, drained or not responding.
    Node,
    /// Requests to a route or a published port do not reach the tasks.
    Route,

    /// The service's storage was left behind. Among the risks: it could be, or could get two writers.
    Data,
}
