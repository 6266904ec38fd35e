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

/// Returns this host's platform, with Go's names.
pub(crate) fn host_platform() -> Platform {
    let (architecture, variant) = match std::env::consts::ARCH {
        "x86_64" => ("amd64", ""),
        "aarch64" => ("arm64", "v8"),
        "arm" => ("arm", "v7"),
        "x86" => ("386", ""),
        "powerpc64" => ("ppc64le", ""),
        other => (other, ""),
    };
    Platform { architecture: architecture.into(), os: "linux".into(), variant: variant.into(), ..Platform::default() }
}

/// Parses `os[/arch[/variant]]`, or only an architecture.
pub(crate) fn parse_platform(text: Option<&str>) -> Result<Platform> {
    let host = host_platform();
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(host) };
    let architecture = |name: &str| match name {
        "x86_64" | "x86-64" => "amd64".to_owned(),
        "aarch64" => "arm64".to_owned(),
        "armhf" => "arm".to_owned(),
        "i386" => "386".to_owned(),
        name => name.to_owned(),
    };
    let parts: Vec<&str> = text.split('/').collect();
    if parts.len() > 3
        || parts.iter().any(|p| p.is_empty() || !p.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b)))
    {
        return Err(ImageError::Invalid(format!(
            "{text:?}: platform specifier component must match \"^[A-Za-z0-9_.-]+$\": invalid argument"
        )));
    }
    let part = |at: usize| parts.get(at).map(|p| p.to_ascii_lowercase());
    Ok(match parts.len() {
        1 if matches!(parts[0], "linux" | "windows" | "darwin" | "freebsd") => {
            Platform { os: part(0).unwrap_or_default(), ..host }
        }
        1 => Platform { architecture: architecture(parts[0]), os: host.os, ..Platform::default() },
        _ => Platform {
            os: part(0).unwrap_or_default(),
            architecture: architecture(&part(1).unwrap_or_default()),
            variant: part(2).unwrap_or_default(),
            ..Platform::default()
        },
    })
}

/// Rates how well an image for `actual` runs on `wanted`, from 0 (not at all) to 3 (exact match). An image without a
/// variant and one for an older ARM are accepted.
pub(crate) fn fit(wanted: &Platform, actual: &Platform) -> u8 {
    if actual.os != wanted.os || actual.architecture != wanted.architecture {
        return 0;
    }
    match (actual.variant.as_str(), wanted.variant.as_str()) {
        (same, variant) if same == variant => 3,
        ("", _) | ("v8", "") => 2,
        (older, newer) if !newer.is_empty() && older < newer => 1,
        _ => 0,
    }
}

impl Index {
    /// Returns the manifest that fits a platform best.
    pub(crate) fn choose(&self, wanted: &Platform) -> Option<&Descriptor> {
        let rank = |descriptor: &&Descriptor| descriptor.platform.as_ref().map_or(0, |actual| fit(wanted, actual));
        let mut candidates: Vec<&Descriptor> = self.manifests.iter().filter(|d| rank(d) > 0).collect();
        // The sort is stable, so the first of several equal ones wins, as in containerd.
        candidates.sort_by_key(|descriptor| std::cmp::Reverse(rank(descriptor)));
        candidates.first().copied().or_else(|| match self.manifests.as_slice() {
            [only] if only.platform.is_none() => Some(only),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(os: &str, architecture: &str, variant: &str, n: u8) -> Descriptor {
        let platform = Platform {
            os: os.into(),
            architecture: architecture.into(),
            variant: variant.into(),
            ..Platform::default()
        };
        Descriptor { platform: Some(platform), ..Descriptor::new(OCI_MANIFEST, Digest::of(&[n]), 1) }
    }

    #[test]
    fn the_best_matching_platform_is_chosen() {
        let manifests = vec![
            entry("unknown", "unknown", "", 0),
            entry("linux", "arm", "v6", 1),
            entry("linux", "arm", "v7", 2),
            entry("linux", "amd64", "", 3),
            entry("linux", "arm64", "v8", 4),
        ];
        let index = Index { schema_version: 2, media_type: None, manifests };
        let chosen = |text: &str| {
            let wanted = parse_platform(Some(text)).unwrap();
            index.choose(&wanted).map(|d| index.manifests.iter().position(|m| m == d).unwrap())
        };
        assert_eq!(chosen("linux/amd64"), Some(3));
        assert_eq!(chosen("linux/arm/v7"), Some(2));
        assert_eq!(chosen("linux/arm64"), Some(4));
        assert_eq!(chosen("arm64"), Some(4));
        assert_eq!(chosen("linux/arm/v6"), Some(1));
        assert_eq!(chosen("linux/s390x"), None);
        assert!(parse_platform(Some("linux//x")).is_err());
    }

    #[test]
    fn an_ambiguous_manifest_is_refused() {
        let error = Document::parse(br#"{"schemaVersion":2,"config":{},"manifests":[]}"#).unwrap_err();
        assert!(error.to_string().contains("ambiguous"));
        assert!(Document::parse(br#"{"schemaVersion":1}"#).unwrap_err().to_string().contains("schema 1"));
        assert!(Document::parse(b"<html>").is_err());
    }
}
