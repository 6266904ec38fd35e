//! Applies the AppArmor profile and the user namespace when a container starts, and records both.
//!
//! `docker exec` uses the recorded values, so an upgrade of skep does not change how a running container is confined.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skep_os::locked;

use super::{CGROUP_VIEW, Engine, Preparation, SECRETS, SHIFTED};
use crate::container::{ContainerRecord, GraphDirs};
use crate::engine::security::Options;
use crate::error::{EngineError, Result};
use crate::rootfs::RootDir;
use crate::supervisor::protocol::Security;
use crate::user_namespace::{ShiftedMounts, choose_range, shift_ids, shift_options};
use crate::{apparmor, rootfs};

/// Name of its file in the OCI bundle.
const FILE: &str = "confinement";

#[derive(Default, Serialize, Deserialize)]
pub struct Confinement {
    /// The AppArmor profile; empty for none.
    pub profile: String,
    /// The host's id of the container's root; 0 without a user namespace.
    pub first_id: u32,
    /// The service, or else the container, that has this range of ids.
    owner: String,
}

impl Confinement {
    pub(in crate::engine) fn apply_to_process(&self, process: &mut Value) -> Result<()> {
        if !self.profile.is_empty() {
            process["apparmorProfile"] = self.profile.as_str().into();
        }
        if self.first_id == 0 { Ok(()) } else { shift_ids(&mut process["user"], self.first_id) }
    }
}

impl Engine {
    /// Returns the confinement of the container's present run.
    pub fn confinement(&self, record: &ContainerRecord) -> Result<Confinement> {
        let path = self.oci_bundle(&record.id).join(FILE);
        match fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Confinement::default()),
            read => read.map_err(EngineError::file("failed to read", path)),
        }
    }

    fn choose_confinement(&self, record: &ContainerRecord) -> Result<Confinement> {
        static RANGES: Mutex<()> = Mutex::new(());
        let host = &record.host_config;
        let profile = apparmor::profile(Options::read(&host.security_opt)?.apparmor, host.privileged)?;
        let mut chosen = Confinement { profile, ..Confinement::default() };
        let turn = (host.userns_mode == skep_model::containers::user_namespace::PRIVATE).then(|| locked(&RANGES));
        if turn.is_some() {
            if !self.connection()?.has_user_namespaces() {
                return Err(EngineError::Unavailable(
                    "this host's supervisor is too old for user namespaces: restart the daemon".to_owned(),
                ));
            }
            let main = self.find(record.main_id().as_str())?.record();
            let service = main.task.as_ref().and(main.config.labels.get("com.docker.swarm.service.id"));
            chosen.owner = service.cloned().unwrap_or_else(|| main.id.to_string());
            let others = self.containers().into_iter().filter_map(|other| self.confinement(&other.record()).ok());
            let range = choose_range(&chosen.owner, &others.map(|other| (other.first_id, other.owner)).collect());
            chosen.first_id =
                range.ok_or_else(|| EngineError::Unavailable("this host has no free range of user ids".to_owned()))?;
        }
        let bundle = self.oci_bundle(&record.id);
        let written =
            fs::create_dir_all(&bundle).and_then(|()| fs::write(bundle.join(FILE), serde_json::to_vec(&chosen)?));
        written.map(|()| chosen).map_err(EngineError::file("failed to write", bundle))
    }
}

impl Preparation {
    /// Completes the runtime spec, and returns the host's id of the container's root. It comes last: until here the
    /// root file system shows the owners that are on the disk.
    pub(super) fn confine(&self, spec: &mut Value, security: &mut Security, root: RootDir) -> Result<u32> {
        let confinement = self.engine.choose_confinement(&self.record)?;
        confinement.apply_to_process(&mut spec["process"])?;
        let first_id = confinement.first_id;
        if first_id == 0 {
            return Ok(0);
        }
        spec["linux"]["devices"]
            .as_array_mut()
            .into_iter()
            .flatten()
            .try_for_each(|device| shift_ids(device, first_id))?;
        let folder = self.engine.oci_bundle(&self.record.id).join(SHIFTED);
        let mut shifted = ShiftedMounts::open(folder, first_id).map_err(|error| {
            EngineError::Unavailable(format!(
                "cannot make a user namespace: {error}. Check the sysctl user.max_user_namespaces"
            ))
        })?;
        let in_memory = create_mount_points(spec["mounts"].as_array().map_or(&[], Vec::as_slice), &root);
        security.owners = in_memory.into_iter().map(|folder| (folder, first_id)).collect();
        for mount in spec["mounts"].as_array_mut().into_iter().flatten() {
            let destination = PathBuf::from(mount["destination"].as_str().unwrap_or_default());
            self.shift_mount(mount, &mut shifted, first_id).map_err(|error| {
                EngineError::Unavailable(format!(
                    "cannot mount {} in a user namespace: {error}. Its file system must have idmapped mounts, \
                     which NFS lacks, and tmpfs before Linux 6.3",
                    destination.display()
                ))
            })?;
        }
        drop(root);
        self.shift_root(&mut shifted).map_err(|error| {
            EngineError::Unavailable(format!(
                "cannot mount the image in a user namespace: {error}. That needs Linux 5.19, and ext4, XFS or Btrfs"
            ))
        })?;
        Ok(first_id)
    }

