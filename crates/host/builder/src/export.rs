//! Outputs of a build: the image store, registries, archives, the client's disk, and exported caches.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use skep_image::{Artifact, ArtifactOptions, Digest, ImageError, Subtree, normalize_platform};
use skep_model::containers::reference::Reference;
use skep_os::locked;
use skep_outbound::retry::{PATIENCE, patiently};

use crate::cache::inline;
use crate::error::{Result, invalid, unsupported};
use crate::files::{Destination, Disk, Selected};
use crate::job::{Job, Snapshot};
use crate::progress::Task;
use crate::tenant::{Tenant, forbidden, needs_admin};
use crate::wire::proto::Location;

pub(crate) const IMAGE_ID: &str = "containerimage.config.digest";
const IMAGE_DIGEST: &str = "containerimage.digest";

/// Output options that are supported with only one value, each with that value.
const FIXED_ATTRIBUTES: [(&str, &str); 7] = [
    ("compression", "gzip"),
    ("compression-level", "6"),
    ("force-compression", "false"),
    ("rewrite-timestamp", "false"),
    ("registry.insecure", "false"),
    ("oci-artifact", "false"),
    ("tar", "true"),
];

/// Metadata of the outputs, such as the image's digest, which buildx writes to `--metadata-file`.
pub(crate) type Exported = BTreeMap<String, String>;

#[derive(Clone, Default)]
pub(crate) struct Outputs {
    pub(crate) results: Vec<Location>,
    pub(crate) caches: Vec<Location>,
    /// Values of `--attest` by type.
    pub(crate) attestations: BTreeMap<String, String>,
}

impl Outputs {
    /// Refuses unsupported outputs. It is called before the build, so that the user does not wait for a failure.
    pub(crate) fn check(&self) -> Result<()> {
        for output in &self.results {
            names(output, "name")?;
            if !["moby", "image", "oci", "docker", "local", "tar"].contains(&output.kind.as_str()) {
                return Err(unsupported(format!("--output type={}", output.kind)));
            }
        }
        if let Some(cache) = self.caches.iter().find(|cache| !["inline", "registry"].contains(&cache.kind.as_str())) {
            return Err(unsupported(format!("--cache-to type={}", cache.kind)).hint("use type=registry or type=inline"));
        }
        for (name, value) in self.results.iter().chain(&self.caches).flat_map(|output| &output.attributes) {
            let is_fixed = FIXED_ATTRIBUTES.iter().any(|(fixed, supported)| fixed == name && supported != value);
            if is_fixed || name.starts_with("annotation") && annotation(name).is_none() {
                return Err(unsupported(format!("the output option {name}={value}")));
            }
        }
        match self.attestations.keys().find(|kind| *kind != "provenance") {
            Some(kind) => Err(unsupported(format!("--attest type={kind}"))),
            None => Ok(()),
        }
    }

    /// Refuses the outputs that a tenant may not have. A push would come from the host, which a registry may trust.
    pub(crate) fn authorize(&self, tenant: Option<&Tenant>) -> Result<()> {
        let Some(tenant) = tenant else { return Ok(()) };
        let pushes = self.results.iter().any(|output| output.switch("push") == Some(true));
        if pushes || self.caches.iter().any(|cache| cache.kind != "inline") {
            return Err(needs_admin("pushing to a registry"));
        }
        let goes_to_client = |output: &Location| ["local", "tar", "oci", "docker"].contains(&output.kind.as_str());
        for output in self.results.iter().filter(|output| !goes_to_client(output)) {
            names(output, "name")?.iter().try_for_each(|name| tenant.rules.may_name(name)).map_err(forbidden)?;
        }
        Ok(())
    }

