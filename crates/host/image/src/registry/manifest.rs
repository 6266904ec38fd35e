//! Manifests and indexes of registries and archives: Docker's schema 2 and OCI's, which differ only in their media
//! types.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::compress::Compression;
use crate::id::Digest;
use crate::types::Platform;
use crate::{ImageError, Result};

pub(crate) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub(crate) const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const OCI_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
pub(crate) const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
pub(crate) const DOCKER_LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
const DOCKER_LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";
/// Media types that are requested from a registry.
pub(crate) const ACCEPT: [&str; 4] = [OCI_INDEX, DOCKER_LIST, OCI_MANIFEST, DOCKER_MANIFEST];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    pub(crate) media_type: String,
    pub(crate) size: u64,
    pub(crate) digest: Digest,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) urls: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) annotations: Option<BTreeMap<String, String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) platform: Option<Platform>,
}

impl Descriptor {
    pub(crate) fn new(media_type: &str, digest: Digest, size: u64) -> Self {
        Self { media_type: media_type.to_owned(), size, digest, urls: Vec::new(), annotations: None, platform: None }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    pub(crate) schema_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) media_type: Option<String>,
    pub(crate) config: Descriptor,
    #[serde(default)]
    pub(crate) layers: Vec<Descriptor>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Index {
    pub(crate) schema_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) media_type: Option<String>,
    #[serde(default)]
    pub(crate) manifests: Vec<Descriptor>,
}

/// Content behind a reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Document {
    Manifest(Box<Manifest>),
    Index(Index),
}

impl Document {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase", default)]
        #[derive(Default)]
        struct Shape {
            schema_version: u32,
            media_type: String,
            config: Option<serde::de::IgnoredAny>,
            manifests: Option<serde::de::IgnoredAny>,
        }
        let unreadable =
            |error: serde_json::Error| ImageError::Registry(format!("the manifest cannot be read: {error}"));
        let shape: Shape = serde_json::from_slice(bytes).map_err(unreadable)?;
        if shape.schema_version == 1 {
            let text = "[DEPRECATION NOTICE] Docker Image Format v1 and Docker Image manifest version 2, schema 1 support is \
                        disabled by default and has been removed. Suggest the author of the image to upgrade it to the OCI \
                        Format or Docker Image manifest version 2, schema 2";
            return Err(ImageError::Registry(text.to_owned()));
        }
        match (shape.config.is_some(), shape.manifests.is_some()) {
            // An ambiguous document could be verified as one kind and used as the other (CVE-2021-41190).
            (true, true) => {
                Err(ImageError::Registry("the manifest is ambiguous: it has config and manifests".to_owned()))
            }
            (true, false) => {
                serde_json::from_slice(bytes).map(|manifest| Self::Manifest(Box::new(manifest))).map_err(unreadable)
            }
            (false, true) => serde_json::from_slice(bytes).map(Self::Index).map_err(unreadable),
            (false, false) => {
                Err(ImageError::Registry(format!("unsupported manifest media type {:?}", shape.media_type)))
            }
        }
    }
}

/// Creates a manifest for an image's blobs. Docker's media types need layers that are compressed with gzip.
pub(crate) fn compose(config: (Digest, u64), layers: &[(Compression, Digest, u64)], prefers_docker: bool) -> Manifest {
    let docker = prefers_docker && layers.iter().all(|(compression, ..)| *compression == Compression::Gzip);
    let (manifest_type, config_type) =
        if docker { (DOCKER_MANIFEST, DOCKER_CONFIG) } else { (OCI_MANIFEST, OCI_CONFIG) };
    let layers = layers.iter().map(|(compression, digest, size)| {
        let media_type = if docker { DOCKER_LAYER.to_owned() } else { layer_type(*compression) };
        Descriptor::new(&media_type, digest.clone(), *size)
    });
    Manifest {
        schema_version: 2,
        media_type: Some(manifest_type.to_owned()),
        config: Descriptor::new(config_type, config.0, config.1),
        layers: layers.collect(),
    }
}

pub(crate) fn layer_type(compression: Compression) -> String {
    match compression {
        Compression::None => OCI_LAYER.to_owned(),
        Compression::Gzip => format!("{OCI_LAYER}+gzip"),
        Compression::Zstd => format!("{OCI_LAYER}+zstd"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ambiguous_manifest_is_refused() {
        let error = Document::parse(br#"{"schemaVersion":2,"config":{},"manifests":[]}"#).unwrap_err();
        assert!(error.to_string().contains("ambiguous"));
        assert!(Document::parse(br#"{"schemaVersion":1}"#).unwrap_err().to_string().contains("schema 1"));
        assert!(Document::parse(b"<html>").is_err());
    }
}
