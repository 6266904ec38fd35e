//! The API types that describe stacks, for the routes below `/skep/stacks`, the dashboard and `skep top`.
//!
//! Times are in RFC 3339, and a missing time is an empty string. No type here holds the value of a variable or secret.

use serde::{Deserialize, Serialize};

use super::ServiceRow;
use super::states::{DeployPhase, DeployStep, HealthState};
use crate::deploys::stack::previews::PreviewSettings;
use crate::monitoring::explain::Finding;

/// The state of a service, stack or revision, as every list shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Health {
    /// The state in a word or two, such as `running`, `deploying` or `rolled back`.
    pub state: HealthState,
    pub tone: Tone,
    /// The reason in a sentence; empty if all is well.
    pub summary: String,
}

/// The colour of a state, from the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Tone {
    /// Nothing is meant to run.
    #[default]
    Idle,
    Good,
    /// A change is under way.
    Busy,
    /// It runs, but not as it was last asked to.
    Warning,
    Bad,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StackRow {
    pub name: String,
    pub health: Health,
    /// Number of the newest revision; 0 for a stack that only `docker stack deploy` has deployed.
    pub revision: u64,
    pub services: u64,
    /// Running tasks of the services that are not jobs.
    pub running: u64,
    pub desired: u64,
    /// Time of the newest revision, or else of the last change of a service.
    pub deployed_at: String,
    pub author: String,
    /// True while a revision is being deployed or rolled back.
    pub deploying: bool,
    /// True if a service was changed by hand since the newest revision.
    pub edited: bool,
    /// The failure of the newest revision in sentences; empty if there is none, or the stack was edited since.
    pub deploy_failure: String,
    /// Null unless the stack follows a branch.
    pub git: Option<GitRow>,
    /// The commit that runs; null if the files came from no repository, or the stack is taken down.
    pub commit: Option<CommitRow>,
    /// The stack of which this one is a preview; else empty.
    pub preview_of: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CommitRow {
    pub hash: String,
    /// Empty if it is not known.
    pub branch: String,
    pub subject: String,
    /// True if the deploy had files that were not committed.
    pub has_changes: bool,
}

impl From<crate::deploys::stack::commit::SourceCommit> for CommitRow {
    fn from(commit: crate::deploys::stack::commit::SourceCommit) -> Self {
        Self { hash: commit.hash, branch: commit.branch, subject: commit.subject, has_changes: commit.has_changes }
    }
}

impl CommitRow {
    /// Returns words such as `3fa91c2 on main, with uncommitted changes`.
    pub fn describe(&self) -> String {
        crate::deploys::stack::commit::describe(&self.hash, &self.branch, self.has_changes)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct GitRow {
    #[serde(rename = "URL")]
    pub url: String,
    /// Empty for the repository's default branch.
    pub branch: String,
    /// The Compose file or its folder; empty for the repository's root.
    pub path: String,
    pub interval_seconds: u64,
    /// The account or token in whose role commits are deployed.
    pub author: String,
    /// The last commit that was tried.
    pub commit: String,
    /// The commit whose images are being built; else empty.
    #[serde(default)]
    pub building: String,
    /// A sentence if the repository cannot be read, the last commit was refused, or its CI needs attention; else empty.
    pub error: String,
    /// True if a new commit is deployed only after its CI has passed.
    #[serde(rename = "WaitsForCI")]
    pub waits_for_ci: bool,
    /// A sentence while a commit waits for the result of its CI; else empty.
    pub waiting: String,
    /// The reason why the forge has not taken the last commit status; else empty.
    pub status_error: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PreviewList {
    /// Null while the stack's previews are off.
    pub settings: Option<PreviewSettings>,
    pub previews: Vec<PreviewRow>,
    /// Sentences on the branches that get no preview.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PreviewRow {
    pub name: String,
    /// Empty for a preview of `skep deploy --preview`.
    pub branch: String,
    #[serde(rename = "URLs")]
    pub urls: Vec<String>,
    pub stack: StackRow,
}

/// All that a picture of a stack needs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StackDetail {
    pub stack: StackRow,
    /// Each service comes after those that it waits for.
    pub services: Vec<StackMember>,
    /// The volumes that the services mount.
    pub volumes: Vec<StackVolume>,
    /// The revision that a rollback without a number returns to; 0 if there is none.
    pub rollback_to: u64,
    /// True if the caller's role may deploy the stack.
    pub may_deploy: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StackMember {
    /// Empty while the service waits to be created.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name in the Compose file, without the stack's.
    pub short_name: String,
    pub service: ServiceRow,
    /// Length of the longest chain of services that it waits for.
    pub depth: u32,
    pub gates: Vec<GateRow>,
    pub routes: Vec<RouteRow>,
    /// Published ports, such as `*:8080->80/tcp`.
    pub ports: Vec<String>,
    /// Sentences on those of the ports that are private, because they lead to a data server or bypass a password.
    pub private_ports: Vec<String>,
    pub networks: Vec<String>,
    pub mounts: Vec<MountRow>,
    pub secrets: Vec<String>,
    pub configs: Vec<String>,
    /// Hostnames of the nodes on which its tasks run.
    pub nodes: Vec<String>,
    /// Ids of its tasks that had not ended when their node went down or was removed.
    pub lost_tasks: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct GateRow {
    /// Full name of the service that is waited for.
    pub service: String,
    /// `started`, `healthy` or `completed`.
    pub condition: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RouteRow {
    /// The proxy's rule, in Traefik's syntax.
    pub rule: String,
    /// Address for a browser; empty if the rule names no single host.
    #[serde(rename = "URL")]
    pub url: String,
    /// The reason why the proxy does not serve the route; empty if it does.
    pub problem: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct MountRow {
    /// `volume`, `bind`, `tmpfs`, or `files` for files that were shipped with the stack.
    pub kind: String,
    /// A volume's name, or a path.
    pub source: String,
    pub target: String,
    pub read_only: bool,
    /// The volume's name or the host's folder that holds the data; empty if the mount keeps no data.
    pub data: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StackVolume {
    pub name: String,
    /// The state as `GET /skep/volumes` has it.
    pub health: Health,
    /// Hostname of the node that has the data; empty if there is none.
    pub home: String,
    pub bytes: Option<u64>,
    /// Full names of the services that mount it.
    pub services: Vec<String>,
}

/// A line of a stack's history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RevisionRow {
    pub number: u64,
    pub created_at: String,
    pub ended_at: String,
    pub author: String,
    /// `files`, `git`, `rollback`, `rotation` or `found`.
    pub origin: String,
    /// The origin in words, such as `rollback to revision 3`, or a commit's subject.
    pub description: String,
    /// The commit of its files; empty if they came from no repository.
    pub commit: String,
    /// The branch of that commit; empty if it is not known.
    pub branch: String,
    /// True if some of its files were not committed.
    pub has_changes: bool,
    /// Its outcome. The state is `waiting`, `deploying`, `rolling back`, `deployed`, `rolled back`, `failed`,
    /// `superseded`, `interrupted` or `found`.
    pub outcome: Health,
    /// True for the last revision that succeeded, or that was found running.
    pub current: bool,
    /// Full names of the services that differ from the revision before.
    pub changed: Vec<String>,
    /// True if its Compose files are kept.
    pub has_files: bool,
}

/// The whole state of one revision's deploy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeployProgress {
    pub revision: u64,
    /// `waiting`, `fetching`, `applying`, `routing`, `taking-back` or `ended`.
    pub phase: DeployPhase,
    /// The phase in a sentence.
    pub summary: String,
    /// In the order of the deploy.
    pub services: Vec<ProgressRow>,
    /// It stays in all later messages.
    pub failure: Option<FailureReport>,
    /// Only the last message has it.
    pub end: Option<DeployEnd>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProgressRow {
    /// The service's full name.
    pub name: String,
    /// `waiting`, `starting`, `monitored`, `done`, `failed` or `removing`.
    pub step: DeployStep,
    pub tone: Tone,
    /// Tasks of this revision that are healthy, or have completed.
    pub ready: u64,
    pub wanted: u64,
    /// The reason why it is not done, such as `waits for shop_db`; may be empty.
    pub detail: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FailureReport {
    /// The service's full name.
    pub service: String,
    /// A sentence.
    pub reason: String,
    /// The findings of `skep explain` when the failure was first seen.
    pub findings: Vec<Finding>,
    /// The failed task and its node, such as `shop_web.1@node2`; empty if no task failed.
    pub task: String,
    /// The task's last lines, without escape codes.
    pub lines: Vec<String>,
    /// The reason why the lines could not be read; empty if they were.
    pub lines_error: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeployEnd {
    /// The state is that of [`RevisionRow::outcome`], or `unchanged`, `unhealthy` or `unconfirmed`. The summary is
    /// never empty.
    pub outcome: Health,
    /// Exit code of `skep deploy`: 0 deployed, 3 failed and rolled back, 4 failed or not healthy, 5 not known.
    pub exit_code: u8,
    /// Sentences on the migrations that have run, and on the things that are not as before.
    pub notes: Vec<String>,
}

/// A secret or config with all its versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BlobRow {
    /// The name without a version.
    pub name: String,
    /// Id of the version that services use, or else of the newest.
    #[serde(rename = "ID")]
    pub id: String,
    /// Number of that version, from 1.
    pub version: u64,
    pub stack: String,
    /// Time at which that version was made.
    pub updated_at: String,
    /// Names of the services that use any of its versions.
    pub services: Vec<String>,
}

/// A result of `GET /skep/search`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SearchHit {
    /// `stack`, `service`, `node`, `domain`, `volume`, `network`, `secret`, `config`, `task`, `image`, `account`,
    /// `token` or `setting`.
    pub kind: String,
    /// The object's id, or its name if it has none. A domain or image has the id of a service that uses it.
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// A few words that tell it from others.
    pub detail: String,
}
