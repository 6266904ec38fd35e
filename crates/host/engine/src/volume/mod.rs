//! Named volumes of this host: Docker's `local` driver, and plugins.
//!
//! Manages their names, the containers that reference them, and their files in `data_root/volumes/<name>/_data`. Knows
//! nothing about mounts in containers: it only returns a directory.
//!
//! As in moby, there are two kinds of use. A container *references* its volumes from its creation to its removal; such
//! a volume is "in use". It *mounts* them from start to stop; during this time, a volume with driver options is mounted
//! on its directory. Both are kept in memory only: after a restart of the daemon, the engine reports them again for the
//! containers that it finds.
//!
//! A service's volume has a *home*, the node that holds its data, and a *marker* file that identifies this copy
//! (`store/markers.rs`). Such a volume can be set aside (kept, but hidden from containers), or be replaced by a copy
//! from another host (`store/copies.rs`), and be sealed against new writers (`store/writers.rs`). The caller decides
//! when. The files of a replicated volume are on a device (`store/devices.rs`).

mod copy;
mod error;
mod files;
mod fill;
pub(crate) mod gate;
pub(crate) mod hidden;
mod local;
pub(crate) mod open_files;
mod put_back;
mod store;
mod types;

pub use copy::move_files;
pub use error::VolumeError;
pub use files::{VolumeFile, VolumeFiles};
pub(crate) use fill::fill;
pub(crate) use local::propagation;
pub use open_files::{OpenFile, open_file};
pub use put_back::put_back;
pub use store::{
    DeviceOffer, HostFolder, MissingDisk, ScratchFolder, StandbyFolder, VolumeStore, has_files, is_device_folder,
    name_of_set_aside,
};
pub use types::{Access, Populate, Seals, Volume, VolumePruneReport, VolumeSpec, VolumeUsage};

type Result<T, E = VolumeError> = std::result::Result<T, E>;
