//! Finds the file that installs skep on a host: in a folder, at a URL, or in this program itself.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use sha2::{Digest, Sha256};
use skep_provision::host::Facts;
use skep_provision::release::{self, Format};

/// The file beside the program in which the install script notes its source.
const NOTE: &str = "skep.downloads";

pub(super) struct Downloads {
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
    pub(super) fn new(given: Option<&str>) -> anyhow::Result<Self> {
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
        let sums = std::fs::read_to_string(self.fetch(place, "SHA256SUMS")?)
            .with_context(|| format!("{place} has no release: cannot read SHA256SUMS"))?;
        let (digest, name) = release::choose(&sums, host.format, &host.architecture)
            .with_context(|| format!("{place} has no package for {}", host.architecture))?;
        let package = Package::read(&self.fetch(place, name)?)?;
        ensure!(package.digest == digest, "{name} in {place} is damaged: it does not match SHA256SUMS");
        Ok(package)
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
