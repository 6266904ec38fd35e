//! `skep adopt`: copies the images, volumes, networks and stopped containers of a stopped dockerd into the skep daemon
//! of the same host. dockerd's files stay as they are.
//!
//! The command can be repeated. It skips an object if skep already has an equal object of that name. If skep's object
//! differs, the command fails and names the object.

mod bolt;
mod choice;
mod compare;
mod containerd;
mod images;
mod kind;
mod proof;
mod source;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::TryStreamExt;
use http_body_util::{BodyExt, StreamBody};
use serde_json::Value;
use skep_cli::escaped;
use skep_client::{BlockingClient, Client};

use self::choice::Traces;
use self::kind::{CONTAINER, Kind, NETWORK, VOLUME};
pub(crate) use self::proof::prove;
use self::source::{Object, Source, is_task, name_of, text, volumes_of};
use crate::args::AdoptFlags;

struct Adoption<'a> {
    flags: &'a AdoptFlags,
    source: Source,
    api: BlockingClient,
    /// False in a dry run while dockerd serves. skep then counts as empty.
    is_skep: bool,
    /// Directory in skep's data root for files on their way.
    scratch: PathBuf,
    /// The objects and lists that have failed, such as "volume data".
    failed: Vec<String>,
}

/// An image in dockerd's data root.
struct Image {
    /// Its target in containerd's store, or its id in overlay2.
    key: String,
    is_in_containerd: bool,
    tags: Vec<String>,
}

impl Image {
    fn name(&self) -> &str {
        self.tags.first().unwrap_or(&self.key)
    }
}

const SKIPPED: &str = "skipped, because skep has the same";
const COPIED: &str = "copied";
const WOULD_BE_COPIED: &str = "would be copied";

pub(crate) fn run(flags: &AdoptFlags) -> anyhow::Result<ExitCode> {
    ensure!(flags.host.starts_with("unix://"), "skep adopt copies files, so --host must be a socket of this host");
    let mut adoption = Adoption::open(flags)?;
    adoption.all()?;
    if !flags.dry_run {
        let _ = std::fs::remove_dir_all(&adoption.scratch);
    }
    ensure!(
        adoption.failed.is_empty(),
        "{} failed: correct the causes above and run this again",
        adoption.failed.len()
    );
    Ok(ExitCode::SUCCESS)
}

/// Fails while dockerd or one of its containers runs.
pub(crate) fn require_stopped(root: &Path) -> anyhow::Result<()> {
    Source::open(root, None, false).map(drop)
}

/// For a takeover: creates the local networks that skep lacks.
pub(crate) fn networks(root: &Path, host: &str) -> anyhow::Result<()> {
    let flags = AdoptFlags { from: root.to_owned(), host: host.to_owned(), ..AdoptFlags::default() };
    let mut adoption = Adoption::open(&flags)?;
    for network in adoption.source.networks()? {
        adoption.create_unless_equal(&NETWORK, &network).with_context(|| format!("network {}", network.name))?;
    }
    Ok(())
}

/// For a takeover: creates those of these containers that skep lacks. Returns a sentence for each failure.
pub(crate) fn containers(root: &Path, host: &str, names: &[String]) -> anyhow::Result<Vec<String>> {
    let flags = AdoptFlags { from: root.to_owned(), host: host.to_owned(), ..AdoptFlags::default() };
    let mut adoption = Adoption::open(&flags)?;
    let all = Vec::from_iter(adoption.source.containers().into_iter().flatten());
    let mut failures = Vec::new();
    for saved in all.iter().filter(|saved| names.iter().any(|name| name == name_of(saved))) {
        if adoption.find(&CONTAINER, name_of(saved))?.is_none()
            && let Err(error) = adoption.container(saved, &all)
        {
            failures.push(format!("container {}: {error:#}", name_of(saved)));
        }
    }
    Ok(failures)
}

