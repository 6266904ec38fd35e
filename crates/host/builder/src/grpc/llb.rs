//! Reads and writes the small part of LLB, BuildKit's format for build graphs, that buildx needs. Such a graph only
//! names one source of files, such as a URL or the result of another build.

use skep_build::source::{Git, Source};
use skep_image::Digest;

use crate::error::{Result, invalid, unsupported};
use crate::job::Snapshot;
use crate::wire::proto::{Definition, Id, Operation, OperationMetadata, SourceOperation};
use crate::wire::{decode, encode};

const BUILT: &str = "skep";

/// Describes a result, so that the client can pass it to the build of another target.
pub(super) fn definition(result: &Snapshot) -> Definition {
    let source = SourceOperation { identifier: format!("{BUILT}://{}", result.image), ..Default::default() };
    let source = encode(&Operation { source: Some(source), ..Default::default() });
    let end = encode(&Operation { inputs: vec![Id { id: Digest::of(&source).to_string() }], source: None });
    let metadata = [&source, &end].map(|operation| (Digest::of(operation).to_string(), OperationMetadata {})).into();
    Definition { operations: vec![source, end], metadata }
}

pub(super) fn source(definition: &Definition) -> Result<Source> {
    let source = match &definition.operations[..] {
        [] => return Ok(Source::Scratch),
        // buildx unpacks a downloaded context in this way, to look for a source policy in it.
        [first, _unpack, _end] => match decode::<Operation>(first.clone())?.source {
            Some(download) if download.identifier.starts_with("http") => {
                return Ok(Source::Archive(download.identifier));
            }
            _ => None,
        },
        [first, _end] => decode::<Operation>(first.clone())?.source,
        _ => None,
    };
    let SourceOperation { identifier, attributes } =
        source.ok_or_else(|| unsupported("building from LLB instead of a Dockerfile"))?;
    let attribute = |name, default: &str| attributes.get(name).map_or(default, String::as_str).to_owned();
    match identifier.split_once("://") {
        Some((BUILT, config)) => Ok(Source::Built(config.to_owned())),
        Some(("git", _)) => {
            let git = Git::at(&identifier).map_err(invalid)?;
            let remote = Git::at(&attribute("git.fullurl", &git.remote)).map_err(invalid)?.remote;
            Ok(Source::Git(Git { remote, keeps_git_dir: attribute("git.keepgitdir", "") == "true", ..git }))
        }
        Some(("http" | "https", _)) => Ok(Source::Download {
            name: attribute("http.filename", "download"),
            checksum: String::new(),
            url: identifier,
        }),
        _ => Err(unsupported(format!("the LLB source {identifier}"))),
    }
}
