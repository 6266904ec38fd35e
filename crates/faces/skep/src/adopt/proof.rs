//! Checks in advance that `skep adopt` will be able to copy dockerd's containers into skep.
//!
//! The check is made while dockerd still runs. Each container's files and image must be in dockerd's storage.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::Value;

use super::images;
use super::source::{Source, is_task, name_of, text};

/// A database that is read while containerd writes to it may look damaged.
const ATTEMPTS: usize = 3;

pub(crate) struct Proof {
    /// The reason for each plain container that cannot be adopted, by its name.
    pub(crate) failures: BTreeMap<String, String>,
    /// The root of containerd's store, if it is outside dockerd's data root.
    pub(crate) outer_store: Option<PathBuf>,
}

pub(crate) fn prove(root: &Path) -> anyhow::Result<Proof> {
    let open = || Source::open(root, None, true);
    let source = (1..ATTEMPTS).fold(open(), |opened, _| opened.or_else(|_| open()))?;
    let all = Vec::from_iter(source.containers().into_iter().flatten());
    let failures = all.iter().filter(|saved| !is_task(saved)).filter_map(|saved| {
        let error = prove_container(&source, saved, &all).err()?;
        Some((name_of(saved).to_owned(), format!("{error:#}")))
    });
    let failures = failures.collect();
    let root = root.canonicalize()?;
    let outer_store = source.containerd.map(|containerd| containerd.root).filter(|store| !store.starts_with(root));
    Ok(Proof { failures, outer_store })
}

fn prove_container(source: &Source, saved: &Value, all: &[Value]) -> anyhow::Result<()> {
    source.container(saved, all).context("its files cannot be read")?;
    let is_whole = match source.containerd_of(saved)? {
        Some(containerd) => containerd.image_of(saved).is_ok(),
        None => images::require_whole(source, text(&saved["Image"]).trim_start_matches("sha256:")).is_ok(),
    };
    anyhow::ensure!(is_whole, "Docker no longer has all of the image that it was made from");
    Ok(())
}
