//! Rebuilds `docker save` archives from dockerd's overlay2 store.
//!
//! dockerd keeps a layer's files unpacked, and the rest of its tar in `tar-split.json.gz`. Together they give the
//! original bytes, so images keep their ids.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::json;
use skep_image::Digest;

use super::source::{Source, read};

/// A line of `tar-split.json.gz`: bytes of the tar, or a file whose content belongs there.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Piece {
    #[serde(rename = "type")]
    kind: u8,
    name: String,
    /// In base64, for a name that is not UTF-8.
    name_raw: Option<String>,
    size: u64,
    payload: Option<String>,
}

const RAW_BYTES: u8 = 2;
const TAR_SPLIT: &str = "tar-split.json.gz";

/// Returns an image's config, and the chain ids of its layers from the bottom up.
fn config_and_chain(source: &Source, id: &str) -> anyhow::Result<(Vec<u8>, Vec<Digest>)> {
    let config = read(&source.store().join("imagedb/content/sha256").join(id))?;
    let image: skep_image::ImageFile = serde_json::from_slice(&config)?;
    let mut chain: Vec<Digest> = Vec::new();
    for diff_id in image.rootfs.diff_ids {
        chain.push(chain.last().map_or(diff_id.clone(), |below| Digest::of(format!("{below} {diff_id}").as_bytes())));
    }
    Ok((config, chain))
}

fn layer_directory(source: &Source, chain_id: &Digest) -> PathBuf {
    source.store().join("layerdb/sha256").join(chain_id.hex())
}

/// Fails unless the store has the config and all layers of an image.
pub(super) fn require_whole(source: &Source, id: &str) -> anyhow::Result<()> {
    for chain_id in config_and_chain(source, id)?.1 {
        let layer = layer_directory(source, &chain_id);
        source.files(&layer.join("cache-id"))?;
        ensure!(layer.join(TAR_SPLIT).is_file(), "{} lacks {TAR_SPLIT}", layer.display());
    }
    Ok(())
}

/// Writes the archive of one image, and rewinds the file.
pub(super) fn write_archive(source: &Source, id: &str, tags: &[String], file: &mut File) -> anyhow::Result<()> {
    let (config, chain) = config_and_chain(source, id)?;
    let (mut archive, mut layers) = (tar::Builder::new(file), Vec::new());
    for id in chain {
        let layer = layer_directory(source, &id);
        let mut header = tar::Header::new_gnu();
        let mut entry = archive.append_writer(&mut header, id.hex())?;
        write_layer(&layer, &source.files(&layer.join("cache-id"))?, &mut entry)
            .with_context(|| format!("cannot read layer {}", layer.display()))?;
        entry.finish()?;
        layers.push(id.hex().to_owned());
    }
    let manifest = json!([{ "Config": "config.json", "RepoTags": tags, "Layers": layers }]).to_string();
    for (name, bytes) in [("config.json", &config[..]), ("manifest.json", manifest.as_bytes())] {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, name, bytes)?;
    }
    Ok(archive.into_inner()?.rewind()?)
}

/// The daemon checks the result against the layer's digest.
fn write_layer(layer: &Path, files: &Path, out: &mut impl Write) -> anyhow::Result<()> {
    let lines = BufReader::new(flate2::read::GzDecoder::new(File::open(layer.join(TAR_SPLIT))?));
    for piece in serde_json::Deserializer::from_reader(lines).into_iter::<Piece>() {
        let piece = piece?;
        if piece.kind == RAW_BYTES {
            out.write_all(&STANDARD.decode(piece.payload.unwrap_or_default())?)?;
        } else if piece.size > 0 {
            let name = piece.name_raw.map_or(Ok(piece.name.into_bytes()), |raw| STANDARD.decode(raw))?;
            let name = PathBuf::from(OsString::from_vec(name));
            let path = files
                .join(name.strip_prefix("/").unwrap_or(&name))
                .canonicalize()
                .with_context(|| name.display().to_string())?;
            ensure!(path.starts_with(files) && path.is_file(), "{} is no file of the layer", name.display());
            io::copy(&mut File::open(path)?.take(piece.size), out)?;
        }
    }
    Ok(())
}
