//! Container images: pull, push, import and commit; their storage on this host; the layers of a container's root.
//!
//! ```text
//!   registry ──pull──┐                                ┌──push──> registry
//!   tar ──load/import┼─> layer (verify, unpack) ─┐    ├──save──> tar
//!   container ─commit┘                           v    │
//!                            data_root/layers/<diff id>/{diff,blob,layer.json,synced}
//!                            data_root/images/{state.json,configs,manifests}
//! ```
//!
//! In a layer's directory, `diff` has the unpacked files, `blob` is the original archive, and `layer.json` has the
//! metadata. The file `synced` marks that the unpacked files have reached the disk.
//!
//! This crate manages the names of images (references and ids), their storage and their removal. It knows nothing about
//! running containers: it returns layer directories, and the container engine tells it which images are in use.
//!
//! Each layer is unpacked once, into a directory named after its diff id (the digest of its tar). That works because a
//! tar is unpacked independently of the layers below; overlayfs then stacks the directories. The original archive is
//! kept too, because a tar made from the directory might have other bytes. Such a tar would match neither the diff id
//! nor the digest in registries. Keeping the archive costs disk space, but lets push and save reproduce a layer
//! exactly.
//!
//! Read first: `types` for the values, `state` for the database, `layer` and `unpack` for the files on disk, `store`
//! for how they are kept consistent, `layer::durability` for what a power failure leaves.

mod auth;
mod cleaner;
mod config;
mod error;
mod event;
mod id;
mod peers;
mod platform;
mod progress;
mod pushed_indexes;
mod types;

mod state;
mod store;

mod compress;
mod disk;
mod layer;
mod pack;
mod unpack;

mod evict;
mod filter;
mod query;
mod recovery;
mod remove;
mod room;

mod archive;
mod artifact;
mod building;
mod builtin;
mod changes;
mod commit;
mod diff;
mod load;
mod save;
mod shipped;

mod registry;
mod transfer;

#[cfg(test)]
mod tests;

// Every public async function returns its future in a box: a plain one is compiled again in each crate that awaits it.
use skep_boxed::boxed;

pub use archive::{BodyReader, BodyWriter};
pub use artifact::{Artifact, ArtifactOptions};
pub use auth::RegistryAuth;
pub use cleaner::Cleaner;
pub use compress::decompress_archive;
pub use config::{History, ImageFile, RootFs};
pub use diff::{ChangeKind, FileChange, changes};
pub use error::ImageError;
pub use event::{EventSink, ObjectEvent, ObjectKind, no_events};
pub use evict::Demand;
pub use filter::Filter;
pub use id::{DiffId, Digest, ImageId, InvalidDigest};
pub use load::NameCheck;
pub use pack::{Subtree, is_incomplete};
pub use peers::{Attempt, LayerSource, Peers, Turn};
pub use platform::{check_platform, normalize_platform};
pub use progress::{Progress, ProgressDetail, ProgressSender};
pub use registry::RegistryConfig;
pub use registry::search::blobs_of_image;
pub use skep_tarball::{SparseWriter, copy_content, is_acl, is_image_xattr, xattrs};
pub use store::{ImageStore, ImageStoreConfig, Lease};
pub use types::{
    ByteStream, CommitOptions, ContainerUse, Distribution, Filters, HistoryItem, ImageDetails, ImagePruneReport,
    ImageSummary, ImageUsage, ImportOptions, LookedUp, Platform, PullOptions, RemoveOptions, RemovedItem, Unpublished,
};
pub use unpack::{Placement, files as unpack_files, set_mode_unless_link};

type Result<T, E = ImageError> = std::result::Result<T, E>;
