//! Packages the files of a release as a tarball, a .deb and an .rpm. The files' names, owners, dates and order are
//! fixed, so that the packages do not depend on the build machine.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, bail};

use super::release::Release;

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(super) enum Format {
    Tar,
    Deb,
    Rpm,
}

/// Functions that the scripts of both packages share.
const SHARED_SCRIPT: &str = "packaging/functions.sh";
const DEBIAN_SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

const UNITS: &str = "/usr/lib/systemd/system";

impl Format {
    /// Checked before the build, which takes minutes.
    pub(super) fn check_tool(self) -> anyhow::Result<()> {
        let (tool, package) = match self {
            Self::Tar => return Ok(()),
            Self::Deb => ("dpkg-deb", "dpkg"),
            Self::Rpm => ("rpmbuild", "rpm (on Fedora rpm-build)"),
        };
        if Command::new(tool).arg("--version").output().is_err() {
            bail!("{tool} is missing: install the package {package}, or choose with --formats");
        }
        Ok(())
    }

    /// Writes the package into `out` and returns its name.
    pub(super) fn wrap(self, release: &Release, repository: &Path, tree: &Path, out: &Path) -> anyhow::Result<String> {
        match self {
            Self::Tar => tarball(release, tree, out),
            Self::Deb => deb(release, repository, tree, out),
            Self::Rpm => rpm(release, repository, tree, out),
        }
    }
}