impl<'a> Adoption<'a> {
    fn open(flags: &'a AdoptFlags) -> anyhow::Result<Self> {
        let source = Source::open(&flags.from, flags.containerd_root.as_deref(), flags.dry_run)?;
        let mut api = BlockingClient::new(&flags.host, Duration::from_secs(120))?;
        let is_skep = api.call("GET", "/version", None)?["Platform"]["Name"] == "skep";
        ensure!(is_skep || flags.dry_run, "the daemon at {} is not skep", flags.host);
        let scratch = Path::new(text(&api.call("GET", "/info", None)?["DockerRootDir"])).join("adopt");
        Ok(Self { flags, source, api, is_skep, scratch, failed: Vec::new() })
    }

    fn all(&mut self) -> anyhow::Result<()> {
        let images = self.list_images();
        let volumes = self.or_report("volumes", self.source.volumes()).unwrap_or_default();
        let networks = self.or_report("networks", self.source.networks()).unwrap_or_default();
        let saved = self.source.containers().into_iter().filter_map(|saved| self.or_report("container", saved));
        let (tasks, containers): (Vec<Value>, Vec<Value>) = saved.partition(is_task);

        let mut known: BTreeSet<String> = images.iter().map(|image| format!("image/{}", image.name())).collect();
        known.extend(volumes.iter().map(|volume| format!("volume/{}", volume.name)));
        known.extend(networks.iter().map(|network| format!("network/{}", network.name)));
        known.extend(containers.iter().map(|saved| format!("container/{}", name_of(saved))));
        self.check_flags(&known)?;

        for image in &images {
            self.step("image", image.name(), |this| {
                if !image.is_in_containerd {
                    return this.image(&image.key, None, &image.tags);
                }
                let blobs = this.source.containerd.as_ref().context("no store")?.image(&image.key)?;
                this.image(blobs.id.hex(), Some(&blobs), &image.tags)
            });
        }
        let traces = Traces { was_in_swarm: self.source.was_in_swarm(), containers: &containers, tasks: &tasks };
        for volume in &volumes {
            self.step(VOLUME.name, &volume.name, |this| this.volume(volume, traces.may_be_outdated(volume)));
        }
        for network in &networks {
            self.step(NETWORK.name, &network.name, |this| this.create_unless_equal(&NETWORK, network));
        }
        for saved in &containers {
            self.step(CONTAINER.name, name_of(saved), |this| this.container(saved, &containers));
        }
        Ok(())
    }

    /// A tag that both stores have goes to containerd's image, which is the newer one.
    fn list_images(&mut self) -> Vec<Image> {
        let mut by_target: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (name, target) in self.source.containerd.iter().flat_map(|containerd| &containerd.targets) {
            by_target.entry(target.clone()).or_default().extend(containerd::tag_of(name));
        }
        let taken: BTreeSet<String> = by_target.values().flatten().cloned().collect();
        let mut images: Vec<Image> =
            by_target.into_iter().map(|(key, tags)| Image { key, is_in_containerd: true, tags }).collect();
        for (key, mut tags) in self.or_report("images", self.source.images()).unwrap_or_default() {
            tags.retain(|tag| !taken.contains(tag));
            images.push(Image { key, is_in_containerd: false, tags });
        }
        images
    }

    /// `known` has dockerd's objects, as `--skip` names them.
    fn check_flags(&self, known: &BTreeSet<String>) -> anyhow::Result<()> {
        for object in &self.flags.skip {
            ensure!(known.contains(object), "dockerd has no {object:?}: --skip takes KIND/NAME, such as volume/data");
        }
        for name in self.flags.current.iter().chain(&self.flags.replace) {
            let object = format!("volume/{name}");
            ensure!(known.contains(&object), "dockerd has no volume {name:?}: --dry-run lists its volumes");
            ensure!(!self.flags.skip.contains(&object), "the volume {name} is to be copied and skipped: name it once");
        }
        Ok(())
    }

