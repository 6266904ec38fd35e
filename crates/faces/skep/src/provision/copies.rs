//! The file operations on one host for `skep takeover`, which moves a swarm from Docker to skep. They store the
//! command's progress, and copy images and volumes. No file of the user is ever deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use anyhow::Context;
use futures_util::TryStreamExt;
use http_body_util::BodyExt;
use serde_json::Value;
use skep_image::{ImageStore, ImageStoreConfig, ProgressSender};
use skep_mirror::{Receiver, RoundKind};
use skep_model::services::extras::volumes::is_generated_name;
use skep_os::file::{Durability, write_private};
use skep_provision::takeover::{HostPlan, Place, Record};

use super::engines::{self, Engine, data_root};

/// The name of folders with copies on their way.
pub(super) const STAGING: &str = "takeover";
const ASIDE: &str = "set-aside";
/// It has the specs of services, but no secret.
const RECORD: &str = "/etc/skep/takeover.json";

pub(super) fn read_record() -> anyhow::Result<Value> {
    if !Path::new(RECORD).exists() {
        return Ok(Value::Null);
    }
    serde_json::from_slice(&fs::read(RECORD)?).with_context(|| format!("cannot parse {RECORD}"))
}

pub(super) fn write_record(record: &Record) -> anyhow::Result<()> {
    fs::create_dir_all("/etc/skep")?;
    write_private(RECORD.as_ref(), &serde_json::to_vec(record)?, Durability::Synced)
        .with_context(|| format!("cannot write {RECORD}"))
}

pub(super) fn path(place: &Place) -> anyhow::Result<PathBuf> {
    let (Place::Docker { volume, .. }
    | Place::Returning { volume, .. }
    | Place::Arriving(volume)
    | Place::Skep(volume)) = place;
    anyhow::ensure!(Path::new(volume).file_name() == Some(volume.as_ref()), "{volume:?} is no name of a volume");
    Ok(match place {
        Place::Docker { root, .. } => Path::new(root).join("volumes").join(volume).join("_data"),
        Place::Skep(_) => {
            let folder = data_root().join("volumes").join(volume);
            // The last copy is made after the teardown, which leaves only the mount point.
            anyhow::ensure!(
                !skep_engine::volume::is_device_folder(&folder),
                "the volume {volume} is replicated: set its label skep.volume.copies=1, and wait until it is converted"
            );
            folder.join("_data")
        }
        Place::Arriving(_) => data_root().join(STAGING).join(volume),
        // The volumes may have a disk of their own, and a rename does not leave it.
        Place::Returning { root, .. } => Path::new(root).join("volumes").join(volume).join(STAGING),
    })
}

fn make_parent(path: &Path) -> anyhow::Result<()> {
    let parent = path.with_file_name("");
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&parent)
        .with_context(|| format!("cannot create {}", parent.display()))
}

fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    make_parent(to)?;
    fs::rename(from, to).with_context(|| format!("cannot move {} to {}", from.display(), to.display()))?;
    Ok(skep_os::file::sync_directory(&to.with_file_name(""))?)
}