    pub(crate) async fn write(&self, job: &Arc<Job>, mut images: Vec<Snapshot>) -> Result<Exported> {
        // Another stack may have begun to use a name during the build.
        self.authorize(job.host.tenant.as_ref())?;
        let is_inline = matches!(job.request.get("build-arg:BUILDKIT_INLINE_CACHE"), "1" | "true");
        if is_inline || self.caches.iter().any(|cache| cache.kind == "inline") {
            images.iter_mut().for_each(|image| embed_records(job, &mut image.image));
        }
        let mut export = Export { job, images, provenance: None, exported: Exported::new() };
        // buildx asks for provenance with every build, and marks that default as `inline-only`.
        if let Some(options) =
            self.attestations.get("provenance").filter(|options| !options.contains("inline-only=true"))
        {
            export.provenance = Some(job.provenance(options));
        }
        for (position, output) in self.results.iter().enumerate() {
            let title = match output.kind.as_str() {
                "local" => "client directory",
                "tar" => "client tarball",
                "oci" | "docker" => &format!("{} image format", output.kind),
                _ => "image",
            };
            let task = job.progress.start(format!("exporting to {title}"), None);
            task.finish(match output.kind.as_str() {
                "local" | "tar" => export.files(position, output).await,
                "oci" | "docker" => export.archive(position, output).await,
                _ => export.image(output, &task).await,
            })?;
        }
        for cache in self.caches.iter().filter(|cache| cache.kind == "registry") {
            let task = job.progress.start("exporting cache to registry".to_owned(), None);
            let pushed = task.finish(export.cache(cache, &task).await);
            if cache.switch("ignore-error") != Some(true) {
                pushed?;
            }
        }
        Ok(export.exported)
    }
}

fn names(output: &Location, attribute: &str) -> Result<Vec<Reference>> {
    let parse = |text: &str| {
        let name: Reference = text.parse().map_err(|error| invalid(format!("invalid tag {text:?}: {error}")))?;
        if name.digest.is_some() {
            return Err(invalid("build tag cannot contain a digest"));
        }
        let is_by_digest = output.switch("push-by-digest") == Some(true);
        let tag = name.tag_or_latest().filter(|_| !is_by_digest).map(str::to_owned);
        Ok(Reference { tag, ..name })
    };
    output.get(attribute).split(',').filter(|name| !name.is_empty()).map(parse).collect()
}

/// Parses an option such as `annotation-index.NAME`. Returns whether it is for the index, and the annotation's name.
fn annotation(attribute: &str) -> Option<(bool, &str)> {
    match attribute.split_once('.')? {
        ("annotation" | "annotation-manifest", name) => Some((false, name)),
        ("annotation-index", name) => Some((true, name)),
        _ => None,
    }
}

/// Adds the records of the steps that made an image's layers to its config.
fn embed_records(job: &Job, image: &mut Value) {
    inline::embed(image, locked(&job.records).iter().map(|(key, (record, _))| (key, record)));
}

/// Returns the annotations and media types that an output asks for. Docker's types are the default, unless the output
/// has something that only those of OCI can express.
fn artifact_options(output: &Location, has_provenance: bool) -> ArtifactOptions {
    let mut options = ArtifactOptions::default();
    for (attribute, value) in &output.attributes {
        let Some((is_index, name)) = annotation(attribute) else { continue };
        let annotations = if is_index { &mut options.index_annotations } else { &mut options.manifest_annotations };
        annotations.insert(name.to_owned(), value.clone());
    }
    let has_annotations = !options.index_annotations.is_empty() || !options.manifest_annotations.is_empty();
    let needs_oci = output.kind == "oci" || has_annotations || has_provenance;
    options.prefers_docker_types = !output.switch("oci-mediatypes").unwrap_or(needs_oci);
    options
}

impl Snapshot {
    pub(crate) fn platform(&self) -> String {
        let parts = ["os", "architecture", "variant"].into_iter().filter_map(|name| self.image[name].as_str());
        normalize_platform(parts.collect::<Vec<_>>().join("/").trim_end_matches('/')).unwrap_or_default()
    }

    fn config(&self) -> Vec<u8> {
        self.image.to_string().into_bytes()
    }
}

struct Export<'a> {
    job: &'a Arc<Job>,
    /// The built images, one for each platform; never empty.
    images: Vec<Snapshot>,
    provenance: Option<Value>,
    exported: Exported,
}

