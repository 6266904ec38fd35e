//! Applies the values that a container gets anew at each start: secret environment variables, and the variables and
//! volumes of a Kubernetes pod.
//!
//! These variables, and the command's arguments, are written only to the container's OCI bundle in skep's runtime
//! directory. No API shows that bundle.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use rustix::mount::MountPropagationFlags;
use sha2::{Digest, Sha256};
use skep_model::data::volume_owner::is_plain;
use skep_model::kubernetes::pod_setup::{FsGroup, Medium, RunValues, TERMINATION_LOG};
use skep_os::locked;

use super::secrets::variable_of;
use super::{Engine, Preparation, SUBPATHS};
use crate::container::{ContainerRecord, MountRecord};
use crate::error::{EngineError, Result};
use crate::spec::mounts::SpecMount;
use crate::{ownership, rootfs, spec};

/// File in the OCI bundle for [`Launch::more_variables`](crate::supervisor::protocol::Launch::more_variables).
const LINKS: &str = "links";
/// File in the OCI bundle that exists if the container was started without `NET_RAW`.
const WITHOUT_NET_RAW: &str = "without-net-raw";
/// File in the OCI bundle with the secret variables for execs, each ended by a zero byte.
const SECRET_VARIABLES: &str = "secret-variables";

impl Engine {
    /// Gives a container the values for its next start.
    pub fn set_run_values(&self, key: &str, values: RunValues) {
        if let Ok(container) = self.find(key) {
            *locked(&container.run_values) = Some(values);
        }
    }

    /// Returns the path of the file with the Services' variables, or nothing.
    pub(in crate::engine) fn links_file(&self, record: &ContainerRecord) -> String {
        self.run_file(record, LINKS).map_or_else(String::new, |path| path.to_string_lossy().into_owned())
    }

    /// The capabilities of a process in the container's present run.
    pub(in crate::engine) fn run_capabilities(&self, record: &ContainerRecord, privileged: bool) -> Result<u64> {
        let mut dropped = record.host_config.cap_drop.clone();
        dropped.extend(self.run_file(record, WITHOUT_NET_RAW).map(|_| "NET_RAW".to_owned()));
        spec::capabilities::resolve(&record.host_config.cap_add, &dropped, privileged)
    }

    fn run_file(&self, record: &ContainerRecord, name: &str) -> Option<PathBuf> {
        record.setup().map(|_| self.oci_bundle(&record.id).join(name)).filter(|path| path.exists())
    }

    /// Adds the variables with which such a container was started, perhaps by an earlier daemon.
    pub(in crate::engine) fn add_run_variables(&self, record: &ContainerRecord, env: &mut Vec<String>) -> Result<()> {
        if record.setup().is_none() {
            let path = self.oci_bundle(&record.id).join(SECRET_VARIABLES);
            if path.exists() {
                set_secret_variables(
                    env,
                    &fs::read_to_string(&path).map_err(EngineError::file("failed to read", &path))?,
                );
            }
            return Ok(());
        }
        let path = self.oci_bundle(&record.id).join("config.json");
        let spec = fs::read(&path).and_then(|text| Ok(serde_json::from_slice::<serde_json::Value>(&text)?));
        let spec = spec.map_err(EngineError::file("failed to read", &path))?;
        let lines = spec["process"]["env"].as_array().into_iter().flatten();
        let variables = lines.filter_map(|line| line.as_str()?.split_once('='));
        set_variables(env, &variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect());
        Ok(())
    }
}

pub(super) fn has_secret_command(record: &ContainerRecord) -> bool {
    record.setup().is_some_and(|setup| setup.has_secret_variables) && record.path.contains("$(")
}

