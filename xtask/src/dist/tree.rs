//! Lays out the files that a release installs below `usr/`: the program, systemd units, manual pages, shell
//! completions, the licence and the software bill of materials.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};

/// Shell -> path of its completion script, the same on every distribution.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/skep"),
    ("zsh", "usr/share/zsh/site-functions/_skep"),
    ("fish", "usr/share/fish/vendor_completions.d/skep.fish"),
];

/// Makes the tree in `to` and returns its path. `native` is the same program for this machine.
pub(super) fn lay_out(
    to: &Path,
    repository: &Path,
    [binary, native]: [&Path; 2],
    bill: &str,
    notices: &str,
) -> anyhow::Result<PathBuf> {
    let program = to.join("usr/bin/skep");
    put(&program, &fs::read(binary)?, 0o755)?;
    // The given file need not be executable.
    let native = if native == binary { &program } else { native };
    let packaging = repository.join("packaging");
    let units = packaging.join("systemd");
    if units.exists() {
        copy_folder(&units, &to.join("usr/lib/systemd/system"))?;
    }
    let generator = fs::read(packaging.join("docker-names")).context("packaging/docker-names")?;
    put(&to.join("usr/lib/systemd/system-generators/skep-docker-names"), &generator, 0o755)?;
    for (shell, path) in COMPLETIONS {
        put(&to.join(path), &ask(native, &["completion", shell])?, 0o644)?;
    }
    let pages = to.join("usr/share/man/man1");
    ask(native, &["manual", &pages.to_string_lossy()])?;
    for page in fs::read_dir(&pages)? {
        compress(&page?.path())?;
    }
    put(&to.join("usr/share/doc/skep/copyright"), &fs::read(repository.join("LICENSE"))?, 0o644)?;
    put(&to.join("usr/share/doc/skep/THIRD-PARTY-NOTICES"), notices.as_bytes(), 0o644)?;
    put(&to.join("usr/share/doc/skep/sbom.cdx.json"), bill.as_bytes(), 0o644)?;
    Ok(to.to_owned())
}

/// Makes the folder of a client's archive.
pub(super) fn of_client(to: &Path, repository: &Path, client: &Path, notices: &str) -> anyhow::Result<PathBuf> {
    put(&to.join("skep").with_extension(client.extension().unwrap_or_default()), &fs::read(client)?, 0o755)?;
    put(&to.join("LICENSE"), &fs::read(repository.join("LICENSE"))?, 0o644)?;
    put(&to.join("THIRD-PARTY-NOTICES"), notices.as_bytes(), 0o644)?;
    Ok(to.to_owned())
}

fn put(path: &Path, content: &[u8], mode: u32) -> anyhow::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    fs::write(path, content).with_context(|| format!("cannot write {}", path.display()))?;
    fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    Ok(())
}

/// Executable files stay executable. No other mode is kept, because git stores none.
fn copy_folder(from: &Path, to: &Path) -> anyhow::Result<()> {
    for entry in fs::read_dir(from).with_context(|| format!("cannot read {}", from.display()))? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &target)?;
        } else {
            let mode = if entry.metadata()?.permissions().mode() & 0o100 != 0 { 0o755 } else { 0o644 };
            put(&target, &fs::read(entry.path())?, mode)?;
        }
    }
    Ok(())
}

/// Runs the program to get its manual pages and completions.
fn ask(program: &Path, arguments: &[&str]) -> anyhow::Result<Vec<u8>> {
    let output = Command::new(program).args(arguments).output().with_context(|| format!("{}", program.display()))?;
    if !output.status.success() {
        bail!("skep {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(output.stdout)
}

/// Compresses without name and date, which would differ each time.
fn compress(file: &Path) -> anyhow::Result<()> {
    let status = Command::new("gzip").args(["--no-name", "-9"]).arg(file).status().context("gzip")?;
    if !status.success() {
        bail!("gzip {}", file.display());
    }
    Ok(())
}