    fn step(&mut self, kind: &str, name: &str, work: impl FnOnce(&mut Self) -> anyhow::Result<String>) {
        let is_left_out = self.flags.skip.contains(&format!("{kind}/{name}"));
        let result = if is_left_out { Ok("skipped, because of --skip".into()) } else { work(self) };
        if let Some(outcome) = self.or_report(&format!("{kind} {name}"), result) {
            println!("{kind} {name}: {outcome}");
        }
    }

    fn or_report<T>(&mut self, what: &str, result: anyhow::Result<T>) -> Option<T> {
        if result.is_err() {
            self.failed.push(what.to_owned());
        }
        result.inspect_err(|error| eprintln!("{what}: {error:#}")).ok()
    }

    fn inspect(&mut self, path: &str) -> anyhow::Result<Option<Value>> {
        if !self.is_skep {
            return Ok(None);
        }
        match self.api.answer("GET", path, None)? {
            (status, found) if status.is_success() => Ok(Some(found)),
            (hyper::StatusCode::NOT_FOUND, _) => Ok(None),
            (_, error) => bail!("{}", text(&error["message"])),
        }
    }

    /// Without `blobs`, the image is in overlay2.
    fn image(&mut self, id: &str, blobs: Option<&containerd::Image>, tags: &[String]) -> anyhow::Result<String> {
        let mut free = Vec::new();
        for tag in tags {
            match self.inspect(&format!("/images/{tag}/json"))? {
                None => free.push(tag.clone()),
                Some(found) => ensure!(
                    found["Id"] == format!("sha256:{id}"),
                    "skep has another image as {tag}: remove that tag with `docker rmi`, or add `--skip image/{}`",
                    tags[0]
                ),
            }
        }
        let path = format!("/images/sha256:{id}/json");
        if free.is_empty() && self.inspect(&path)?.is_some() {
            return Ok(SKIPPED.into());
        }
        if self.flags.dry_run {
            return Ok(WOULD_BE_COPIED.into());
        }
        let mut archive = std::fs::File::create_new(self.empty_scratch()?.join("image.tar"))?;
        match self.source.containerd.as_ref().zip(blobs) {
            Some((containerd, image)) => containerd.write_archive(image, &free, &mut archive)?,
            None => images::write_archive(&self.source, id, &free, &mut archive)?,
        }
        let answer = tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let chunks = tokio_util::io::ReaderStream::with_capacity(tokio::fs::File::from(archive), 1 << 20);
            let body = StreamBody::new(chunks.map_ok(hyper::body::Frame::data)).boxed_unsync();
            let request = hyper::Request::post("/images/load").header("host", "skep").body(body)?;
            anyhow::Ok(Client::new(&self.flags.host).send(request).await?.collect().await?.to_bytes())
        })?;
        if self.inspect(&path)?.is_some() {
            return Ok(COPIED.into());
        }
        // The answer is a sequence of messages, of which the last one has the error.
        let mut messages = serde_json::Deserializer::from_slice(&answer).into_iter::<Value>().map_while(Result::ok);
        match messages.find_map(|message| message["error"].as_str().map(str::to_owned)) {
            Some(error) => bail!("{error}"),
            None => bail!("the daemon did not load it, and answered: {:.200}", String::from_utf8_lossy(&answer)),
        }
    }

    fn container(&mut self, saved: &Value, all: &[Value]) -> anyhow::Result<String> {
        let mut container = self.source.container(saved, all)?;
        // The container would start on an empty volume, or on other data.
        for volume in volumes_of(saved) {
            let has_failed = self.failed.contains(&format!("volume {volume}"));
            ensure!(
                !has_failed && (self.flags.dry_run || self.find(&VOLUME, volume)?.is_some()),
                "its volume {volume} is not adopted: adopt that, or add `--skip container/{}`",
                container.name
            );
        }
        // The name may stand for a newer image by now.
        let named = self.inspect(&format!("/images/{}/json", text(&container.request["Image"])))?;
        let blobs = self.source.containerd_of(saved)?.map(|containerd| containerd.image_of(saved)).transpose()?;
        let id = blobs.as_ref().map_or_else(|| text(&saved["Image"]), |image| image.id.as_str());
        if self.find(&CONTAINER, &container.name)?.is_some_and(|found| found["Image"] != id) {
            return Err(CONTAINER.conflict(&container.name, "its image differs"));
        }
        if named.is_none_or(|image| image["Id"] != id) {
            self.image(&id.replace("sha256:", ""), blobs.as_ref(), &[])?;
            container.request["Image"] = id.into();
        }
        self.create_unless_equal(&CONTAINER, &container)
    }

    fn find(&mut self, kind: &Kind, name: &str) -> anyhow::Result<Option<Value>> {
        // A name may also be the beginning of another object's id.
        Ok(self.inspect(&(kind.path(name) + kind.inspection))?.filter(|found| name_of(found) == name))
    }

    fn create_unless_equal(&mut self, kind: &Kind, object: &Object) -> anyhow::Result<String> {
        let Some(found) = self.find(kind, &object.name)? else { return self.create(kind, object) };
        match kind.difference(object, &found)? {
            None => Ok(SKIPPED.into()),
            Some(difference) => Err(kind.conflict(&object.name, &difference)),
        }
    }

    fn create(&mut self, kind: &Kind, object: &Object) -> anyhow::Result<String> {
        if self.flags.dry_run {
            return Ok(WOULD_BE_COPIED.into());
        }
        // The files are copied first, so that an interrupted copy never looks like a complete object.
        let copy = object.files.as_deref().map(|files| self.copy_to_scratch(files)).transpose()?;
        // The request would return a volume that exists, and a failure below would remove it.
        ensure!(self.find(kind, &object.name)?.is_none(), "it was created in skep during the copy");
        let path = format!("/{}s/create?name={}", kind.name, escaped(&object.name));
        self.api.call("POST", &path, Some(&object.request))?;
        if let Some(copy) = copy {
            // A host creates no volume whose home is another node.
            let created = self.find(kind, &object.name)?.with_context(|| {
                let (name, files) = (&object.name, object.files.as_deref().unwrap_or(&copy).display());
                format!(
                    "the swarm has it on another node, or it was removed during the copy. To replace the swarm's data \
                     with this host's, run `skep volume import {name} {files} --give-up {name}` against a manager"
                )
            })?;
            if let Err(error) = move_into_place(&copy, kind.directory(&created)?) {
                self.api.call("DELETE", &kind.path(&object.name), None)?;
                return Err(error);
            }
        }
        Ok(COPIED.into())
    }

    fn copy_to_scratch(&self, files: &Path) -> anyhow::Result<PathBuf> {
        let copy = self.empty_scratch()?.join("files");
        execute(
            Command::new("cp").args(["--archive", "--preserve=xattr", "--reflink=auto", "--"]).arg(files).arg(&copy),
        )?;
        sync(&copy)?;
        Ok(copy)
    }

    fn empty_scratch(&self) -> anyhow::Result<&Path> {
        use std::os::unix::fs::DirBuilderExt;
        let _ = std::fs::remove_dir_all(&self.scratch);
        std::fs::DirBuilder::new()
            .mode(0o700)
            .create(&self.scratch)
            .with_context(|| format!("cannot create {}", self.scratch.display()))?;
        Ok(&self.scratch)
    }
}

/// Fails unless `target` is empty. Unlike a rename, `mv` also reaches volumes on another file system.
fn move_into_place(copy: &Path, target: &Path) -> anyhow::Result<()> {
    execute(Command::new("mv").arg("--no-target-directory").args([copy, target]))?;
    sync(target)
}

fn sync(path: &Path) -> anyhow::Result<()> {
    execute(Command::new("sync").arg("--file-system").arg(path))
}

fn execute(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output().with_context(|| format!("cannot run {}", command.get_program().display()))?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}
