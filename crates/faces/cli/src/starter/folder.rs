//! Writes the files of a new project into a folder. It replaces no file, and writes through no symbolic link.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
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
    let ignored = folder.join(".gitignore");
    ensure!(!ignored.is_symlink(), "nothing was written, because {} is a link: name a new folder", ignored.display());
    fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    #[cfg(unix)]
    if private.iter().any(|name| name != ".env") {
        close_to_others(folder)?;
    }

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

/// Gives an empty folder the mode 0700, and fails for a folder in use that other users can enter.
///
/// A mounted file keeps its mode in the container, whose user must read it. So the folder guards the file's secrets.
#[cfg(unix)]
fn close_to_others(folder: &Path) -> anyhow::Result<()> {
    use std::os::unix::fs::PermissionsExt;

    const GROUP_AND_OTHERS: u32 = 0o077;
    let shown = folder.display();
    let unreadable = || format!("cannot read {shown}");
    let is_open = fs::metadata(folder).with_context(unreadable)?.permissions().mode() & GROUP_AND_OTHERS != 0;
    if !is_open {
        return Ok(());
    }
    ensure!(
        fs::read_dir(folder).with_context(unreadable)?.next().is_none(),
        "nothing was written, because other users could read the project's secrets in {shown}: name a new folder, or \
         run `chmod 700 {shown}`"
    );
    fs::set_permissions(folder, fs::Permissions::from_mode(0o700))
        .with_context(|| format!("cannot change the mode of {shown}"))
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
        std::os::unix::fs::symlink("../a", folder.join(".gitignore")).unwrap();
        assert!(write(&folder, &BTreeMap::new(), &[".env".to_owned()]).is_err());
        assert!(!outside.path().join("a").exists());
    }

    #[test]
    fn mounted_secrets_are_only_written_into_a_folder_that_others_cannot_enter() {
        use std::os::unix::fs::PermissionsExt;

        let root = tempfile::tempdir().unwrap();
        let private = ["files/key".to_owned()];
        let files = BTreeMap::from([(private[0].clone(), "honey".to_owned())]);
        let mode = |name: &str| fs::metadata(root.path().join(name)).unwrap().permissions().mode() & 0o777;
        fs::create_dir(root.path().join("usual")).unwrap();
        write(&root.path().join("parent/shop"), &files, &private).unwrap();
        assert_eq!([mode("parent"), mode("parent/shop")], [mode("usual"), 0o700]);

        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
        assert!(write(root.path(), &files, &private).unwrap_err().to_string().contains("chmod 700"));
        assert!(!root.path().join("files").exists());
    }
}
