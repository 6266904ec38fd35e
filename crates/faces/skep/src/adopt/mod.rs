//! `skep adopt`: copies the images, volumes, networks and stopped containers of a stopped dockerd into the skep daemon
//! of the same host. dockerd's files stay as they are. The command can be repeated: it skips what skep already has.

mod bolt;
mod containerd;
mod images;
mod source;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::TryStreamExt;
use http_body_util::{BodyExt, StreamBody};
use serde_json::Value;
use skep_cli::escaped;
use skep_client::{BlockingClient, Client};

use self::source::{Object, Source, text};
use crate::args::AdoptFlags;

struct Adoption<'a> {
    flags: &'a AdoptFlags,
    source: Source,
    api: BlockingClient,
    /// Directory in skep's data root for files on their way.
    scratch: PathBuf,
    failures: usize,
}

const SKIPPED: &str = "skipped, because skep has it";

pub(crate) fn run(flags: &AdoptFlags) -> anyhow::Result<ExitCode> {
    ensure!(flags.host.starts_with("unix://"), "skep adopt copies files, so --host must be a socket of this host");
    let source = Source::open(&flags.from, flags.containerd_root.as_deref(), flags.dry_run)?;
    let mut api = BlockingClient::new(&flags.host, Duration::from_secs(120))?;
    ensure!(
        api.call("GET", "/version", None)?["Platform"]["Name"] == "skep",
        "the daemon at {} is not skep",
        flags.host
    );
    let scratch = Path::new(text(&api.call("GET", "/info", None)?["DockerRootDir"])).join("adopt");
    let mut adoption = Adoption { flags, source, api, scratch, failures: 0 };
    adoption.all();
    if !flags.dry_run {
        let _ = std::fs::remove_dir_all(&adoption.scratch);
    }
    ensure!(adoption.failures == 0, "{} failed: correct the causes above and run this again", adoption.failures);
    Ok(ExitCode::SUCCESS)
}