impl Export<'_> {
    async fn image(&mut self, output: &Location, task: &Task) -> Result<()> {
        let names = names(output, "name")?;
        let host = normalize_platform("")?;
        if output.switch("store") != Some(false) {
            let image = self.images.iter().find(|image| image.platform() == host).unwrap_or(&self.images[0]);
            let tags: Vec<_> = names.iter().filter(|name| name.tag.is_some()).cloned().collect();
            let id = self.job.images().add_built(image.config(), &tags).await?;
            task.note(format!("writing image {id}"));
            tags.iter().for_each(|name| task.note(format!("naming to {name}")));
            if self.images.len() > 1 || self.provenance.is_some() {
                task.note(format!("the image store keeps only the {} image; --push keeps all", image.platform()));
            }
            self.exported.extend([IMAGE_ID, IMAGE_DIGEST].map(|key| (key.to_owned(), id.to_string())));
        }
        if !names.is_empty() {
            let texts: Vec<String> = names.iter().map(ToString::to_string).collect();
            self.exported.insert("image.name".into(), texts.join(","));
        }
        if output.switch("push") == Some(true) {
            let artifact = self.artifact(output).await?;
            self.push(&artifact, &names, task).await?;
        }
        Ok(())
    }

    async fn artifact(&mut self, output: &Location) -> Result<Artifact> {
        let options = artifact_options(output, self.provenance.is_some());
        let images = self.images.iter().map(|image| (image.config(), self.provenance.clone())).collect();
        let artifact = self.job.blocking(move |job| Ok(job.images().artifact(images, &options)?)).await?;
        let descriptor = artifact.descriptor();
        self.exported.insert(IMAGE_DIGEST.into(), descriptor["digest"].as_str().unwrap_or_default().to_owned());
        self.exported.insert("containerimage.descriptor".into(), BASE64_STANDARD.encode(descriptor.to_string()));
        if let [image] = &self.images[..] {
            self.exported.insert(IMAGE_ID.into(), Digest::of(&image.config()).to_string());
        }
        Ok(artifact)
    }

    async fn push(&self, artifact: &Artifact, names: &[Reference], task: &Task) -> Result<()> {
        if names.is_empty() {
            return Err(invalid("a name is needed to push to a registry"));
        }
        for name in names {
            let login = self.job.login(name).await?;
            let push =
                || task.transfer(|progress| self.job.images().push_artifact(artifact, name, login.clone(), progress));
            let pushed = patiently(PATIENCE, ImageError::may_pass, push).await;
            pushed.map_err(|error| crate::error::BuildError::from(error).context(format!("failed to push {name}")))?;
            let descriptor = artifact.descriptor();
            let digest = descriptor["digest"].as_str().unwrap_or_default();
            task.note(format!("pushing manifest for {name}@{digest}"));
        }
        Ok(())
    }

    async fn archive(&mut self, position: usize, output: &Location) -> Result<()> {
        let names = names(output, "name")?;
        let artifact = self.artifact(output).await?;
        let session = self.job.host.sessions.get(&self.job.request.session).await?;
        let send = move |job: &Job| {
            session.send_stream(position, &|out| Ok(job.images().write_artifact(&artifact, &names, out)?))
        };
        self.job.blocking(send).await
    }

    async fn files(&self, position: usize, output: &Location) -> Result<()> {
        let session = self.job.host.sessions.get(&self.job.request.session).await?;
        let images = self.images.clone();
        let provenance = self.provenance.clone();
        let is_tar = output.kind == "tar";
        let is_split = output.switch("platform-split").unwrap_or(images.len() > 1);
        let send = move |job: &Job| {
            let root = if is_split { job.scratch()? } else { job.mount(&images[0].layers)? };
            for image in images.iter().skip(usize::from(!is_split)) {
                let directory = if is_split { image.platform().replace('/', "_") } else { String::new() };
                let files = Selected::all(Arc::new(Disk::from(job.mount(&image.layers)?)))?;
                Destination::new(root.root()).copy(&[files], &directory)?;
            }
            if let Some(provenance) = provenance {
                let file = File::create_new(root.root().join("provenance.json"))?;
                serde_json::to_writer_pretty(file, &provenance).map_err(invalid)?;
            }
            if !is_tar {
                return session.send_files(position, &Selected::all(Arc::new(Disk::from(root)))?);
            }
            let files = Subtree::content_of(File::open(root.root())?.into());
            session.send_stream(position, &|out| Ok(files.pack(out)?))
        };
        self.job.blocking(send).await
    }

    /// Pushes the cache to a registry, as an image whose layers are the results of steps. It has the steps of all
    /// stages with `mode=max`, and otherwise those of the built images.
    async fn cache(&self, cache: &Location, task: &Task) -> Result<()> {
        let mut layers: BTreeSet<_> =
            locked(&self.job.records).values().map(|(record, _)| record.layer.clone()).collect();
        layers.retain(|layer| {
            cache.get("mode") == "max" || self.images.iter().any(|image| image.layers.layers().contains(layer))
        });
        let mut image =
            json!({ "architecture": "unknown", "os": "linux", "rootfs": { "type": "layers", "diff_ids": layers } });
        embed_records(self.job, &mut image);
        let images = vec![(image.to_string().into_bytes(), None)];
        let artifact =
            self.job.blocking(move |job| Ok(job.images().artifact(images, &ArtifactOptions::default())?)).await?;
        self.push(&artifact, &names(cache, "ref")?, task).await
    }
}
