//! `Intent`, the list of all writes that a caller can request. An intent is the same whichever API carried the request.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::admin::access::{Account, OpenSession, Role, SecondFactor, Token};
use skep_model::containers::registry_login::RegistryLogin;
use skep_model::containers::secret::SecretBytes;
use skep_model::data::backup::{Target, TargetSlot};
use skep_model::data::volume::Marker;
use skep_model::deploys::stack::chores::RunRequest;
use skep_model::deploys::stack::git::GitSource;
use skep_model::deploys::stack::previews::PreviewSettings;
use skep_model::deploys::stack::request::StackRequest;
use skep_model::deploys::stack::variables::VariableChange;
use skep_model::deploys::stack::{Origin, Source};
use skep_model::kubernetes::data_set::DataSet;
use skep_model::networking::network::NetworkSpec;
use skep_model::nodes::cluster::ClusterSpec;
use skep_model::nodes::node::{self, NodeSpec};
use skep_model::resource::{Resource, ResourceKey};
use skep_model::services::service::{ServiceSpec, UpdateStatus};
use skep_model::{Labels, ServiceId};
use skep_store::Change;

use crate::kubernetes::{Action, User};
use crate::selection::Selection;
use crate::target_address::TargetAddress;
use crate::transfer::{Transfer, TransferPlan};

/// A `reference` is an id, a name or an unambiguous prefix of an id. A `version` is the one that the caller has read.
///
/// It has no `Debug`, which would show settings and password hashes.
#[derive(Clone)]
#[rustfmt::skip]
pub enum Intent {
    /// Networks may be given by name. With `pin_image`, the daemon resolves the image's tag to a digest.
    CreateService { spec: Box<ServiceSpec>, pin_image: bool },
    UpdateService {
        reference: String,
        version: u64,
        spec: Box<ServiceSpec>,
        credentials: RegistryAuthFrom,
        pin_image: bool,
    },
    RollBackService { reference: String, version: u64 },
    /// The leader takes the failure action of an update, with the rights of whoever chose that action.
    RollBackFailedUpdate { service_id: ServiceId, status: UpdateStatus },
    RemoveService { reference: String },
    /// Runs a scheduled service now.
    RunNow { reference: String },
    /// Lets the service's canary pass at once.
    PromoteCanary { reference: String },
    /// The leader gives a service the newer image in its record.
    InstallImage { service_id: ServiceId },
    SetQuota { stack: String, quota: skep_model::admin::quota::Quota },

    CreateBlob { kind: BlobKind, name: String, labels: Labels, data: SecretBytes, templating: Option<String> },
    /// Only the labels may change. An empty `name` or `data` counts as unchanged.
    UpdateBlob { kind: BlobKind, reference: String, version: u64, name: String, labels: Labels, data: SecretBytes },
    RemoveBlob { kind: BlobKind, reference: String },
    /// Makes a new version under the name, and moves the services that use the name to it.
    SetBlob { kind: BlobKind, name: String, data: SecretBytes, author: String },

    WriteObjects(Box<ObjectWrite>),

    Deploy(Box<Deployment>),
    RollBackStack(StackRollback),
    /// The stack may be one of `docker stack deploy`.
    RemoveStack { name: String },
    /// The stack follows a branch, whose present `commit` the caller has just deployed.
    Follow { stack: String, source: Box<GitSource>, commit: String, files: Option<skep_model::deploys::stack::git::CommitFiles> },
    Unfollow { stack: String },
    /// Changes a stack's variables, and none of its services.
    StoreVariables { stack: String, change: Box<VariableChange>, author: String, basis: String },
    EnablePreviews { stack: String, settings: PreviewSettings, seed: SecretBytes },
    DisablePreviews { stack: String },
    /// `stack` is the preview's own.
    ReservePreview { stack: String },
    /// The leader has listed the branches of a stack's repository, each with its commit.
    FollowBranches { stack: String, branches: BTreeMap<String, String>, is_pushed: bool },
    StoreLogin(Box<RegistryLogin>),
    /// `stack` is empty for a login of the whole swarm.
    RemoveLogin { stack: String, registry: String },
    Chore(ChoreRequest),
    CheckBackup { stack: String, requested: skep_model::deploys::stack::sealed::BackupCheckRequest },
    RunOnce { stack: String, requested: Box<RunRequest> },
    /// The client of a one-off run is still there. With `starts`, it has attached.
    RenewRun { reference: String, starts: bool },

    /// `default_options` are this daemon's for the driver. They need no admin.
    CreateNetwork { spec: Box<NetworkSpec>, default_options: Labels },
    RemoveNetwork { reference: String },

