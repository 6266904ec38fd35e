//! Finds the package with which skep is installed on a server. The package comes from a local folder or a URL. If
//! neither is known, the running `skep` binary itself is installed.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use sha2::{Digest, Sha256};
use skep_provision::host::Facts;
use skep_provision::release::{self, Format};

/// The file beside the program in which the install script notes its source.
const NOTE: &str = "skep.downloads";

pub(crate) struct Downloads {
    place: Option<String>,
    fetched: tempfile::TempDir,
}

pub(super) struct Package {
    pub(super) format: Format,
    pub(super) digest: String,
    pub(super) content: Vec<u8>,
}

impl Package {
    fn read(path: &Path) -> anyhow::Result<Self> {
        let content = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Self {
            format: Format::of_name(&path.to_string_lossy()),
            digest: hex::encode(Sha256::digest(&content)),
            content,
        })
    }
}

impl Downloads {
    pub(crate) fn new(given: Option<&str>) -> anyhow::Result<Self> {
        let noted = || {
            Some(std::fs::read_to_string(std::env::current_exe().ok()?.with_file_name(NOTE)).ok()?.trim().to_owned())
        };
        Ok(Self { place: given.map(str::to_owned).or_else(noted), fetched: tempfile::tempdir()? })
    }

    pub(super) fn package_for(&self, host: &Facts) -> anyhow::Result<Package> {
        let Some(place) = &self.place else {
            let own = std::env::current_exe()?;
            let has_daemon = std::process::Command::new(&own).args(["provision", "--help"]).output()?.status.success();
            ensure!(
                has_daemon && host.architecture == std::env::consts::ARCH,
                "it needs a package for {}: name the URL or folder of a release with --downloads",
                host.architecture
            );
            return Package::read(&own);
        };
        if Path::new(place).is_file() {
            return Package::read(place.as_ref());
        }
        Package::read(&self.checked_file(place, host.format, &host.architecture)?)
    }

    /// Returns the file of an upgrade for hosts of this kind, with its signature beside it if the release has one.
    pub(crate) fn upgrade_for(&self, format: Format, architecture: &str) -> anyhow::Result<PathBuf> {
        let place =
            self.place.as_ref().context("this client does not know where it came from: name a release's URL")?;
        let file = self.checked_file(place, format, architecture)?;
        // A swarm that demands the signature says so.
        let _ = self.fetch(place, &format!("{}.minisig", file.file_name().unwrap_or_default().display()));
        Ok(file)
    }

    fn checked_file(&self, place: &str, format: Format, architecture: &str) -> anyhow::Result<PathBuf> {
        let sums = std::fs::read_to_string(self.fetch(place, "SHA256SUMS")?)
            .with_context(|| format!("{place} has no release: cannot read SHA256SUMS"))?;
        let (digest, name) = release::choose(&sums, format, architecture)
            .with_context(|| format!("{place} has no package for {architecture}"))?;
        let file = self.fetch(place, name)?;
        ensure!(Package::read(&file)?.digest == digest, "{name} in {place} is damaged: it does not match SHA256SUMS");
        Ok(file)
    }

    /// Uses curl, which every system has, and which knows the user's proxy.
    fn fetch(&self, place: &str, name: &str) -> anyhow::Result<PathBuf> {
        if !place.contains("://") {
            return Ok(Path::new(place).join(name));
        }
        let (url, file) = (format!("{}/{name}", place.trim_end_matches('/')), self.fetched.path().join(name));
        if !file.exists() {
            let mut curl = std::process::Command::new("curl");
            curl.args(["-fsSL", "--retry", "3", "--max-filesize", "1073741824", "--url", &url, "-o"]).arg(&file);
            let output = curl.output().context("cannot run curl")?;
            ensure!(
                output.status.success(),
                "cannot download {url}: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            );
        }
        Ok(file)
    }
}
