//! Collects the facts about a host and its dockerd that `skep setup` and `skep takeover` need. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::Value;
use skep_provision::docker::{Info, ListedContainer, VolumeList, Whole};
use skep_provision::host::quoted;
use skep_provision::raft_files::Vault;
use skep_provision::takeover::HostSurvey;

use super::engines::{Engine, data_root, shell};

/// The doctor enters a mount namespace, so it has a process of its own.
pub(super) fn examine() -> anyhow::Result<Value> {
    let output = std::process::Command::new("/proc/self/exe").args(["doctor", "--format", "json"]).output()?;
    serde_json::from_slice(&output.stdout)
        .with_context(|| format!("`skep doctor` failed: {}", String::from_utf8_lossy(&output.stderr)))
}

fn bytes_on_disk(folder: &Path) -> u64 {
    let output = shell(&format!("du -sxB1 {} | cut -f1", quoted(&folder.to_string_lossy())));
    output.ok().and_then(|bytes| bytes.trim().parse().ok()).unwrap_or(0)
}

fn is_not_found(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(skep_client::Error::Refused { status: hyper::StatusCode::NOT_FOUND, .. }))
}

pub(super) fn of_host(with_sizes: bool) -> anyhow::Result<HostSurvey> {
    let docker = Engine::of_host()?;
    let mut containers = Vec::new();
    for listed in docker.list::<ListedContainer>("/containers/json?all=1")? {
        match docker.inspect(&format!("/containers/{}/json", listed.id)) {
            Err(error) if is_not_found(&error) => {}
            inspection => containers.push(inspection?),
        }
    }
    let volumes = docker.inspect::<VolumeList>("/volumes")?.volumes;
    let mut filled = BTreeMap::new();
    for volume in volumes.iter().filter(|volume| volume.is_local()) {
        let folder = Path::new(&volume.mountpoint);
        if folder.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            filled.insert(volume.name.clone(), if with_sizes { bytes_on_disk(folder) } else { 0 });
        }
    }
    let root = data_root();
    let space = nix::sys::statvfs::statvfs(root.ancestors().find(|path| path.exists()).unwrap_or(&root))?;
    let copied = || bytes_on_disk(&root.join(super::copies::STAGING));
    let info: Whole<Info> = docker.inspect("/info")?;
    let proof = crate::adopt::prove(Path::new(&info.docker_root_dir))?;
    Ok(HostSurvey {
        info,
        unreadable: proof.failures,
        containerd_root: proof.outer_store.map(|root| root.display().to_string()),
        images: docker.list("/images/json")?,
        plugins: docker.list("/plugins")?,
        free_bytes: if with_sizes { space.blocks_available() * space.fragment_size() + copied() } else { u64::MAX },
        skep_root: root.display().to_string(),
        containers,
        volumes,
        filled,
        ..HostSurvey::default()
    })
}

pub(super) fn secrets(docker_root: &Path, unlock_key: Option<&str>) -> anyhow::Result<Vault> {
    let read = |path: &Path| std::fs::read(path).with_context(|| format!("cannot read {}", path.display()));
    let node_key = read(&docker_root.join("swarm/certificates/swarm-node.key"))?;
    let mut vault = Vault::new(&String::from_utf8_lossy(&node_key), unlock_key).map_err(anyhow::Error::msg)?;
    let files = |kind: &str| -> BTreeSet<PathBuf> {
        let entries =
            docker_root.join(format!("swarm/raft/{kind}-v3-encrypted")).read_dir().into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).filter(|path| path.extension() == Some(kind.as_ref())).collect()
    };
    for file in files("snap") {
        vault.read_snapshot(&read(&file)?);
    }
    for file in files("wal") {
        vault.read_log(&read(&file)?);
    }
    Ok(vault)
}
