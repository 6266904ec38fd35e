//! Writes the files of a new project into a folder. It replaces no file, and writes through no symbolic link.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::Write;
use std::path::{Component, Path};

use anyhow::{Context, ensure};
use skep_model::text::plain;

/// The names of a Compose file. `compose.yaml` would win over the others.
const COMPOSE_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
/// Number of files that the summary names.
const MAX_NAMED: usize = 6;

/// Fails if the folder has a project already.
pub(super) fn check_unused(folder: &Path) -> anyhow::Result<()> {
    COMPOSE_FILES.iter().try_for_each(|name| check_new(folder, name))
}

fn check_new(folder: &Path, name: &str) -> anyhow::Result<()> {
    // The names may come from a daemon.
    let is_inside = Path::new(name).components().all(|part| matches!(part, Component::Normal(_)));
    ensure!(is_inside, "nothing was written, because the path {name:?} leads out of the folder");
    let path = folder.join(name);
    let is_linked = path.ancestors().take_while(|above| *above != folder).any(Path::is_symlink);
    ensure!(!path.exists() && !is_linked, "nothing was written, because {} exists: name a new folder", path.display());
    Ok(())
}

/// Writes `files`, and has git ignore those that are `private`.
pub(super) fn write(folder: &Path, files: &BTreeMap<String, String>, private: &[String]) -> anyhow::Result<()> {
    check_unused(folder)?;
    files.keys().try_for_each(|name| check_new(folder, name))?;
    let mut builder = DirBuilder::new();
    // A mounted file keeps its mode in the container, whose user must read it. So the folder guards its secrets.
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, if private.len() > 1 { 0o700 } else { 0o777 });
    builder.recursive(true).create(folder).with_context(|| format!("cannot create {}", folder.display()))?;

    let ignored = folder.join(".gitignore");
    let separator = if ignored.exists() { "\n" } else { "" };
    write_file(
        &ignored,
        &format!("{separator}{}\n", private.join("\n")),
        OpenOptions::new().append(true).create(true),
    )?;
    for (name, text) in files {
        let mut options = OpenOptions::new();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, if name == ".env" { 0o600 } else { 0o666 });
        write_file(&folder.join(name), text, options.write(true).create_new(true))?;
    }
    let named = Vec::from_iter(files.keys().take(MAX_NAMED).map(|name| plain(name))).join(", ");
    let more = if files.len() > MAX_NAMED { format!(" and {} more", files.len() - MAX_NAMED) } else { String::new() };
    println!("Wrote {named}{more} in {}.", folder.display());
    Ok(())
}

fn write_file(path: &Path, text: &str, options: &OpenOptions) -> anyhow::Result<()> {
    let created = path.parent().map_or(Ok(()), fs::create_dir_all);
    created
        .and_then(|()| options.open(path)?.write_all(text.as_bytes()))
        .with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn no_path_and_no_link_leads_out_of_the_folder() {
        let outside = tempfile::tempdir().unwrap();
        let folder = outside.path().join("shop");
        fs::create_dir(&folder).unwrap();
        std::os::unix::fs::symlink("..", folder.join("files")).unwrap();
        for name in ["../a", "files/a", &format!("{}/a", outside.path().display())] {
            assert!(write(&folder, &BTreeMap::from([(name.to_owned(), String::new())]), &[]).is_err(), "{name}");
        }
        assert!(!outside.path().join("a").exists());
    }
}
