//! `skep cp`: copies files between this machine and a service's containers.
//!
//! As with `docker cp`, the copy goes into the destination if the destination is an existing folder. Otherwise the
//! destination is the name of the copy.

use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::{Args, ValueHint};
use futures_util::TryStreamExt;
use http_body_util::{BodyExt, StreamBody};
use hyper::StatusCode;
use hyper::body::Frame;
use serde_json::Value;
use skep_compose::path::{file_name, join, parent};
use skep_model::monitoring::overview::VolumeRow;
use skep_model::services::storage::is_within;
use tokio_util::io::ReaderStream;

use crate::api::{Api, decode, query};
use crate::stack::members;

/// The bit of a folder in Go's file modes.
const GO_FOLDER: u64 = 1 << 31;

#[derive(Args)]
pub struct CopyFlags {
    /// SERVICE:PATH, a local path, or - for a tar on standard input; FOLDER/. is the folder's content
    #[arg(value_hint = ValueHint::AnyPath)]
    source: String,
    /// SERVICE:PATH, a local path, or - for a tar on standard output
    #[arg(value_hint = ValueHint::AnyPath)]
    destination: String,
    /// Number of the replica [default: from the first, and to all]
    #[arg(long)]
    index: Option<u64>,
    /// Give the files to the container's user, when they are copied into it
    #[arg(short, long)]
    archive: bool,
    /// Copy the target, if the source is a symbolic link
    #[arg(short = 'L', long)]
    follow_link: bool,
}

/// Splits `SERVICE:PATH`. A local path with a colon begins with `.`, `/` or a drive.
fn in_service(text: &str) -> Option<(&str, &str)> {
    text.split_once(':').filter(|(service, _)| !Path::new(text).is_absolute() && !service.contains(['/', '\\']))
}

fn means_content(path: &str) -> bool {
    matches!(path.trim_end_matches('/').rsplit(['/', '\\']).next(), Some("" | "." | ".."))
}

pub(super) async fn run(api: &Api, stack: &str, flags: CopyFlags) -> anyhow::Result<()> {
    let failed = || format!("cannot copy {} to {}", flags.source, flags.destination);
    match (in_service(&flags.source), in_service(&flags.destination)) {
        (Some((service, path)), None) => {
            let containers = containers_with(api, stack, service, path, flags.index).await?;
            download(api, &containers[0], path, &flags).await.with_context(failed)
        }
        (None, Some((service, path))) => {
            let containers = containers_with(api, stack, service, path, flags.index).await?;
            let mut tar = tempfile::tempfile()?;
            let folder = pack(api, &containers[0], path, &flags, &mut tar).await.with_context(failed)?;
            for container in &containers {
                tar.rewind()?;
                upload(api, container, &folder, flags.archive, tar.try_clone()?).await.with_context(failed)?;
            }
            Ok(())
        }
        (None, None) | (Some(_), Some(_)) => bail!("write one of the two paths as SERVICE:PATH"),
    }
}

/// Returns the paths of the running containers. A stopped service is reached through its last ones, and only in its
/// volumes: their other files are not those of its next tasks.
async fn containers_with(
    api: &Api,
    stack: &str,
    service: &str,
    path: &str,
    index: Option<u64>,
) -> anyhow::Result<Vec<String>> {
    let not_running = match members::containers(api, stack, service, index).await {
        Ok(running) => return Ok(running),
        Err(error) => error,
    };
    let last = members::last_tasks(api, stack, service, index).await?;
    let containers =
        Vec::from_iter(last.iter().filter_map(|task| Some((members::container_path(task)?, &task.node_id))));
    let homes: Vec<VolumeRow> = api.get("/skep/volumes").await?;
    let path = join("/", path);
    let mut reachable = Vec::new();
    for (container, node) in containers {
        let Ok(found) = api.get::<Value>(&format!("{container}/json")).await else { continue };
        let mounts = found["Mounts"].as_array().into_iter().flatten();
        let around = mounts.filter(|mount| is_within(&path, mount["Destination"].as_str().unwrap_or("\0")));
        let innermost = around.max_by_key(|mount| mount["Destination"].as_str().map(str::len));
        // The volume may have moved since.
        let has_data = |mount: &Value| {
            mount["Type"] == "bind"
                || homes.iter().any(|volume| mount["Name"] == volume.name && volume.home_id == *node)
        };
        reachable.extend(innermost.is_some_and(has_data).then_some(container));
    }
    if reachable.is_empty() { Err(not_running) } else { Ok(reachable) }
}

fn archive_path(container: &str, path: &str) -> String {
    format!("{container}/archive{}", query(&[("path", path)]))
}

/// Returns null if the path does not exist.
async fn stat(api: &Api, container: &str, path: &str) -> anyhow::Result<Value> {
    match api.client.send(api.head("HEAD", &archive_path(container, path)).body(skep_client::empty())?).await {
        Err(
            skep_client::Error::Refused { status: StatusCode::NOT_FOUND, .. } | skep_client::Error::UnknownRequest(_),
        ) => Ok(Value::Null),
        // The answer to HEAD has no text.
        Err(skep_client::Error::Refused { status, .. }) => bail!("the daemon answers {status}"),
        response => {
            let header = response?.headers_mut().remove("x-docker-container-path-stat");
            decode(&BASE64_STANDARD.decode(header.context("the daemon does not describe the path")?)?)
        }
    }
}

