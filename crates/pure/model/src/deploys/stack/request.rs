//! A stack as its Compose files describe it, before names are resolved and images are pinned. This form exists only in
//! memory during a deploy.

use std::collections::{BTreeMap, BTreeSet};

use super::project::StackProject;
use super::revision::{Gate, Source};
use super::tree::TreeRequest;
use crate::Labels;
use crate::containers::secret::SecretBytes;
use crate::containers::shipped::FileRules;
use crate::networking::network::NetworkSpec;
use crate::services::service::ServiceSpec;
use crate::services::task::{FileTarget, Mount};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct StackRequest {
    pub name: String,
    /// By full name, such as `shop_web`.
    pub services: BTreeMap<String, ServiceRequest>,
    /// The stack's own networks. Services may name others, which must exist.
    pub networks: Vec<NetworkSpec>,
    /// The stack's own secrets by full name, without a version. Services may name others, which must exist.
    pub secrets: BTreeMap<String, BlobRequest>,
    pub configs: BTreeMap<String, BlobRequest>,
    /// Names of the volumes that must exist on some node.
    pub external_volumes: BTreeSet<String>,
    /// The variables that the last deploy had, and that the files now find unset, each with its former place.
    pub lost_variables: BTreeMap<String, String>,
    /// The variables of env files and of the shell that a stored variable overrides although a person has just edited
    /// them, each with its place.
    pub overridden_edits: BTreeMap<String, String>,
    /// The variables of env files and of the shell that nobody has edited since the folder's last deploy.
    pub unedited_variables: BTreeMap<String, UneditedVariable>,
    /// Full names of the secrets that a person has edited since then.
    pub edited_secrets: BTreeSet<String>,
    /// Names of the unset variables that leave a password empty, unless the last deploy named them too.
    pub empty_passwords: BTreeSet<String>,
    /// `None` if the files do not come from a client's folder.
    pub project: Option<StackProject>,
    /// See [`super::plan::DataPlan::rebuilds`].
    pub rebuilds: Vec<String>,
    /// Sentences for the plan.
    pub remarks: Vec<String>,
    pub trees: Vec<TreeRequest>,
    pub source: Source,
    /// For a preview: the paths of env files and secrets in production's volumes, by volume.
    pub private_files_of_production: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UneditedVariable {
    pub value: SecretBytes,
    /// The path of its file, or other words for its place.
    pub origin: String,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServiceRequest {
    /// Networks are given by name. It has no secrets, configs or shipped files yet.
    pub spec: ServiceSpec,
    pub gates: Vec<Gate>,
    pub pull: Pull,
    /// Set if the stack builds the image. The spec then names it `skep.internal/STACK/SERVICE:latest`.
    pub built: Option<Built>,
    /// The file chose the order of updates. Otherwise it is chosen when the spec is complete.
    pub has_own_order: bool,
    /// The file names no restart policy, so the service may be a one-shot that must not be repeated.
    pub has_no_restart: bool,
    /// The file chose the order of rollbacks. Otherwise it is that of updates.
    pub has_own_rollback_order: bool,
    /// The file does not say that the replicas may share their volumes. The spec's label for that is an assumption,
    /// which ends if the image turns out to be a database's.
    pub is_sharing_assumed: bool,
    /// See [`super::StackService::open_ports`].
    pub open_ports: std::collections::BTreeSet<u16>,
    /// Names of secrets, each with its place in the container.
    pub secrets: Vec<(String, FileTarget)>,
    pub configs: Vec<(String, FileTarget)>,
    pub files: Vec<FilesRequest>,
    /// Full name of the service in whose tasks this one's container runs. It then becomes no service of its own.
    pub member_of: Option<String>,
    /// Services whose images' volumes it mounts. Their other mounts are in `spec` already.
    pub volumes_from: Vec<VolumesFrom>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumesFrom {
    pub service: String,
    pub is_read_only: bool,
    /// True if each replica gets the volumes of the replica with its own slot, and not those of the first.
    pub is_by_slot: bool,
}

impl VolumesFrom {
    /// Returns a mount of the other service as this one gets it.
    pub fn inherit(&self, mount: &Mount) -> Mount {
        let source = if self.is_by_slot { mount.source.clone() } else { mount.source.replace("{{.Task.Slot}}", "1") };
        Mount { source, read_only: mount.read_only || self.is_read_only, ..mount.clone() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Built {
    /// The build has not run. A plan assumes that the image stays as it is; a deploy is refused.
    Pending,
    /// Id of the image, as `sha256:…`. It comes from the client, so an operator's must be one of that name.
    /// A build for several architectures has several, with commas between them.
    Image(String),
}

/// Decides when an image's tag is looked up again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pull {
    /// Only if the file names another image than the last revision's file did.
    #[default]
    IfChanged,
    Always,
    /// Always, but only among the images that the nodes have.
    Never,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlobRequest {
    pub labels: Labels,
    pub data: SecretBytes,
    pub templating: Option<String>,
}

/// A file or folder beside the Compose file that a service mounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilesRequest {
    /// Full name of the config that keeps it, without a version. Services that mount the same path share it.
    pub name: String,
    /// Path in the container.
    pub target: String,
    /// A writable mount: the spec has a volume at `target`, into which the changed files are copied.
    pub is_seed: bool,
    pub archive: ArchiveRequest,
    pub rules: Option<FileRules>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveRequest {
    /// An encoded [`crate::containers::shipped::FileTree`].
    Bytes(SecretBytes),
    /// Id of an image that holds such bytes. The daemon makes it from bytes that are too large for a config.
    Layer(String),
}
