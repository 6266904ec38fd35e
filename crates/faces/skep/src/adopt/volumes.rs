//! Copies the files of a dockerd volume into skep, as the module `choice` decides. Files that skep already has are
//! never deleted or mixed with dockerd's.

use std::path::Path;

use anyhow::{Context, bail};
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use serde_json::{Value, json};
use skep_cli::escaped;

use super::choice::{Choice, Consent, Present, choose};
use super::kind::VOLUME;
use super::source::{Object, text};
use super::{Adoption, COPIED, SKIPPED, WOULD_BE_COPIED, compare, move_into_place, sync};

fn is_empty(folder: &Path) -> anyhow::Result<bool> {
    Ok(std::fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))?.next().is_none())
}

fn folder_of(found: &Value) -> &Path {
    Path::new(text(&found["Mountpoint"]))
}

impl Adoption<'_> {
    pub(super) fn volume(&mut self, volume: &Object, may_be_outdated: bool) -> anyhow::Result<String> {
        let name = &volume.name;
        let found = self.find(&VOLUME, name)?;
        if let Some(found) = &found {
            let options = |options: &Value| options.as_object().cloned().unwrap_or_default();
            if found["Driver"] != "local" || options(&found["Options"]) != options(&volume.request["DriverOpts"]) {
                return Err(VOLUME.conflict(name, "its driver or its options differ"));
            }
        }
        let files = match &volume.files {
            Some(files) if !is_empty(files)? => files,
            _ if found.is_some() => return Ok("skipped, because skep has it and dockerd has no files of it".into()),
            _ => return self.create(&VOLUME, volume),
        };
        let present = match found.as_ref().map(folder_of) {
            None => Present::Absent,
            Some(folder) if is_empty(folder)? => Present::Empty,
            Some(folder) => compare::files(files, folder)?.map_or(Present::Equal, Present::Different),
        };
        let consent =
            Consent { is_current: self.flags.current.contains(name), may_replace: self.flags.replace.contains(name) };
        let found = found.unwrap_or_default();
        match choose(name, present, may_be_outdated, consent).map_err(anyhow::Error::msg)? {
            Choice::Skip => Ok(SKIPPED.into()),
            Choice::Create => self.create(&VOLUME, volume),
            Choice::Fill => self.fill(name, files, folder_of(&found)),
            Choice::Replace => self.replace(name, files, folder_of(&found)),
        }
    }

    fn fill(&mut self, name: &str, files: &Path, folder: &Path) -> anyhow::Result<String> {
        self.check_unused(name)?;
        if self.flags.dry_run {
            return Ok(WOULD_BE_COPIED.into());
        }
        let copy = self.copy_to_scratch(files)?;
        self.check_unused(name)?;
        move_into_place(&copy, folder)?;
        Ok(COPIED.into())
    }

    /// Copies `files` into a new volume, and exchanges the folders of both volumes in one step. So the volume keeps its
    /// containers and its home, and is whole at every moment.
    fn replace(&mut self, name: &str, files: &Path, folder: &Path) -> anyhow::Result<String> {
        self.check_unused(name)?;
        if self.flags.dry_run {
            return Ok("would be replaced".into());
        }
        let mut kept = format!("{name}-replaced");
        let mut number = 1_u64;
        while self.find(&VOLUME, &kept)?.is_some() {
            number += 1;
            kept = format!("{name}-replaced-{number}");
        }
        let spare = Object { name: kept.clone(), request: json!({ "Name": kept }), files: Some(files.to_owned()) };
        self.create(&VOLUME, &spare)?;
        let spare = self.api.call("GET", &VOLUME.path(&kept), None)?;
        let exchanged = self.check_unused(name).and_then(|()| {
            renameat2(AT_FDCWD, folder_of(&spare), AT_FDCWD, folder, RenameFlags::RENAME_EXCHANGE)
                .with_context(|| format!("cannot replace {}; if a disk is mounted on it, unmount it", folder.display()))
        });
        if let Err(error) = exchanged {
            self.api.call("DELETE", &VOLUME.path(&kept), None)?;
            return Err(error);
        }
        sync(folder)?;
        Ok(format!("replaced; skep's files are in the volume {kept}"))
    }

    /// A running container would go on writing to the old folder.
    fn check_unused(&mut self, name: &str) -> anyhow::Result<()> {
        let filters = escaped(&json!({ "volume": [name] }).to_string());
        let running = self.api.call("GET", &format!("/containers/json?filters={filters}"), None)?;
        if let Some(user) = running.get(0) {
            let user = text(&user["Names"][0]).trim_start_matches('/');
            bail!("the container {user} uses skep's volume: stop it, or scale its service to 0");
        }
        Ok(())
    }
}