impl Adoption<'_> {
    fn all(&mut self) {
        // These come first, because they are newer than images with the same tags in overlay2.
        let mut by_target: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (name, target) in self.source.containerd.iter().flat_map(|containerd| &containerd.targets) {
            by_target.entry(target.clone()).or_default().extend(containerd::tag_of(name));
        }
        for (target, tags) in by_target {
            self.step(&format!("image {}", tags.first().unwrap_or(&target)), |this| {
                let image = this.source.containerd.as_ref().context("no store")?.image(&target)?;
                this.image(image.id.hex(), Some(&image), &tags)
            });
        }
        for (id, tags) in self.or_report("images", self.source.images()).unwrap_or_default() {
            self.step(&format!("image {}", tags.first().unwrap_or(&id)), |this| this.image(&id, None, &tags));
        }
        for volume in self.or_report("volumes", self.source.volumes()).unwrap_or_default() {
            self.step(&format!("volume {}", volume.name), |this| this.create("volumes", "", &volume, "/Mountpoint"));
        }
        for network in self.or_report("networks", self.source.networks()).unwrap_or_default() {
            self.step(&format!("network {}", network.name), |this| this.create("networks", "", &network, ""));
        }
        let all: Vec<Value> =
            self.source.containers().into_iter().filter_map(|saved| self.or_report("container", saved)).collect();
        for saved in &all {
            self.step(&format!("container {}", text(&saved["Name"]).trim_start_matches('/')), |this| {
                this.container(saved, &all)
            });
        }
    }

    fn step(&mut self, what: &str, work: impl FnOnce(&mut Self) -> anyhow::Result<&'static str>) {
        let result = work(self);
        if let Some(outcome) = self.or_report(what, result) {
            println!("{what}: {outcome}");
        }
    }

    fn or_report<T>(&mut self, what: &str, result: anyhow::Result<T>) -> Option<T> {
        self.failures += usize::from(result.is_err());
        result.inspect_err(|error| eprintln!("{what}: {error:#}")).ok()
    }

    fn inspect(&mut self, path: &str) -> anyhow::Result<Option<Value>> {
        match self.api.answer("GET", path, None)? {
            (status, found) if status.is_success() => Ok(Some(found)),
            (hyper::StatusCode::NOT_FOUND, _) => Ok(None),
            (_, error) => bail!("{}", text(&error["message"])),
        }
    }

    /// Without `blobs`, the image is in overlay2.
    fn image(&mut self, id: &str, blobs: Option<&containerd::Image>, tags: &[String]) -> anyhow::Result<&'static str> {
        // A tag that skep has keeps its image.
        let mut free = Vec::new();
        for tag in tags {
            free.extend(self.inspect(&format!("/images/{tag}/json"))?.is_none().then(|| tag.clone()));
        }
        let path = format!("/images/sha256:{id}/json");
        if free.is_empty() && self.inspect(&path)?.is_some() {
            return Ok(SKIPPED);
        }
        if self.flags.dry_run {
            return Ok("would be copied");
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
            return Ok("copied");
        }
        // The answer is a sequence of messages, of which the last one has the error.
        let mut messages = serde_json::Deserializer::from_slice(&answer).into_iter::<Value>().map_while(Result::ok);
        match messages.find_map(|message| message["error"].as_str().map(str::to_owned)) {
            Some(error) => bail!("{error}"),
            None => bail!("the daemon did not load it, and answered: {:.200}", String::from_utf8_lossy(&answer)),
        }
    }

    fn container(&mut self, saved: &Value, all: &[Value]) -> anyhow::Result<&'static str> {
        let mut container = self.source.container(saved, all)?;
        if !self.flags.dry_run {
            // The daemon would create an empty volume in place of one that could not be copied.
            for mount in saved["MountPoints"]
                .as_object()
                .into_iter()
                .flat_map(|all| all.values())
                .filter(|mount| mount["Type"] == "volume")
            {
                self.api.call("GET", &format!("/volumes/{}", text(&mount["Name"])), None)?;
            }
        }
        // The name may stand for a newer image by now.
        let named = self.inspect(&format!("/images/{}/json", text(&container.request["Image"])))?;
        let manifest = saved["ImageManifest"]["digest"].as_str().unwrap_or_else(|| text(&saved["Image"]));
        let blobs = self.source.containerd_of(saved)?.map(|containerd| containerd.image(manifest)).transpose()?;
        let id = blobs.as_ref().map_or_else(|| text(&saved["Image"]), |image| image.id.as_str());
        if named.is_none_or(|image| image["Id"] != id) {
            self.image(&id.replace("sha256:", ""), blobs.as_ref(), &[])?;
            container.request["Image"] = id.into();
        }
        self.create("containers", "/json", &container, "/GraphDriver/Data/UpperDir")
    }

    /// `files_at` points to the member of the object's inspection that names the directory for its files.
    fn create(&mut self, kind: &str, suffix: &str, object: &Object, files_at: &str) -> anyhow::Result<&'static str> {
        let path = format!("/{kind}/{}{suffix}", escaped(&object.name));
        // A name may also be the beginning of another object's id.
        if self.inspect(&path)?.is_some_and(|found| text(&found["Name"]).trim_start_matches('/') == object.name) {
            return Ok(SKIPPED);
        }
        if self.flags.dry_run {
            return Ok("would be copied");
        }
        // The files are copied first, so that an interrupted copy never looks like a complete object.
        let copy = self.empty_scratch()?.join("files");
        if let Some(files) = &object.files {
            execute(
                Command::new("cp").args(["--archive", "--preserve=xattr", "--reflink=auto", "--"]).args([files, &copy]),
            )?;
            execute(Command::new("sync").arg("--file-system").arg(&copy))?;
        }
        self.api.call("POST", &format!("/{kind}/create?name={}", escaped(&object.name)), Some(&object.request))?;
        if object.files.is_some() {
            let created = self.api.call("GET", &path, None)?;
            let target = created.pointer(files_at).map(text).context("the daemon named no directory")?;
            // Unlike a rename, `mv` also reaches volumes on another file system.
            if let Err(error) = execute(Command::new("mv").arg("--no-target-directory").arg(&copy).arg(target)) {
                self.api.call("DELETE", path.strip_suffix(suffix).unwrap_or(&path), None)?;
                return Err(error);
            }
        }
        Ok("copied")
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

fn execute(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output().with_context(|| format!("cannot run {}", command.get_program().display()))?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}
