//! Packages the result of a build for a push or an export: the manifests of one or more platforms, with their
//! attestations.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;

use serde_json::{Value, json};
use skep_model::Labels;
use skep_model::containers::reference::Reference;

use super::Result;
use super::error::ImageError;
use super::id::{DiffId, Digest};
use super::registry::manifest::{DOCKER_LIST, Descriptor, Manifest, OCI_CONFIG, OCI_INDEX, OCI_MANIFEST, compose};
use super::save::{Archive, Listed, blob_name, described};
use super::state::tag_key;
use super::store::{ImageStore, parse_config};
use super::types::Platform;

const PROVENANCE: &str = "https://slsa.dev/provenance/v0.2";

#[derive(Clone, Debug, Default)]
pub struct ArtifactOptions {
    /// Use Docker's media types, for registries that refuse OCI's.
    pub prefers_docker_types: bool,
    pub manifest_annotations: Labels,
    pub index_annotations: Labels,
}

#[derive(Debug, Default)]
pub struct Artifact {
    pub(super) layers: BTreeMap<DiffId, Descriptor>,
    /// Configs and attestations.
    pub(super) blobs: Vec<Vec<u8>>,
    /// Names point to the last one.
    pub(super) manifests: Vec<(Descriptor, Vec<u8>)>,
    pub(super) images: Vec<Manifest>,
}

impl Artifact {
    pub(super) fn top(&self) -> &Descriptor {
        &self.manifests.last().expect("an artifact has an image or an index").0
    }

    /// Returns the OCI descriptor of the manifest or index that names point to.
    pub fn descriptor(&self) -> Value {
        json!(self.top())
    }

    fn add_blob(&mut self, media_type: &str, blob: &Value) -> Descriptor {
        let bytes = blob.to_string().into_bytes();
        let descriptor = Descriptor::new(media_type, Digest::of(&bytes), bytes.len() as u64);
        self.blobs.push(bytes);
        descriptor
    }

    fn add_manifest(
        &mut self,
        mut manifest: Value,
        annotations: &Labels,
        platform: Option<Platform>,
    ) -> &mut Descriptor {
        if !annotations.is_empty() {
            manifest["annotations"] = json!(annotations);
        }
        let bytes = manifest.to_string().into_bytes();
        let media_type = manifest["mediaType"].as_str().unwrap_or_default();
        let descriptor = Descriptor { platform, ..Descriptor::new(media_type, Digest::of(&bytes), bytes.len() as u64) };
        &mut self.manifests.push_mut((descriptor, bytes)).0
    }

    /// Adds an in-toto statement about a manifest, stored as Docker's tools expect it.
    fn add_provenance(&mut self, subject: &Digest, predicate: &Value) {
        let statement = json!({
            "_type": "https://in-toto.io/Statement/v0.1",
            "predicateType": PROVENANCE,
            "subject": [{ "name": "_", "digest": { "sha256": subject.hex() } }],
            "predicate": predicate,
        });
        let mut layer = self.add_blob("application/vnd.in-toto+json", &statement);
        layer.annotations = Some([("in-toto.io/predicate-type".into(), PROVENANCE.into())].into());
        let platform = Platform { os: "unknown".into(), architecture: "unknown".into(), ..Platform::default() };
        let mut config = json!(platform);
        config["rootfs"] = json!({ "type": "layers", "diff_ids": [layer.digest] });
        let config = self.add_blob(OCI_CONFIG, &config);
        let manifest =
            Manifest { schema_version: 2, media_type: Some(OCI_MANIFEST.into()), config, layers: vec![layer] };
        let reference = [("digest", subject.as_str()), ("type", "attestation-manifest")];
        self.add_manifest(json!(manifest), &Labels::new(), Some(platform)).annotations =
            Some(reference.map(|(key, value)| (format!("vnd.docker.reference.{key}"), value.to_owned())).into());
    }
}

impl ImageStore {
    /// Compresses the leased layers of images, each given by its config and its SLSA provenance. Blocks.
    pub fn artifact(&self, images: Vec<(Vec<u8>, Option<Value>)>, options: &ArtifactOptions) -> Result<Artifact> {
        let mut artifact = Artifact::default();
        for (config, provenance) in images {
            let file = parse_config(&config)?;
            let blobs = file.rootfs.diff_ids.iter().map(|id| self.inner.layers.blob(id)).collect::<Result<Vec<_>>>()?;
            let manifest = compose((Digest::of(&config), config.len() as u64), &blobs, options.prefers_docker_types);
            artifact.layers.extend(file.rootfs.diff_ids.iter().cloned().zip(manifest.layers.iter().cloned()));
            let added =
                artifact.add_manifest(json!(manifest), &options.manifest_annotations, Some(Platform::of(&file)));
            if let (Some(predicate), subject) = (provenance, added.digest.clone()) {
                artifact.add_provenance(&subject, &predicate);
            }
            artifact.blobs.push(config);
            artifact.images.push(manifest);
        }
        if artifact.manifests.len() != 1 || !options.index_annotations.is_empty() {
            let manifests: Vec<_> = artifact.manifests.iter().map(|(descriptor, _)| descriptor).collect();
            let media_type =
                if manifests.iter().any(|m| m.media_type == OCI_MANIFEST) { OCI_INDEX } else { DOCKER_LIST };
            let index = json!({ "schemaVersion": 2, "mediaType": media_type, "manifests": manifests });
            artifact.add_manifest(index, &options.index_annotations, None);
        }
        Ok(artifact)
    }

    /// Writes an OCI layout. With one platform it is a `docker save` archive, too. Blocks.
    pub fn write_artifact(&self, artifact: &Artifact, names: &[Reference], output: &mut dyn Write) -> Result<()> {
        let names: BTreeSet<_> = names.iter().map(tag_key).collect();
        let mut archive = Archive::new(output);
        for (id, blob) in &artifact.layers {
            let path = self.inner.layers.blob_path(id);
            archive.append(
                &blob_name(&blob.digest),
                blob.size,
                File::open(&path).map_err(ImageError::io("open", path))?,
            )?;
        }
        for bytes in artifact.blobs.iter().chain(artifact.manifests.iter().map(|(_, bytes)| bytes)) {
            archive.blob(bytes)?;
        }
        let listed = (artifact.images.len() == 1).then(|| Listed::new(&artifact.images[0], &names));
        archive.finish(described(artifact.top(), &names), listed.as_slice())
    }
}