    UpdateNode { reference: String, version: u64, spec: NodeSpec },
    RemoveNode { reference: String, force: bool },

    MoveVolume { name: String, node: String },
    /// `copy` is the key of a copy that is set aside. Without it: the node's standby, its volume, or else its newest
    /// copy. An empty `node` is the standby's.
    PromoteVolume { name: String, node: String, copy: Option<String> },
    ForgetVolume { name: String },
    /// Without `copy`: the newest copy that is set aside.
    UndoVolume { name: String, copy: Option<String> },
    /// Without `copy`: all copies that are set aside, on all nodes.
    PurgeVolume { name: String, copy: Option<String> },
    /// Without `copy`: all copies that the node has set aside.
    DiscardCopies { name: String, node: String, copy: Option<String> },
    /// Ends the volume's requested move, and the runs that have it.
    CancelVolumeWork { name: String },

    SetBackupTarget(Box<TargetRequest>),
    RemoveBackupTarget(TargetSlot),
    BackUp(Selection),
    /// A backup in which the dumps count even if they have shrunk.
    BackUpSmaller(Selection),
    SetProtection(Box<ProtectionRequest>),
    /// Tries the failed steps of a recovery again.
    ResumeRecovery { target: Box<Target>, snapshot: String, is_production: bool },
    EndRehearsal,
    ChangeRecoveryKey { key: skep_model::data::backup::RecoveryKey, author: String },
    Restore(Box<VolumeRestoreRequest>),
    /// Ends an import, a copy or a rename. The plan's node has reported the new files as a copy with this marker.
    CompleteTransfer { transfer: Box<Transfer>, plan: Box<TransferPlan>, staged: Marker },

    /// A change of `spec.force_rotate` creates a new root, unless `root` has one.
    UpdateSwarm { version: u64, spec: Box<ClusterSpec>, rotate: RotateTokens, root: SigningRoot },
    /// `None` is no limit.
    CreateJoinToken { role: node::Role, life: Option<Duration>, uses: Option<u32> },
    RemoveJoinToken { reference: String },

    CreateAccount { name: String, role: Role, password_hash: String },
    UpdateAccount { name: String, role: Option<Role>, password_hash: Option<String> },
    /// The account's tokens end, unless `heir` becomes their maker.
    RemoveAccount { name: String, heir: Option<String> },
    CreateToken { name: String, role: Role, digest: String, life: Option<Duration>, made_by: String },
    NoteTokenUse { name: String },

    /// For a kind whose only rule is that an admin writes it. Its type must not admit an invalid spec.
    PutResource(Box<Resource>),
    RemoveResource(ResourceKey),

    /// Signs the caller out.
    EndSession,
    /// Ends the sessions of a user, or the one with this id.
    EndSessions { reference: String },
    RecordSession { id: String, session: Box<OpenSession> },
    StoreSecondFactor { name: String, verified: Box<Account>, factor: SecondFactor },
    ResetSecondFactor { name: String },
    /// Sets the caller's own password. The caller has proved to know the password of `verified_hash`.
    ChangePassword { verified_hash: String, new_hash: String },

    /// `None` restores a default.
    UpdateSettings(BTreeMap<String, Option<String>>),
    /// `None` removes a setting and all below it. Failed orders of certificates are repeated.
    UpdateProxySettings(BTreeMap<String, Option<String>>),
    /// Replaces the settings, also by ones with problems, and adds the certificates.
    ImportProxy(Box<skep_model::routing::take_over::Import>),
}

impl Intent {
    /// The version that the caller has read, which is an index of the log. An older View cannot admit the intent.
    pub fn version(&self) -> Option<u64> {
        match self {
            Self::UpdateService { version, .. }
            | Self::RollBackService { version, .. }
            | Self::UpdateBlob { version, .. }
            | Self::UpdateNode { version, .. }
            | Self::UpdateSwarm { version, .. } => Some(*version),
            _ => None,
        }
    }

    pub(crate) fn stack_with_new_variables(&self) -> Option<&str> {
        match self {
            Self::StoreVariables { stack, .. } => Some(stack),
            Self::Deploy(deployment) => deployment.with_old_variables.as_ref().map(|requested| requested.name.as_str()),
            _ => None,
        }
    }

