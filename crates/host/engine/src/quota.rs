//! `--storage-opt size`: limits the size of a container's writable layer with a project quota of XFS or ext4.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use crate::error::{EngineError, Result};
use crate::sys::quota;

/// Project ids far above those that administrators and dockerd assign.
const PROJECTS: std::ops::Range<u32> = 1 << 30..1 << 31;

/// Blocks. Applies the storage options of a new container.
pub(crate) fn apply(container_dir: &Path, options: &BTreeMap<String, String>) -> Result<()> {
    for (key, value) in options {
        if !key.eq_ignore_ascii_case("size") {
            return Err(EngineError::Invalid(format!("Unknown option {key}")));
        }
        let bytes = skep_model::size::parse_bytes(value).map_err(EngineError::Invalid)?;
        limit(container_dir, bytes).map_err(|error| {
            let needs = "--storage-opt is supported only for overlay over xfs with 'pquota' mount option";
            EngineError::Internal(format!("{needs}, or ext4 with 'prjquota': {error}"))
        })?;
    }
    Ok(())
}

fn limit(container_dir: &Path, bytes: u64) -> std::io::Result<()> {
    let on = File::open(container_dir)?;
    let mut project = rand::random_range(PROJECTS);
    while quota::is_used(&on, project) {
        project = rand::random_range(PROJECTS);
    }
    quota::set_limit(&on, project, bytes)?;
    // Overlayfs moves files from one to the other, which works only within a project.
    let graph = crate::rootfs::graph(container_dir, Vec::new());
    for directory in [graph.upper, graph.work] {
        std::fs::create_dir_all(&directory)?;
        quota::set_project(&File::open(directory)?, project)?;
    }
    Ok(())
}