/// Puts the command as it was written in the place of the one that could not be run. Every role reads the error, and
/// `$(NAME)` may have put the value of a Secret there.
pub(super) fn without_secrets(record: &ContainerRecord, error: String) -> String {
    if !has_secret_command(record) || !error.starts_with("exec") {
        return error;
    }
    let reasons = ["executable file not found in $PATH", "no such file or directory", "permission denied"];
    let reason = reasons.into_iter().find(|reason| error.contains(reason)).unwrap_or("it cannot be run");
    format!("exec: {:?}: {reason}", record.path)
}

fn set_variables(env: &mut Vec<String>, variables: &BTreeMap<String, String>) {
    env.retain(|line| !line.split_once('=').is_some_and(|(name, _)| variables.contains_key(name)));
    env.extend(variables.iter().map(|(name, value)| format!("{name}={value}")));
}

fn set_secret_variables(env: &mut Vec<String>, lines: &str) {
    let variables = lines.split('\0').filter_map(|line| line.split_once('='));
    set_variables(env, &variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect());
}

/// Sets all links, or only those that replace a variable.
fn set_links(env: &mut Vec<String>, links: &[String], sets_all: bool) {
    let names = BTreeSet::from_iter(env.iter().filter_map(|line| Some(line.split_once('=')?.0)));
    let links = links.iter().filter_map(|line| line.split_once('='));
    let chosen = links.filter(|(name, _)| sets_all || names.contains(name));
    let chosen = chosen.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    set_variables(env, &chosen);
}

/// Without a text, removes the file of an earlier run.
fn put_run_file(path: &Path, text: Option<String>) -> Result<()> {
    let written = match text {
        Some(text) => fs::write(path, text),
        None if path.exists() => fs::remove_file(path),
        None => Ok(()),
    };
    written.map_err(EngineError::file("failed to write", path))
}

impl Preparation {
    pub(super) fn apply_run_values(&mut self, uid: u32, args: &mut Vec<String>, env: &mut Vec<String>) -> Result<()> {
        let record = self.record.clone();
        let Some(setup) = record.setup() else { return self.apply_secret_variables(env) };
        let values = locked(&self.engine.find(record.id.as_str())?.run_values).take();
        let values = values.ok_or_else(|| EngineError::Conflict(format!("only its pod can start {}", record.name)))?;
        if setup.refuses_root && uid == 0 {
            return Err(EngineError::Invalid("container has runAsNonRoot, and its user is root".to_owned()));
        }
        args.truncate(args.len().saturating_sub(values.words.len()));
        args.extend(values.words);
        set_links(env, &values.links, !self.reads_variables);
        set_variables(env, &values.variables);
        let bundle = self.create_bundle()?;
        put_run_file(&bundle.join(LINKS), self.reads_variables.then(|| values.links.join("\0") + "\0"))?;
        put_run_file(&bundle.join(WITHOUT_NET_RAW), values.drops_net_raw.then(String::new))?;

        let main = self.engine.find(record.main_id().as_str())?;
        let _turn = locked(&main.pod_volumes);
        for mount in record.mounts.iter().filter(|mount| mount.kind == "volume" && mount.rw && !mount.anonymous) {
            self.share(mount, setup.fs_group)
                .map_err(EngineError::file("failed to set the group of", &mount.destination))?;
        }
        for (index, mount) in self.mounts.iter_mut().enumerate() {
            if let Some(part) = values.subpaths.get(&*mount.destination.to_string_lossy()) {
                let bound = bind_part(&mount.source, part, &bundle.join(SUBPATHS), &format!("part-{index}"));
                mount.source =
                    bound.map_err(EngineError::file("failed to prepare the subPath at", &mount.destination))?;
            }
        }
        let message_path = setup.message.path.as_deref().unwrap_or(TERMINATION_LOG);
        self.mount_termination_log(message_path).map_err(EngineError::file("failed to create", message_path))?;
        self.make_nested_mount_points().map_err(EngineError::file("failed to create a mount point in", &record.name))
    }