    /// Whether the intent may end a credential that an earlier backup of the swarm's state has.
    pub(crate) fn may_revoke(&self) -> bool {
        match self {
            Self::RemoveResource(key) => *key == ResourceKey::of::<Token>(&key.name),
            Self::RemoveBlob { kind, .. } | Self::SetBlob { kind, .. } | Self::UpdateBlob { kind, .. } => {
                *kind == BlobKind::Secret
            }
            other => matches!(
                other,
                Self::UpdateAccount { .. }
                    | Self::RemoveAccount { .. }
                    | Self::RemoveJoinToken { .. }
                    | Self::RemoveLogin { .. }
                    | Self::StoreLogin(_)
                    | Self::StoreVariables { .. }
            ),
        }
    }

    /// Whether a batch without changes means that all is as requested, so that the log gets no entry.
    pub fn may_change_nothing(&self) -> bool {
        matches!(
            self,
            Self::Deploy(_)
                | Self::WriteObjects(_)
                | Self::RollBackStack(_)
                | Self::SetBlob { .. }
                | Self::Chore(_)
                | Self::ReservePreview { .. }
                | Self::FollowBranches { .. }
                | Self::ChangeRecoveryKey { .. }
        )
    }
}

/// A write through the Kubernetes API, compiled to services and resources (ADR 0041).
#[derive(Clone)]
pub struct ObjectWrite {
    pub user: User,
    pub action: Action,
    /// The index of the View that it was compiled on.
    pub seen_index: u64,
    /// Created or updated by name. Networks may be given by name.
    pub services: Vec<ServiceSpec>,
    /// Applied after the services. None may write a service's spec.
    pub changes: Vec<Change>,
    /// For Docker's objects, such as the scaling of a stack's service.
    pub intents: Vec<Intent>,
    /// The parts of the write that need an admin, apart from the privileges of services.
    pub privileges: Vec<String>,
}

impl ObjectWrite {
    /// Whether programs make such writes every few seconds all day, to keep a lock or to report a state.
    /// They have no line in the audit log, and do not count towards its rate limit.
    pub fn is_routine(&self) -> bool {
        let Action { verb, resource, subresource, .. } = &self.action;
        let is_update = verb == "update" || verb == "patch";
        let is_state = subresource == "status" || ["configmaps", "endpoints", "pods"].contains(&resource.as_str());
        let is_report = (is_update && is_state) || resource == "events";
        let is_of_metadata = |change: &Change| match change {
            Change::Put(resource) => resource.of_kind::<DataSet>().is_none(),
            other => matches!(other, Change::Delete { .. }),
        };
        let is_plain = self.changes.iter().all(is_of_metadata)
            && self.services.is_empty()
            && self.intents.is_empty()
            && self.privileges.is_empty();
        (is_update && resource == "leases") || (matches!(self.user, User::Account { .. }) && is_report && is_plain)
    }
}

/// A request to make a stack as its files say.
#[derive(Clone)]
pub struct Deployment {
    pub requested: StackRequest,
    /// Set if only variables change: the same files with the stack's present ones.
    pub with_old_variables: Option<StackRequest>,
    /// [`Origin::Files`], [`Origin::Git`] or [`Origin::Variables`].
    pub origin: Origin,
    /// Name of the account or token, or `root`.
    pub author: String,
    /// Looks up the tag of every image again.
    pub pull: bool,
    /// The basis of a plan. The deploy is refused if the stack has changed since. Empty for no such condition.
    pub basis: String,
    pub takes_back_writers: bool,
    /// `X-Registry-Auth` values by the registry's host, such as `docker.io`.
    pub credentials: BTreeMap<String, SecretBytes>,
    /// This daemon's options for overlay networks. They need no admin.
    pub default_network_options: Labels,
    /// Names of the only services that change, with those that they depend on. Empty for all.
    pub services: Vec<String>,
    pub no_deps: bool,
    /// The named services, or else all, get new tasks even if nothing else changes.
    pub recreates: bool,
    /// Replicas by the services' names in the file. They stay as after `docker service scale`.
    pub scale: BTreeMap<String, u64>,
    /// Set if no revision is made: one service of the request runs once.
    pub run: Option<RunRequest>,
    /// True for a new commit of a followed branch. No person sees its plan, and it has an operator's rights.
    pub is_followed: bool,
    /// Whether the release is tried on a sealed copy first. With `None`, the labels of the services decide.
    pub tries: Option<bool>,
    pub consent: Consent,
}

