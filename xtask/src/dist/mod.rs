//! `cargo xtask dist`: makes the files of a release. The same commit gives the same files, byte for byte.
//!
//! The files to be installed are laid out once, in a directory tree below `usr/`. The tarball, the .deb and the .rpm
//! all contain that tree.

mod notices;
pub(crate) mod program;
mod release;
mod sbom;
mod tree;
mod wrap;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use cargo_metadata::MetadataCommand;

use release::Release;

const TARGETS: [&str; 5] = [
    "x86_64-unknown-linux-gnu",
    "aarch64-unknown-linux-gnu",
    "aarch64-apple-darwin",
    "x86_64-apple-darwin",
    "x86_64-pc-windows-gnu",
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Package this program instead of building the release, and the client skep-remote if it is beside it
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Make the files for these targets [default: this machine's]
    #[arg(long, value_delimiter = ',', value_parser = TARGETS, conflicts_with = "binary")]
    target: Vec<String>,
    /// Make the files for all targets
    #[arg(long, conflicts_with_all = ["binary", "target"])]
    all: bool,
    /// Profile of cargo; `dev` is enough to try a package
    #[arg(long, default_value = "release", conflicts_with = "binary")]
    profile: String,
    /// URL at which the files will be, for the install scripts
    #[arg(long, value_name = "URL", default_value = "")]
    downloads: String,
    /// Directory for the files [default: dist in the target folder]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Formats to make
    #[arg(long, value_enum, value_delimiter = ',', default_value = "tar,deb,rpm")]
    formats: Vec<wrap::Format>,
    /// Sign each file with this secret key of minisign
    #[arg(long, value_name = "KEY")]
    sign: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    for format in &options.formats {
        format.check_tool()?;
    }
    let metadata = MetadataCommand::new().exec().context("cargo metadata")?;
    let root = metadata.workspace_root.as_std_path();
    let mut release = Release::of_head(root, &metadata)?;
    let host = release::host_target()?;
    let targets = match options.target.as_slice() {
        _ if options.all => TARGETS.map(str::to_owned).to_vec(),
        [] => vec![host.clone()],
        named => named.to_vec(),
    };
    let program = |target: &str| match &options.binary {
        Some(file) => file.canonicalize().with_context(|| format!("no program at {}", file.display())),
        None => Ok(program::build_for(&metadata, target, &options.profile)?.join("skep")),
    };
    let out = options.out.clone().unwrap_or_else(|| metadata.target_directory.as_std_path().join("dist"));
    std::fs::create_dir_all(&out).with_context(|| format!("cannot make {}", out.display()))?;
    let out = out.canonicalize()?;

    let work = out.join("work");
    remove(&work)?;
    let bill = sbom::cyclonedx(&metadata, &release, &std::fs::read_to_string(root.join("Cargo.lock"))?)?;
    let notices = notices::text(&metadata, root)?;
    let mut files = Vec::new();
    for target in &targets {
        target.split('-').next().unwrap_or_default().clone_into(&mut release.machine);
        let (binary, work) = (program(target)?, work.join(target));
        if target.contains("linux") {
            check_static(&binary)?;
            let tree = tree::lay_out(&work.join("tree"), root, [&binary, &program(&host)?], &bill, &notices)?;
            for format in &options.formats {
                files.push(format.wrap(&release, root, &tree, &out)?);
            }
        }
        let client = binary.with_file_name(if target.contains("windows") { "skep-remote.exe" } else { "skep-remote" });
        if options.binary.is_none() || client.exists() {
            let tree = tree::of_client(&work.join("client"), root, &client, &notices)?;
            files.push(wrap::client(&release, target, &tree, &out)?);
        }
    }
    for script in ["install.sh", "install.ps1"] {
        let text = std::fs::read_to_string(root.join("packaging").join(script))?;
        std::fs::write(out.join(script), text.replace("@DOWNLOADS@", &options.downloads))?;
        files.push(script.to_owned());
    }
    let name = format!("skep-{}.cdx.json", release.version);
    std::fs::write(out.join(&name), &bill)?;
    files.push(name);
    remove(&work)?;

    files.sort();
    let sums = Command::new("sha256sum").args(&files).current_dir(&out).output().context("sha256sum")?;
    if !sums.status.success() {
        bail!("sha256sum: {}", String::from_utf8_lossy(&sums.stderr));
    }
    std::fs::write(out.join("SHA256SUMS"), &sums.stdout)?;
    if let Some(key) = &options.sign {
        let mut minisign = Command::new("minisign");
        minisign.args(["-S", "-s"]).arg(std::path::absolute(key)?).args(["-m", "SHA256SUMS"]).args(&files);
        anyhow::ensure!(
            minisign.current_dir(&out).status().context("minisign")?.success(),
            "the files were not signed"
        );
    }
    print!("{}", String::from_utf8_lossy(&sums.stdout));
    println!("in {}", out.display());
    Ok(())
}

/// Checks that the binary is static. Containers run this program, too, and do not have its libraries.
fn check_static(binary: &Path) -> anyhow::Result<()> {
    let output = Command::new("readelf").arg("--program-headers").arg(binary).output().context("readelf (binutils)")?;
    if !output.status.success() {
        bail!("{} is no program: {}", binary.display(), String::from_utf8_lossy(&output.stderr).trim());
    }
    if String::from_utf8_lossy(&output.stdout).contains("INTERP") {
        bail!(
            "{} is linked dynamically; a release is static: `cargo build --release` in this repository",
            binary.display()
        );
    }
    Ok(())
}

fn remove(folder: &Path) -> anyhow::Result<()> {
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", folder.display()))
        }
        _ => Ok(()),
    }
}
