//! The daemon's part of an upgrade: it receives and checks the new binary, starts the guard process that installs it,
//! and confirms the upgrade after the restart.

use std::path::PathBuf;
use std::time::Duration;

use skep_boxed::boxed;
use skep_os::file::{Durability, text_or_empty};
use tokio::io::{AsyncBufRead, AsyncReadExt, BufWriter};
use tokio::sync::{Mutex, MutexGuard, OnceCell};

use crate::daemon::Daemon;
use crate::error::{Error, Result, cannot};
use crate::files::{self, BUFFER_BYTES, Files, RUNNING};
use crate::package::{Kind, Manager};
use crate::{check, guard};

/// Time limit for a file to arrive. A client that has vanished must not block later upgrades.
const UPLOAD_LIMIT: Duration = Duration::from_mins(30);

/// Facts about the running daemon.
pub struct Setup {
    /// The file that an upgrade replaces.
    pub program: PathBuf,
    pub data_root: PathBuf,
    pub pid_file: PathBuf,
    /// Soft limit of open files with which the daemon was started.
    pub open_files: u64,
}

/// The conditions that a file must meet.
pub struct Offer {
    /// SHA-256 of the file, in hex.
    pub digest: String,
    /// Size limit of the file, and of the program in it.
    pub max_bytes: u64,
    /// State format that the program must read.
    pub state_format: u8,
    /// The key that must have made `signature`.
    pub key: Option<String>,
    pub signature: String,
}

/// A program that has passed the checks.
#[derive(Clone)]
pub struct Staged {
    pub version: String,
    pub digest: String,
    /// The way of installing it, in words.
    pub method: String,
    manager: Option<Manager>,
    daemon: Daemon,
}

pub struct Status {
    /// Digest of the running program.
    pub digest: String,
    pub is_busy: bool,
    /// Empty unless the last installation failed.
    pub failure: String,
    /// The kind of package that seems to have installed the program: `deb`, `rpm`, or none.
    pub package: &'static str,
}

pub struct Installer {
    setup: Setup,
    files: Files,
    running_digest: OnceCell<String>,
    staged: Mutex<Option<Staged>>,
}

impl Installer {
    /// Removes what an earlier daemon has staged and not installed.
    pub fn open(setup: Setup) -> Self {
        // systemd starts the guard in another working directory.
        let folder = setup.data_root.join("upgrade");
        let files = Files { program: setup.program.clone(), folder: std::path::absolute(&folder).unwrap_or(folder) };
        if files.upload().exists() && !files.is_guarded() {
            files.discard_staged();
        }
        Self { setup, files, running_digest: OnceCell::new(), staged: Mutex::default() }
    }

    async fn running_digest(&self) -> Result<&String> {
        self.running_digest.get_or_try_init(|| files::digest(RUNNING.into())).await
    }

    fn turn(&self) -> Result<MutexGuard<'_, Option<Staged>>> {
        self.staged.try_lock().ok().filter(|_| !self.files.is_guarded()).ok_or(Error::Busy)
    }

    #[boxed]
    pub async fn status(&self) -> Result<Status> {
        let digest = self.running_digest().await?.clone();
        // The guard writes its failure before it ends, so the failure is read second.
        let is_busy = self.turn().is_err();
        let package = crate::package::likely_kind(&self.files.program);
        Ok(Status { digest, is_busy, package, failure: text_or_empty(self.files.failure()) })
    }

    /// Receives a file, and checks the program in it by running it. Replaces nothing.
    #[boxed]
    pub async fn stage(&self, file: Box<dyn AsyncBufRead + Send + Unpin>, offer: Offer) -> Result<Staged> {
        let mut staged = self.turn()?;
        *staged = None;
        self.files.discard_staged();
        let checked = async {
            self.receive(file, &offer).await?;
            if let Some(key) = offer.key.clone() {
                let (upload, signature) = (self.files.upload(), offer.signature.clone());
                skep_os::blocking(move || crate::signature::check(&upload, &key, &signature)).await?;
            }
            self.examine(&offer).await
        };
        let checked = checked.await.inspect_err(|_| self.files.discard_staged())?;
        Ok(staged.insert(checked).clone())
    }

    async fn receive(&self, file: Box<dyn AsyncBufRead + Send + Unpin>, offer: &Offer) -> Result<()> {
        let path = self.files.upload();
        let received = async {
            tokio::fs::create_dir_all(&self.files.folder).await?;
            let mut upload = BufWriter::with_capacity(BUFFER_BYTES, tokio::fs::File::create(&path).await?);
            let mut limited = file.take(offer.max_bytes + 1);
            tokio::time::timeout(UPLOAD_LIMIT, tokio::io::copy_buf(&mut limited, &mut upload)).await?
        };
        if received.await.map_err(cannot("receive", &path))? > offer.max_bytes {
            return Err(Error::Unfit(format!("the file exceeds the limit of {} MiB", offer.max_bytes >> 20)));
        }
        match files::digest(path).await? {
            digest if digest == offer.digest => Ok(()),
            digest => Err(Error::Unfit(format!("the file arrived with another SHA-256, {digest}: send it again"))),
        }
    }

    async fn examine(&self, offer: &Offer) -> Result<Staged> {
        let daemon = Daemon::own(&self.setup.pid_file, self.setup.open_files).await?;
        let program = self.files.new_program();
        let kind = Kind::of(&check::head(&self.files.upload()).await?)?;
        kind.unpack(&self.files.upload(), &program, offer.max_bytes).await?;
        let written = program.clone();
        skep_os::blocking(move || files::seal(&written)).await?;
        let build = check::program(&program, offer.state_format).await?;
        let manager = match kind {
            Kind::Package(manager) if manager.owns(&self.files.program).await => Some(manager),
            Kind::Package(_) | Kind::Program | Kind::Tarball => None,
        };
        let method = match manager {
            Some(manager) => format!("install the package with {}", manager.name()),
            None => format!("replace {}", self.files.program.display()),
        };
        let digest = if kind == Kind::Program { offer.digest.clone() } else { files::digest(program).await? };
        Ok(Staged { version: build.version, digest, method, manager, daemon })
    }

    pub fn discard(&self) -> Result<()> {
        let mut staged = self.turn()?;
        *staged = None;
        self.files.discard_staged();
        Ok(())
    }

    /// Begins to install the staged program, which must have this digest. The daemon is restarted soon after.
    #[boxed]
    pub async fn install(&self, digest: String, timeout: Duration) -> Result<()> {
        let mut staged = self.turn()?;
        let Some(Staged { manager, daemon, version, .. }) = staged.take_if(|staged| staged.digest == digest) else {
            return Err(Error::Unfit("this host has no checked program with that digest: send it again".to_owned()));
        };
        tracing::info!(version, digest, "upgrading this host");
        guard::start(&guard::Job { files: self.files.clone(), daemon, manager, digest, timeout }).await
    }

    /// Whether a guard waits for [`Self::confirm`].
    pub fn is_unconfirmed(&self) -> bool {
        self.files.is_guarded()
    }

    /// Reports to the guard that this daemon has come up.
    #[boxed]
    pub async fn confirm(&self) -> Result<()> {
        let digest = self.running_digest().await?;
        let path = self.files.confirmation();
        skep_os::file::write(&path, digest.as_bytes(), Durability::Renamed).map_err(cannot("write", &path))
    }
}