fn run(command: &mut Command, release: &Release) -> anyhow::Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command
        .env("SOURCE_DATE_EPOCH", release.time.to_string())
        // The output of xz depends on the number of threads.
        .env("DPKG_DEB_THREADS_MAX", "1")
        .env("LC_ALL", "C")
        .output()
        .with_context(|| name.clone())?;
    if !output.status.success() {
        bail!("{name}: {}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

/// Makes a tarball for `/usr/local` or any other folder: `tar -C /usr/local --strip-components 1 -xzf …`.
fn tarball(release: &Release, tree: &Path, out: &Path) -> anyhow::Result<String> {
    let top = format!("skep-{}", release.version);
    let file = format!("{top}-{}-linux.tar.gz", release.machine);
    let folder = tree.with_file_name("tarball");
    fs::create_dir_all(&folder)?;
    let moved = folder.join(&top);
    run(Command::new("cp").arg("-r").arg(tree.join("usr")).arg(&moved), release)?;
    for kind in ["system", "system-generators"] {
        for file in fs::read_dir(moved.join("lib/systemd").join(kind)).into_iter().flatten() {
            let path = file?.path();
            let text = fs::read_to_string(&path)?;
            let text =
                text.replace("/usr/bin/skep", "/usr/local/bin/skep").replace(UNITS, "/usr/local/lib/systemd/system");
            fs::write(&path, text)?;
        }
    }
    pack(release, &folder, &out.join(&file))?;
    Ok(file)
}

/// Packs the entries of a folder as a .tar.gz or a .zip.
fn pack(release: &Release, folder: &Path, archive: &Path) -> anyhow::Result<()> {
    let script = if archive.extension() == Some("zip".as_ref()) {
        r#"rm -f "$0"; touch -d @$SOURCE_DATE_EPOCH *; TZ=UTC zip -qX "$0" *"#
    } else {
        r#"tar --sort=name --format=gnu --mtime=@$SOURCE_DATE_EPOCH --owner=0 --group=0 --numeric-owner \
            --mode=u=rwX,go=rX -c * | gzip --no-name -9 >"$0""#
    };
    run(Command::new("bash").args(["-eo", "pipefail", "-c", script]).arg(archive).current_dir(folder), release)
}

/// Writes a client's archive into `out`, and returns its name.
pub(super) fn client(release: &Release, target: &str, tree: &Path, out: &Path) -> anyhow::Result<String> {
    let ending = match target.split('-').nth(2) {
        Some("windows") => "windows.zip",
        Some("darwin") => "macos.tar.gz",
        _ => "linux.tar.gz",
    };
    let file = format!("skep-client-{}-{}-{ending}", release.version, release.machine);
    pack(release, tree, &out.join(&file)).and(Ok(file))
}

fn deb(release: &Release, repository: &Path, tree: &Path, out: &Path) -> anyhow::Result<String> {
    let package = tree.with_file_name("deb");
    fs::create_dir_all(&package)?;
    run(Command::new("cp").arg("-r").arg(tree.join("usr")).arg(&package), release)?;
    // Debian's zsh looks in another folder.
    let zsh = package.join("usr/share/zsh");
    fs::rename(zsh.join("site-functions"), zsh.join("vendor-completions"))?;

    let control = package.join("DEBIAN");
    fs::create_dir_all(&control)?;
    let sources = repository.join("packaging/debian");
    let text = fs::read_to_string(sources.join("control")).context("packaging/debian/control")?;
    let text = text
        .replace("@VERSION@", &release.version)
        .replace("@ARCHITECTURE@", release.debian_architecture())
        .replace("@SIZE@", &(size(&package)? / 1024).to_string());
    fs::write(control.join("control"), text)?;
    let shared = fs::read_to_string(repository.join(SHARED_SCRIPT)).context(SHARED_SCRIPT)?;
    for name in DEBIAN_SCRIPTS {
        let own = fs::read_to_string(sources.join(name)).with_context(|| format!("packaging/debian/{name}"))?;
        let path = control.join(name);
        fs::write(&path, script(&shared, &own))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    }
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(&package), release)?;
    let file = format!("skep_{}_{}.deb", release.version, release.debian_architecture());
    let arguments = ["--root-owner-group", "-Zxz", "--build"];
    run(Command::new("dpkg-deb").args(arguments).arg(&package).arg(out.join(&file)), release)?;
    Ok(file)
}

/// Inserts the shared functions after the first line, which names the shell.
fn script(shared: &str, own: &str) -> String {
    let (shell, own) = own.split_once('\n').unwrap_or((own, ""));
    format!("{shell}\n{shared}\n{own}")
}

fn rpm(release: &Release, repository: &Path, tree: &Path, out: &Path) -> anyhow::Result<String> {
    let top = tree.with_file_name("rpm");
    fs::create_dir_all(&top)?;
    let shared = fs::read_to_string(repository.join(SHARED_SCRIPT)).context(SHARED_SCRIPT)?;
    let spec = fs::read_to_string(repository.join("packaging/rpm/skep.spec")).context("packaging/rpm/skep.spec")?;
    let path = top.join("skep.spec");
    fs::write(&path, spec.replace("@FUNCTIONS@", &shared))?;
    let defines = [
        format!("_topdir {}", top.display()),
        format!("tree {}", tree.display()),
        format!("release_version {}", release.version),
        "_buildhost localhost".to_owned(),
        "use_source_date_epoch_as_buildtime 1".to_owned(),
        "clamp_mtime_to_source_date_epoch 1".to_owned(),
        "_binary_payload w19.zstdio".to_owned(),
        "_build_id_links none".to_owned(),
    ];
    let mut command = Command::new("rpmbuild");
    command.args(["-bb", "--target", &release.machine]);
    for define in &defines {
        command.args(["--define", define]);
    }
    run(command.arg(&path), release)?;
    let file = format!("skep-{}-1.{}.rpm", release.version, release.machine);
    fs::copy(top.join("RPMS").join(&release.machine).join(&file), out.join(&file))?;
    Ok(file)
}

fn size(folder: &Path) -> anyhow::Result<u64> {
    let mut total = 0;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        total += if entry.file_type()?.is_dir() { size(&entry.path())? } else { entry.metadata()?.len() };
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_functions_follow_the_line_that_names_the_shell() {
        assert_eq!(script("f() { :; }", "#!/bin/sh\nf\n"), "#!/bin/sh\nf() { :; }\nf\n");
    }

    /// Answers like skep when it is asked for manual pages and completions.
    const PROGRAM: &str = "#!/bin/sh\ncase $1 in manual) mkdir -p $2; echo page > $2/skep.1 ;; *) echo words ;; esac\n";

    #[test]
    fn releases_are_reproducible() {
        let repository = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let release = Release {
            version: "0.1.0".to_owned(),
            commit: "c".to_owned(),
            time: 1_700_000_000,
            machine: "x86_64".to_owned(),
        };
        let made = |name: &str, mode: u32| {
            let folder = std::env::temp_dir().join(format!("skep-dist-{}-{name}", std::process::id()));
            fs::create_dir_all(&folder).unwrap();
            let program = folder.join("program");
            fs::write(&program, PROGRAM).unwrap();
            let tree =
                super::super::tree::lay_out(&folder.join("tree"), repository, [&program, &program], "{}", "notices")
                    .unwrap();
            // Another umask would have given this mode.
            fs::set_permissions(tree.join("usr/share/doc"), fs::Permissions::from_mode(mode)).unwrap();
            let files = [Format::Tar, Format::Deb].map(|format| {
                let file = format.wrap(&release, repository, &tree, &folder).unwrap();
                fs::read(folder.join(file)).unwrap()
            });
            fs::remove_dir_all(&folder).unwrap();
            files
        };
        assert!(made("one", 0o755) == made("two", 0o700), "they differ");
    }
}
