//! Parameters and results of the image store, as plain values. The field names are skep's; the api crate writes
//! Docker's JSON.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::Stream;
use serde::{Deserialize, Serialize};
use skep_model::{Labels, Timestamp};

use super::auth::RegistryAuth;
use super::config::ImageFile;
use super::id::{Digest, ImageId};

/// Body of a request or response that contains a tar.
pub type ByteStream = Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>;

/// Platform in the API's form: `linux/amd64`, `linux/arm/v7`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Platform {
    pub architecture: String,
    pub os: String,
    #[serde(rename = "os.version", skip_serializing_if = "String::is_empty")]
    pub os_version: String,
    #[serde(rename = "os.features", skip_serializing_if = "Vec::is_empty")]
    pub os_features: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub variant: String,
}

impl Platform {
    pub(crate) fn of(image: &ImageFile) -> Self {
        let ImageFile { architecture, os, os_version, variant, .. } = image.clone();
        Self { architecture, os, os_version, variant, os_features: Vec::new() }
    }
}

/// One row of `docker images`. The engine counts the containers.
#[derive(Clone, Debug, PartialEq)]
pub struct ImageSummary {
    pub id: ImageId,
    pub parent: Option<ImageId>,
    /// `nginx:latest`; empty for a dangling image.
    pub repo_tags: Vec<String>,
    /// `nginx@sha256:…`.
    pub repo_digests: Vec<String>,
    pub created: Timestamp,
    pub size_bytes: u64,
    pub labels: Labels,
}

/// Result of `docker image inspect`.
#[derive(Clone, Debug)]
pub struct ImageDetails {
    pub summary: ImageSummary,
    pub file: Arc<ImageFile>,
    /// The `config` object exactly as in the image.
    pub raw_config: serde_json::Value,
    /// From the top down.
    pub layer_dirs: Vec<PathBuf>,
    pub last_tagged: Option<Timestamp>,
}

/// One row of `docker history`, newest first.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryItem {
    /// `None` is shown as `<missing>`.
    pub id: Option<ImageId>,
    pub created: Timestamp,
    pub created_by: String,
    pub tags: Vec<String>,
    pub size_bytes: u64,
    pub comment: String,
}

/// Filters of `GET /images/json` (`docker images --filter`): keys with their accepted values.
pub type Filters = BTreeMap<String, Vec<String>>;

/// A container of an image, for the conflict rules of removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerUse {
    pub container_id: String,
    pub running: bool,
}

/// One item of Docker's response to a removal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum RemovedItem {
    Untagged(String),
    Deleted(ImageId),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RemoveOptions {
    pub force: bool,
    pub no_prune: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ImagePruneReport {
    pub items: Vec<RemovedItem>,
    pub reclaimed_bytes: u64,
}

#[derive(Clone, Debug, Default)]
pub struct PullOptions {
    pub auth: Option<RegistryAuth>,
    /// `os/arch[/variant]`; `None` means this host's platform.
    pub platform: Option<String>,
}

/// Parameters of `docker import`.
#[derive(Clone, Debug, Default)]
pub struct ImportOptions {
    /// `repo[:tag]`; `None` leaves the image dangling.
    pub reference: Option<String>,
    pub message: String,
    /// Dockerfile instructions: `CMD …`, `ENV …`.
    pub changes: Vec<String>,
    pub platform: Option<String>,
}

/// Parameters of `docker commit`.
#[derive(Clone, Debug, Default)]
pub struct CommitOptions {
    pub reference: Option<String>,
    /// Image from which the container was created.
    pub parent: Option<ImageId>,
    /// Upper directory of the container's overlay.
    pub upper_dir: PathBuf,
    pub container_id: String,
    /// Configuration of the container, which becomes that of the image.
    pub config: skep_model::containers::container::ContainerConfig,
    pub changes: Vec<String>,
    pub author: String,
    pub comment: String,
}

/// Information about an image in a registry (`GET /distribution/{name}/json`).
#[derive(Clone, Debug, PartialEq)]
pub struct Distribution {
    pub media_type: String,
    /// `None` for the built-in image: no registry has it, and a spec must not pin it.
    pub digest: Option<Digest>,
    pub size: u64,
    pub platforms: Vec<Platform>,
}

/// Disk usage of images (`docker system df`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageUsage {
    /// Size of all layers, each counted once.
    pub layers_bytes: u64,
}

/// An image that a host has by a name, but no registry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Unpublished {
    pub id: ImageId,
    pub platform: Platform,
    pub tagged: Timestamp,
    pub is_built: bool,
    /// The paths of its `VOLUME` instructions. Hosts of earlier releases send none.
    #[serde(default)]
    pub volumes: Vec<String>,
    /// See [`LookedUp::database_variables`].
    #[serde(default)]
    pub database_variables: Vec<String>,
}

/// The facts about an image that a deploy needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LookedUp {
    /// The architectures for which the image exists; empty if they are not known.
    pub architectures: Vec<String>,
    /// The digest or id to pin it to. `None` if each node uses its own image of that name.
    pub digest: Option<String>,
    /// The paths of its `VOLUME` instructions.
    pub volumes: Vec<String>,
    /// Those of its variables that tell the version and the folder of a database.
    pub database_variables: Vec<String>,
}

impl From<Unpublished> for Distribution {
    fn from(image: Unpublished) -> Self {
        let media_type = "application/vnd.oci.image.config.v1+json".to_owned();
        Self { media_type, digest: Some(image.id), size: 0, platforms: vec![image.platform] }
    }
}