async fn without_link(api: &Api, container: &str, path: &str) -> anyhow::Result<String> {
    let found = stat(api, container, path).await?;
    let target = found["linkTarget"].as_str().filter(|target| !target.is_empty());
    Ok(target.map_or_else(|| path.to_owned(), |target| join(parent(path), target)))
}

/// Writes the source as a tar, and returns the container's folder in which it is to be unpacked.
async fn pack(api: &Api, container: &str, path: &str, flags: &CopyFlags, tar: &mut File) -> anyhow::Result<String> {
    let target = without_link(api, container, &join("/", path)).await?;
    if flags.source == "-" {
        return Ok(io::copy(&mut io::stdin(), tar).and(Ok(target))?);
    }
    let given = Path::new(&flags.source);
    let source = if flags.follow_link { given.canonicalize()? } else { given.to_owned() };
    let is_folder = source.symlink_metadata()?.is_dir();
    let goes_inside = stat(api, container, &target).await?["mode"].as_u64().is_some_and(|mode| mode & GO_FOLDER != 0);
    ensure!(goes_inside || is_folder || !path.ends_with('/'), "the folder {path} does not exist");
    // The folder that gets a folder's content keeps its own mode and owner.
    let own_name = given.file_name().filter(|_| !means_content(&flags.source)).unwrap_or_default();
    let (folder, name) =
        if goes_inside { (&*target, own_name) } else { (parent(&target), file_name(&target).as_ref()) };
    let mut builder = tar::Builder::new(tar);
    builder.follow_symlinks(false);
    builder.sparse(false);
    if is_folder { builder.append_dir_all(name, &source) } else { builder.append_path_with_name(&source, name) }?;
    builder.finish()?;
    Ok(folder.to_owned())
}

async fn upload(api: &Api, container: &str, folder: &str, is_for_user: bool, tar: File) -> anyhow::Result<()> {
    let path = format!("{}&noOverwriteDirNonDir=1&copyUIDGID={is_for_user}", archive_path(container, folder));
    let frames = ReaderStream::with_capacity(tokio::fs::File::from_std(tar), 64 << 10).map_ok(Frame::data);
    api.send(api.head("PUT", &path).body(StreamBody::new(frames).boxed_unsync())?).await?;
    Ok(())
}

async fn receive(api: &Api, path: &str, mut to: impl Write) -> anyhow::Result<()> {
    let mut chunks = api.send(api.head("GET", path).body(skep_client::empty())?).await?.into_data_stream();
    while let Some(chunk) = chunks.try_next().await? {
        to.write_all(&chunk)?;
    }
    Ok(to.flush()?)
}

/// The files are unpacked in a new folder first. So a broken transfer replaces nothing, and no name or link in the
/// archive reaches another file.
async fn download(api: &Api, container: &str, path: &str, flags: &CopyFlags) -> anyhow::Result<()> {
    let named = join("/", path);
    let follows = flags.follow_link || means_content(path) || path.ends_with('/');
    let source = if follows { without_link(api, container, &named).await? } else { named.clone() };
    if flags.destination == "-" {
        return receive(api, &archive_path(container, &source), io::stdout()).await;
    }
    let given = Path::new(&flags.destination);
    let given = given.canonicalize().or_else(|_| std::path::absolute(given))?;
    ensure!(
        !given.exists() || given.is_dir() || given.is_file(),
        "the destination is no file or folder: use `skep exec SERVICE cat PATH`"
    );
    let folder = if given.is_dir() { &given } else { given.parent().unwrap_or(&given) };
    let draft = tempfile::Builder::new().prefix(".skep-cp").tempdir_in(folder)?;
    let mut tar = tempfile::tempfile_in(folder)?;
    receive(api, &archive_path(container, &source), &tar).await?;
    tar.rewind()?;
    unpack(io::BufReader::new(tar), draft.path())?;

    let unpacked = draft.path().join(file_name(&source));
    ensure!(given.is_dir() || unpacked.is_dir() || !flags.destination.ends_with('/'), "that folder does not exist");
    let goes_inside = given.is_dir() && !means_content(path);
    merge(&unpacked, &if goes_inside { given.join(file_name(&named)) } else { given })
}

/// Fails for two names that this disk takes for one, as most Macs do with `A.jpg` and `a.jpg`.
fn unpack(tar: impl io::Read, folder: &Path) -> anyhow::Result<()> {
    let mut archive = tar::Archive::new(tar);
    archive.set_overwrite(false);
    archive.unpack(folder).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => anyhow::Error::from(error)
            .context("two files have names that this disk takes for one. Copy to `-`, which writes a tar"),
        _ => error.into(),
    })
}

/// Moves a file or folder, and keeps the other entries of folders that exist. It follows no link.
fn merge(from: &Path, to: &Path) -> anyhow::Result<()> {
    if [from, to].iter().all(|path| path.symlink_metadata().is_ok_and(|found| found.is_dir())) {
        return fs::read_dir(from)?.try_for_each(|entry| {
            let name = entry?.file_name();
            merge(&from.join(&name), &to.join(&name))
        });
    }
    fs::rename(from, to).with_context(|| format!("cannot replace {}", to.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_file_replaces_another_of_the_same_copy() {
        let mut tar = tar::Builder::new(Vec::new());
        for _ in 0..2 {
            let mut header = tar::Header::new_gnu();
            header.set_size(1);
            tar.append_data(&mut header, "a.jpg", &b"x"[..]).unwrap();
        }
        let error = unpack(&tar.into_inner().unwrap()[..], tempfile::tempdir().unwrap().path()).unwrap_err();
        assert!(error.to_string().starts_with("two files have names"), "{error:#}");
    }
}