fn aside_name() -> String {
    format!("{ASIDE}-{}", jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S"))
}

/// Moves an engine's files to a new folder in its data root, which may be a mount point. Returns that folder.
pub(super) fn set_aside(root: &Path) -> anyhow::Result<PathBuf> {
    let folder = root.join(aside_name());
    // The order leaves `volumes` for the end, by which a repetition knows that there is work left.
    for name in BTreeSet::from_iter(root.read_dir()?.flatten().map(|entry| entry.file_name())) {
        if name != STAGING && name != "lost+found" && !name.to_string_lossy().starts_with(ASIDE) {
            rename(&root.join(&name), &folder.join(name))?;
        }
    }
    Ok(folder)
}

/// Sets an earlier skep's data aside. That is older than dockerd's, and must not be taken for it.
pub(super) fn make_room() -> anyhow::Result<Option<PathBuf>> {
    engines::separate_configuration()?;
    let root = data_root();
    fs::DirBuilder::new().recursive(true).mode(0o711).create(&root)?;
    root.join("volumes").exists().then(|| set_aside(&root)).transpose()
}

/// Writes into the image store directly, because skep's daemon cannot run beside dockerd.
pub(super) fn copy_images(host: &HostPlan) -> anyhow::Result<()> {
    let Engine { client, runtime } = Engine::of_host()?;
    runtime.block_on(Box::pin(async {
        let store = ImageStore::open(ImageStoreConfig::new(data_root(), skep_image::no_events())).await?;
        for (id, names) in &host.images {
            let load = async {
                let request = hyper::Request::get(format!("/images/{id}/get"))
                    .header("host", "docker")
                    .body(skep_client::empty())?;
                let archive =
                    TryStreamExt::map_err(client.send(request).await?.into_data_stream(), std::io::Error::other);
                store
                    .load(Box::pin(archive), Vec::new(), ProgressSender::silent())
                    .await?
                    .pop()
                    .context("dockerd sent no image")
            };
            let copy = match store.resolve(id) {
                Ok(copy) => copy,
                Err(_) => {
                    let name = names.first().unwrap_or(id);
                    load.await.with_context(|| {
                        format!("cannot copy the image {name}: pull or build it again, or remove it")
                    })?
                }
            };
            for name in names {
                store.adopt_name(&copy, name).await?;
            }
        }
        anyhow::Ok(())
    }))?;
    Ok(skep_os::sync::file_system(&data_root())?)
}

/// The open copies. Each knows which files have not changed since its last round.
#[derive(Default)]
pub(super) struct Mirrors(BTreeMap<(Place, Place), Receiver<UnixStream>>);

impl Mirrors {
    pub(super) fn round(&mut self, pair: (Place, Place), is_last: bool) -> anyhow::Result<()> {
        let (from, to) = (path(&pair.0)?, path(&pair.1)?);
        let failure = format!("cannot copy {} to {}", from.display(), to.display());
        if is_last && let Place::Docker { root, .. } = &pair.0 {
            crate::adopt::require_stopped(root.as_ref())?;
        }
        make_parent(&to)?;
        // dockerd removes anonymous volumes with old tasks at any time.
        if !from.exists() && matches!(&pair.1, Place::Arriving(name) if is_generated_name(name)) {
            return Ok(());
        }
        let from = from.canonicalize().context(failure.clone())?;
        let mut receiver = match self.0.remove(&pair) {
            Some(receiver) => receiver,
            None => {
                let (source, target) = UnixStream::pair()?;
                std::thread::spawn(move || skep_mirror::serve(&from, source, |_| Ok(())));
                Receiver::new(&to, target).context(failure.clone())?
            }
        };
        receiver.round(if is_last { RoundKind::Last } else { RoundKind::Live }, &mut |_| ()).context(failure)?;
        self.0.insert(pair, receiver);
        Ok(())
    }
}

pub(super) fn place_volumes(host: &HostPlan) -> anyhow::Result<()> {
    let skep = Engine::of_host()?;
    for volume in &host.volumes {
        skep.call("POST", "/volumes/create", volume.request.json())
            .with_context(|| format!("cannot create the volume {}", volume.name))?;
        let copy = path(&Place::Arriving(volume.name.clone()))?;
        // A rename replaces only an empty folder.
        if volume.source.is_some() && copy.exists() {
            rename(&copy, &path(&Place::Skep(volume.name.clone()))?)?;
        }
    }
    crate::adopt::networks(host.docker_root.as_ref(), engines::SOCKET)
}

pub(super) fn put_back(root: &str, volumes: &[String]) -> anyhow::Result<String> {
    let aside = aside_name();
    for volume in volumes {
        crate::adopt::require_stopped(root.as_ref())?;
        let copy = path(&Place::Returning { root: root.to_owned(), volume: volume.clone() })?;
        let present = copy.with_file_name("_data");
        if !copy.exists() {
            continue;
        }
        if present.exists() {
            rename(&present, &copy.with_file_name(&aside))?;
        }
        rename(&copy, &present)?;
    }
    Ok(format!("{root}/volumes/*/{aside}"))
}