    fn shift_mount(&self, mount: &mut Value, shifted: &mut ShiftedMounts, first_id: u32) -> io::Result<()> {
        let source = PathBuf::from(mount["source"].as_str().unwrap_or_default());
        let kind = mount["type"].clone();
        let bundle = self.engine.oci_bundle(&self.record.id);
        let Some(options) = mount["options"].as_array_mut() else { return Ok(()) };
        if kind == "tmpfs" || kind == "devpts" {
            shift_options(options, first_id);
        } else if source.starts_with(bundle.join(SECRETS)) {
            shift_owners(&source, first_id)?;
        } else if kind == "bind" && source != bundle.join(CGROUP_VIEW) {
            let has = |word: &str| options.iter().any(|option| option == word);
            match shifted.add(&source, has("rbind")) {
                Ok(path) => mount["source"] = path.to_string_lossy().into(),
                // The owners do not matter for what is open to everybody anyway.
                Err(_) if has("ro") && source.metadata()?.mode() & 0o004 != 0 => {}
                Err(_) if source.metadata()?.mode() & 0o006 == 0o006 && (!source.is_dir() || is_in_memory(&source)) => {
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn shift_root(&self, shifted: &mut ShiftedMounts) -> io::Result<()> {
        let GraphDirs { lower, merged, .. } = &self.graph;
        rootfs::unmount(merged);
        let lower = lower.iter().map(|layer| shifted.add(layer, false)).collect::<io::Result<_>>()?;
        let own = shifted.add(merged.parent().unwrap_or(merged), false)?;
        let graph = GraphDirs { merged: merged.clone(), ..rootfs::graph(&own, lower) };
        self.engine.inner.overlay.mount(&graph, crate::engine::durability(&self.record))
    }
}

/// Creates the mount points, which the runtime would give to the host's root. The runtime reports what fails here.
/// Returns the folders that lie in a tmpfs, which does not exist yet.
fn create_mount_points(mounts: &[Value], root: &RootDir) -> Vec<PathBuf> {
    let path = |mount: &Value, key: &str| PathBuf::from(mount[key].as_str().unwrap_or_default());
    let is_read_only = |mount: &Value| mount["options"].as_array().is_some_and(|all| all.contains(&"ro".into()));
    let mut in_memory = Vec::new();
    for (position, mount) in mounts.iter().enumerate() {
        let target = path(mount, "destination");
        let is_directory = mount["type"] != "bind" || path(mount, "source").is_dir();
        let mut earlier = mounts[..position].iter().rev();
        match earlier.find_map(|outer| Some((outer, target.strip_prefix(path(outer, "destination")).ok()?))) {
            None => drop(root.create_mount_point(&target, is_directory)),
            Some((outer, rest)) if outer["type"] == "bind" && !is_read_only(outer) => {
                let volume = RootDir::open(&path(outer, "source"));
                drop(volume.and_then(|volume| volume.create_mount_point(&Path::new("/").join(rest), is_directory)));
            }
            Some((outer, rest)) if outer["type"] == "tmpfs" => {
                in_memory.extend(target.ancestors().take(rest.iter().count()).skip(1).map(Path::to_owned));
            }
            Some(_) => {}
        }
    }
    in_memory
}

fn is_in_memory(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|system| system.f_type == libc::TMPFS_MAGIC)
}

/// Changes the owners of secrets, which were written for this run. Older kernels have no idmapped mounts of tmpfs.
fn shift_owners(path: &Path, first_id: u32) -> io::Result<()> {
    let file = path.symlink_metadata()?;
    if file.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| shift_owners(&entry?.path(), first_id))?;
    }
    lchown(path, file.uid().checked_add(first_id), file.gid().checked_add(first_id))
}