/// The risks to data that a user accepts for one request. It is never stored, so a followed branch has none.
#[derive(Clone, Debug, Default)]
pub struct Consent {
    /// Paths of the project, as in the Compose file, whose local state replaces the swarm's.
    pub replace_files: Vec<String>,
    /// The volumes, folders of hosts and variables that are given up.
    pub leave_data: Vec<String>,
    /// The deploy takes no backup before it changes data.
    pub no_backup: bool,
    /// The user has confirmed a plan that needs it.
    pub is_confirmed: bool,
    /// The rollback returns the protected volumes to their earlier data.
    pub with_data: bool,
}

impl Deployment {
    /// A deploy from files, without options.
    pub fn new(requested: StackRequest, author: &str) -> Self {
        Self {
            requested,
            with_old_variables: None,
            is_followed: false,
            tries: None,
            origin: Origin::Files,
            author: author.to_owned(),
            pull: false,
            basis: String::new(),
            takes_back_writers: false,
            credentials: BTreeMap::new(),
            default_network_options: Labels::new(),
            services: Vec::new(),
            no_deps: false,
            recreates: false,
            scale: BTreeMap::new(),
            run: None,
            consent: Consent::default(),
        }
    }
}

/// A request for a new revision with the content of an earlier one. The other fields are as in [`Deployment`].
#[derive(Clone, Default)]
pub struct StackRollback {
    pub stack: String,
    /// `None` is the newest good revision that differs from what runs.
    pub to: Option<u64>,
    pub author: String,
    pub basis: String,
    pub takes_back_writers: bool,
    pub consent: Consent,
    pub keys: RollbackKeys,
}

/// The variables that a rollback keeps. The crate `prepare` finds them, because that needs the Compose files.
#[derive(Clone, Default)]
pub struct RollbackKeys {
    /// The source of the new revision. `None` if the old revision has no files.
    pub source: Option<Box<Source>>,
    /// The old files with the present values, and with their own as the old variables. `None` if no value differs.
    pub reloaded: Option<Box<Deployment>>,
    /// Names of the variables that keep their present values.
    pub kept: Vec<String>,
    /// The variables that return to their old values on request, each with that value.
    pub given_up: Vec<(String, String)>,
    pub warnings: Vec<String>,
}

/// Work on the services of a stack that makes no revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chore {
    Stop,
    Start,
    Restart,
    Pull,
}

#[derive(Clone, Debug)]
pub struct ChoreRequest {
    pub chore: Chore,
    pub stack: String,
    /// Names as in the Compose file. Empty for all.
    pub services: Vec<String>,
    /// A restart leaves out the services that would follow it.
    pub no_deps: bool,
    /// Replaces the grace period of the tasks that end.
    pub grace: Option<Duration>,
}

/// A backup target as the user wrote it. An empty text is not given.
#[derive(Clone, Default)]
pub struct TargetRequest {
    pub slot: TargetSlot,
    pub address: TargetAddress,
    /// A schedule, or `off`.
    pub schedule: String,
    pub retention: String,
    pub recovery_key: String,
}

/// A change of one volume's policy. An empty text is not given, and `default` stands for the target's.
#[derive(Clone, Debug, Default)]
pub struct ProtectionRequest {
    pub volume: String,
    pub schedule: String,
    pub retention: String,
    pub standby: String,
}

/// A restore as the user asked for it. An empty text is not given.
#[derive(Clone, Debug, Default)]
pub struct VolumeRestoreRequest {
    pub slot: TargetSlot,
    /// The beginning of the name of the swarm whose snapshots count, in place of this swarm's.
    pub swarm: String,
    /// The path of the only file or folder to restore.
    pub path: String,
    /// The command that loads a dump, in place of the label's.
    pub load: String,
    pub selection: Selection,
    /// The beginning of a snapshot's id.
    pub snapshot: String,
    pub new_name: String,
    pub node: String,
    /// The plan in the reply to a dry run. The restore must choose the same snapshots.
    pub plan: String,
}

/// Secrets and configs follow the same rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlobKind {
    Secret,
    Config,
}

impl BlobKind {
    pub fn noun(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }
}

/// Source of the registry credentials for an update that brings none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RegistryAuthFrom {
    #[default]
    Spec,
    PreviousSpec,
}

/// Secrets that an update of the swarm replaces.
#[derive(Clone, Copy, Debug, Default)]
pub struct RotateTokens {
    pub worker: bool,
    pub manager: bool,
    /// Ignored while managers are not locked, because there is no such key.
    pub unlock_key: bool,
}

/// A root that the user provides, as PEM. Both members are empty if there is none.
#[derive(Clone, Default)]
pub struct SigningRoot {
    pub cert_pem: String,
    pub key_pem: String,
}

impl std::fmt::Debug for SigningRoot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SigningRoot(..)")
    }
}