    fn apply_secret_variables(&self, env: &mut Vec<String>) -> Result<()> {
        let line = |file| Some(format!("{}={}\0", variable_of(file)?, String::from_utf8_lossy(&file.data.0)));
        let lines = String::from_iter(self.files.iter().filter_map(line));
        if lines.is_empty() {
            return Ok(());
        }
        set_secret_variables(env, &lines);
        put_run_file(&self.create_bundle()?.join(SECRET_VARIABLES), Some(lines))
    }

    fn create_bundle(&self) -> Result<PathBuf> {
        let bundle = self.engine.oci_bundle(&self.record.id);
        fs::create_dir_all(&bundle).map_err(EngineError::file("failed to create", &bundle))?;
        Ok(bundle)
    }

    /// Programs count on this file, and only root could create it. The pod's tmpfs limits its size.
    fn mount_termination_log(&mut self, target: &str) -> io::Result<()> {
        if !has_room_for(&self.mounts, Path::new(target)) {
            return Ok(());
        }
        let file = self.engine.termination_file(&self.record);
        fs::File::create(&file)?.set_permissions(Permissions::from_mode(0o666))?;
        self.mounts.push(SpecMount::bind(target, file, "rprivate", false));
        Ok(())
    }

    /// Does it once in each pod, because a program may restrict its files afterwards. Network storage is left alone.
    fn share(&self, mount: &MountRecord, group: Option<FsGroup>) -> io::Result<()> {
        let marker = self.engine.pod_folder(self.record.main_id()).join(hex::encode(Sha256::digest(&mount.name)));
        let volume = self.engine.volumes().inspect(&mount.name).map_err(io::Error::other)?;
        if marker.exists() || !is_plain(&volume.driver, &volume.options) {
            return Ok(());
        }
        ownership::share(&volume.mountpoint, group)?;
        fs::write(marker, "")
    }

    /// The runtime cannot create a mount point in a projected folder, which is read-only.
    fn make_nested_mount_points(&self) -> io::Result<()> {
        let volumes = self.engine.pod_volumes(&self.record);
        for outer in self.mounts.iter().filter(|mount| volumes.contains(&(Medium::Projected, mount.source.clone()))) {
            for inner in &self.mounts {
                let Ok(below) = inner.destination.strip_prefix(&outer.destination) else { continue };
                let point = outer.source.join(below);
                if inner.source.is_dir() {
                    fs::create_dir_all(point)?;
                } else if let Some(parent) = point.parent().filter(|_| !point.exists()) {
                    fs::create_dir_all(parent)?;
                    fs::write(point, "")?;
                }
            }
        }
        Ok(())
    }
}

fn bind_part(volume: &Path, part: &str, folder: &Path, name: &str) -> io::Result<PathBuf> {
    ownership::create_subpath(volume, part)?;
    let bound = rootfs::mount_subpath(volume, part, rootfs::Links::Beneath, folder, name)?;
    // Otherwise removing this bind would also unmount what the host has mounted below a hostPath.
    rustix::mount::mount_change(&bound, MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
    Ok(bound)
}

/// Whether a file can be mounted at `target`. A read-only mount takes no mount point, and the host's /dev gets none.
fn has_room_for(mounts: &[SpecMount], target: &Path) -> bool {
    let around = mounts.iter().filter(|mount| target.starts_with(&mount.destination));
    let Some(innermost) = around.max_by_key(|mount| &mount.destination) else { return true };
    let is_read_only = innermost.options.iter().any(|option| option == "ro");
    !is_read_only && innermost.destination != target && innermost.destination != Path::new("/dev")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_termination_file_needs_a_writable_place() {
        let mounts = [("/etc/work", false), ("/etc", true), ("/dev", false)]
            .map(|(target, is_read_only)| SpecMount::bind(target, "/source", "", is_read_only));
        let targets = ["/end", "/etc/work/end", "/etc/end", "/etc/work", TERMINATION_LOG];
        assert_eq!(targets.map(|target| has_room_for(&mounts, Path::new(target))), [true, true, false, false, false]);
    }
}
