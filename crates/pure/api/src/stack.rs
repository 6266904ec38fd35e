//! JSON bodies of the routes below `/skep/stacks`.
//!
//! Two kinds of bodies are defined elsewhere. The responses that describe stacks are in
//! `skep_model::monitoring::overview`. A request to check, plan or deploy a stack is a `Bundle` of the crate
//! `translate`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skep_model::deploys::stack::plan::ServicePlan;
use skep_model::deploys::stack::previews::PreviewIdentity;
use skep_model::monitoring::overview::DeployEnd;

/// The reply to a deploy or rollback. The leader carries it out.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeployReply {
    /// The new revision, or the newest if nothing changed.
    pub revision: u64,
    pub changed: bool,
    /// Set if nothing changed and no deploy is under way. Otherwise the revision's progress has the end.
    pub end: Option<DeployEnd>,
    pub warnings: Vec<String>,
    /// The commit that was read; empty unless the deploy came from git.
    pub commit: String,
    /// Set once, when the stack begins to follow a branch.
    pub webhook: Option<Webhook>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Webhook {
    /// Path on the dashboard's port of any manager.
    pub path: String,
    /// Key of the signature, or GitLab's token. It is never shown again.
    pub secret: String,
}

/// A deploy from a git repository. It has no `Debug`, which would show credentials.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
pub struct GitRequest {
    /// `URL`, `URL#BRANCH` or `URL#BRANCH:PATH`. The path is a Compose file or its folder.
    #[serde(rename = "URL")]
    pub url: String,
    /// The stack follows the branch from now on, in the caller's role.
    #[serde(default)]
    pub watch: bool,
    /// Time between two looks at the branch; 0 for the default of 60.
    #[serde(default)]
    pub interval_seconds: u64,
    /// With `Watch`: a later commit is deployed only after its CI has passed.
    #[serde(default, rename = "WaitForCI", skip_serializing_if = "std::ops::Not::not")]
    pub wait_for_ci: bool,
    /// `USER:PASSWORD` or a token for HTTPS, or a private key for SSH followed by the host's lines of `known_hosts`.
    #[serde(default)]
    pub credentials: String,
    /// Variables in the format of `.env`. They take precedence over the repository's.
    #[serde(default)]
    pub env_file: String,
    #[serde(default)]
    pub profiles: Vec<String>,
}

/// The result of loading Compose files, for an editor.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CheckReply {
    /// True if no problem is an error.
    pub valid: bool,
    pub problems: Vec<FileProblem>,
    /// Full names of the services, if the files are valid.
    pub services: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FileProblem {
    /// False for a warning.
    pub error: bool,
    /// Empty if the problem has no place.
    pub file: String,
    /// Counted from 1; 0 if the problem has no place.
    pub line: u32,
    /// Counted from 1, in characters.
    pub column: u32,
    pub message: String,
}

/// The Compose files of a revision, before variables were put in.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RevisionFiles {
    pub revision: u64,
    /// Texts by path.
    pub files: BTreeMap<String, String>,
    /// Paths of the other files that the revision keeps, such as `.env`. Their content is never shown.
    pub hidden: Vec<String>,
    pub profiles: Vec<String>,
}

/// The differences between two revisions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StackDiff {
    /// 0 if there is no earlier revision.
    pub from: u64,
    pub to: u64,
    /// Only `Name`, `Action` and `Changes` are set.
    pub services: Vec<ServicePlan>,
}

/// The reply to setting the value of a secret or config.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SetReply {
    /// Id of the version that has the value.
    #[serde(rename = "ID")]
    pub id: String,
    /// False if it had this value already.
    pub changed: bool,
    /// The revisions that were made, by the name of their stack.
    pub revisions: BTreeMap<String, u64>,
    /// Names of the services that get the new value.
    pub services: Vec<String>,
    pub warnings: Vec<String>,
}

/// The reply to a stop, start, restart, pull or one-off run. The leader carries it out.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ChoreReply {
    /// Full names of the services that it concerns: after a pull those with a newer image, after a run its own.
    pub services: Vec<String>,
    pub warnings: Vec<String>,
}

/// The variables of a stack, which need not exist yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VariableList {
    /// True if the stack is taken down, so that a change is only stored.
    pub taken_down: bool,
    /// The revision whose files a change starts from; 0 if the swarm has none.
    pub revision: u64,
    pub variables: Vec<VariableRow>,
    /// Null unless the name is that of a preview.
    pub preview: Option<PreviewIdentity>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VariableRow {
    pub name: String,
    /// Null if it is secret, or if it is from a file and no service shows it.
    pub value: Option<String>,
    pub secret: bool,
    /// The file or the shell that it came from; empty for the stack's own.
    pub origin: String,
    /// True if the services have another value until the next deploy.
    pub waiting: bool,
}

/// A stored login of a registry. It has no `Debug`, which would show the password.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LoginRow {
    /// The registry's host.
    pub registry: String,
    /// Empty for the whole swarm.
    pub stack: String,
    pub username: String,
    /// Only in a request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub password: String,
}

/// A project to begin with.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TemplateRow {
    pub name: String,
    pub description: String,
    /// Texts by path. Each reply has new passwords.
    pub files: BTreeMap<String, String>,
}

/// The answer to whether a domain leads to the swarm.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DomainCheck {
    pub leads_here: bool,
    pub summary: String,
}
