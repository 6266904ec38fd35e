//! Stores backups on an SFTP server.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use russh_sftp::client::RawSftpSession;
use russh_sftp::client::error::Error as SftpError;
use russh_sftp::extensions::FSYNC;
use russh_sftp::protocol::{File, FileAttributes, OpenFlags, StatusCode};
use skep_model::data::backup::SftpTarget;
use tokio::runtime::Runtime;

use super::ssh::Ssh;
use super::{Entry, Store, ancestors, draft_of};
use crate::error::{Error, ErrorKind, Result};
use skep_os::locked;

/// Size of a read or write that every server must accept.
const BLOCK_BYTES: usize = 32 << 10;
/// Requests in flight for one file. Together they fill ssh's window of 2 MiB.
const WINDOW: usize = 64;
const REQUEST_TIMEOUT_SECONDS: u64 = 300;
/// A server with less free space counts as full when a write fails: SFTP has no error code for it.
const FULL_BELOW_BYTES: u64 = 1 << 20;

type Answer<T> = std::result::Result<T, SftpError>;

pub(super) struct Sftp {
    session: Arc<RawSftpSession>,
    /// Folders that are known to exist.
    folders: Mutex<HashSet<String>>,
    root: String,
    can_sync: bool,
    ssh: Ssh,
    runtime: Runtime,
}

impl Sftp {
    pub(super) fn connect(target: &SftpTarget) -> Result<Self> {
        let runtime = super::runtime()?;
        let (ssh, session, can_sync) = runtime.block_on(async {
            let (ssh, streams) = Ssh::start(target)?;
            let session = RawSftpSession::new(streams);
            session.set_timeout(REQUEST_TIMEOUT_SECONDS);
            let version = match while_connected(&ssh, session.init()).await {
                Ok(version) => version,
                Err(error) => return Err(ssh.failure(format!("starting SFTP: {error}")).await),
            };
            let visit = async { session.close(session.opendir(&target.path).await?.handle).await };
            while_connected(&ssh, visit).await.map_err(|error| explain("opening the folder", &error))?;
            Ok((ssh, session, version.extensions.contains_key(FSYNC)))
        })?;
        Ok(Self {
            session: Arc::new(session),
            folders: Mutex::default(),
            root: target.path.clone(),
            can_sync,
            ssh,
            runtime,
        })
    }

    fn run<T>(&self, requests: impl Future<Output = Answer<T>>) -> Answer<T> {
        self.runtime.block_on(while_connected(&self.ssh, requests))
    }

    fn path(&self, path: &str) -> String {
        format!("{}/{path}", self.root)
    }

    /// Closes a handle through which nothing was written, without waiting a round trip for the answer.
    fn release(&self, handle: String) {
        let session = self.session.clone();
        self.runtime.spawn(async move { session.close(handle).await });
    }

    fn note_folders_of(&self, path: &str) {
        locked(&self.folders).extend(ancestors(path).map(str::to_owned));
    }

    async fn list(&self, folder: &str) -> Answer<Vec<File>> {
        let handle = self.session.opendir(self.path(folder)).await?.handle;
        let mut entries = Vec::new();
        while let Some(names) = unless(StatusCode::Eof, self.session.readdir(&handle).await)? {
            entries.extend(names.files.into_iter().filter(|entry| !matches!(entry.filename.as_str(), "." | "..")));
        }
        self.release(handle);
        self.note_folders_of(&format!("{folder}/"));
        Ok(entries)
    }

    async fn list_deep(&self, folder: &str) -> Answer<Vec<Entry>> {
        let mut files = Vec::new();
        let mut open = vec![folder.to_owned()];
        while let Some(folder) = open.pop() {
            for entry in unless(StatusCode::NoSuchFile, self.list(&folder).await)?.into_iter().flatten() {
                match entry.attrs.file_type().is_dir() {
                    true => open.push(format!("{folder}/{}", entry.filename)),
                    false => files.push(Entry {
                        size: entry.attrs.len(),
                        written: entry.attrs.mtime.map(i64::from),
                        name: entry.filename,
                    }),
                }
            }
        }
        Ok(files)
    }

    async fn download(&self, path: &str, range: Option<Range<u64>>) -> Answer<Bytes> {
        let handle = self.session.open(self.path(path), OpenFlags::READ, FileAttributes::empty()).await?.handle;
        let range = match range {
            Some(range) => range,
            None => 0..self.session.fstat(&handle).await?.attrs.len(),
        };
        let starts = stream::iter(range.clone().step_by(BLOCK_BYTES));
        let blocks = starts.map(|start| self.read_block(&handle, start..range.end.min(start + BLOCK_BYTES as u64)));
        let data: Answer<Vec<u8>> = blocks.buffered(WINDOW).try_concat().await;
        self.release(handle);
        self.note_folders_of(path);
        Ok(data?.into())
    }

    /// Reads until the range or the file ends: a server may answer with less than was asked.
    async fn read_block(&self, handle: &str, mut range: Range<u64>) -> Answer<Vec<u8>> {
        let mut block = Vec::new();
        while !range.is_empty() {
            let answer = self.session.read(handle, range.start, (range.end - range.start) as u32).await;
            let Some(part) = unless(StatusCode::Eof, answer)?.filter(|part| !part.data.is_empty()) else { break };
            range.start += part.data.len() as u64;
            block.extend(part.data);
        }
        Ok(block)
    }

    async fn upload(&self, path: &str, draft: &str, parts: &[Bytes]) -> Answer<()> {
        let write = async {
            let flags = OpenFlags::WRITE | OpenFlags::CREATE | OpenFlags::EXCLUDE;
            let create = || self.session.open(self.path(draft), flags, with_mode(0o600));
            let handle = match unless(StatusCode::NoSuchFile, create().await)? {
                Some(file) => file.handle,
                None => {
                    self.create_folders(draft).await?;
                    create().await?.handle
                }
            };
            let written = self.write_blocks(&handle, parts).await;
            written.and(self.session.close(&handle).await)
        };
        let (folder, written) = tokio::join!(self.create_folders(path), write);
        let folder = written.and(folder)?;
        if let Err(error) = self.session.rename(self.path(draft), self.path(path)).await {
            // An earlier try may have lost only its answer, and SFTP renames onto no existing file.
            let present = unless(StatusCode::NoSuchFile, self.download(path, None).await)?;
            if present.is_none_or(|data| data != parts.concat()) {
                return Err(error);
            }
            self.session.remove(self.path(draft)).await?;
        }
        self.sync_folder(folder).await
    }

    async fn write_blocks(&self, handle: &str, parts: &[Bytes]) -> Answer<()> {
        let blocks = stream::iter((0..).step_by(BLOCK_BYTES).zip(blocks_of(parts)));
        let writes = blocks.map(|(offset, block)| self.session.write(handle, offset, block));
        writes.buffered(WINDOW).map_ok(drop).try_collect::<()>().await?;
        if self.can_sync {
            self.session.fsync(handle).await?;
        }
        Ok(())
    }

    /// Creates the folders of a file, and returns the innermost.
    async fn create_folders<'a>(&self, path: &'a str) -> Answer<&'a str> {
        let innermost = ancestors(path).last().unwrap_or_default();
        let is_known = |folder: &str| locked(&self.folders).contains(folder);

        for folder in ancestors(path).filter(|folder| !is_known(folder)) {
            match self.session.mkdir(self.path(folder), with_mode(0o700)).await {
                Ok(_) => self.sync_folder(ancestors(folder).last().unwrap_or_default()).await?,
                Err(error) => match self.session.stat(self.path(folder)).await {
                    Ok(_) => {}
                    Err(SftpError::Status(_)) => return Err(error),
                    Err(broken) => return Err(broken),
                },
            }
        }
        self.note_folders_of(path);
        Ok(innermost)
    }

    /// Syncs a folder if the server opens it as a file, as OpenSSH does. SFTP has no request for it.
    async fn sync_folder(&self, folder: &str) -> Answer<()> {
        // A job confirms its lock before it relies on it, so that need not outlast a crash of the server.
        if !self.can_sync || folder.ends_with("/locks") {
            return Ok(());
        }
        let sync = async {
            let handle = self.session.open(self.path(folder), OpenFlags::READ, FileAttributes::empty()).await?.handle;
            let synced = self.session.fsync(&handle).await;
            self.release(handle);
            synced
        };
        match sync.await {
            Ok(_) | Err(SftpError::Status(_)) => Ok(()),
            Err(broken) => Err(broken),
        }
    }

    fn is_full(&self) -> bool {
        let space = self.run(self.session.statvfs(&self.root));
        space.is_ok_and(|space| space.blocks_avail.saturating_mul(space.fragment_size) < FULL_BELOW_BYTES)
    }
}

impl Store for Sftp {
    fn is_one_connection(&self) -> bool {
        true
    }

    fn folders(&self, parent: &str) -> Result<Vec<String>> {
        let entries = unless(StatusCode::NoSuchFile, self.run(self.list(parent)));
        let entries = entries.map_err(|error| explain("listing the folder", &error))?.into_iter().flatten();
        Ok(entries.filter(|entry| entry.attrs.file_type().is_dir()).map(|entry| entry.filename).collect())
    }

    fn files(&self, folder: &str) -> Result<Vec<Entry>> {
        self.run(self.list_deep(folder)).map_err(|error| explain(&format!("listing {folder}"), &error))
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let data = unless(StatusCode::NoSuchFile, self.run(self.download(path, range)));
        data.map_err(|error| explain(&format!("reading {path}"), &error))
    }

    fn write(&self, path: &str, parts: &[Bytes]) -> Result<()> {
        let draft = draft_of(path);
        let Err(error) = self.run(self.upload(path, &draft, parts)) else { return Ok(()) };
        if matches!(error, SftpError::Status(_)) {
            let is_full = self.is_full();
            // The next prune removes a draft that stays.
            let _ = self.run(self.session.remove(self.path(&draft)));
            if is_full {
                return Err(Error::new(ErrorKind::Full, format!("writing {path}: the server's disk is full")));
            }
        }
        Err(explain(&format!("writing {path}"), &error))
    }

    fn remove(&self, path: &str) -> Result<()> {
        let removal = async {
            unless(StatusCode::NoSuchFile, self.session.remove(self.path(path)).await)?;
            self.sync_folder(ancestors(path).last().unwrap_or_default()).await
        };
        self.run(removal).map_err(|error| explain(&format!("removing {path}"), &error))
    }

    fn remove_if_empty(&self, folder: &str) {
        locked(&self.folders).remove(folder);
        let _ = self.run(self.session.rmdir(self.path(folder)));
    }
}

/// russh-sftp leaves a request unanswered until its time-out, if it is sent just when the connection ends.
async fn while_connected<T>(ssh: &Ssh, requests: impl Future<Output = Answer<T>>) -> Answer<T> {
    tokio::select! {
        biased;
        answer = requests => answer,
        () = ssh.ended() => Err(SftpError::UnexpectedBehavior("ssh has ended".to_owned())),
    }
}

/// Cuts the parts into blocks, without a second copy of the whole.
fn blocks_of(parts: &[Bytes]) -> impl Iterator<Item = Vec<u8>> {
    let mut rest = Vec::from_iter(parts.iter().rev().cloned());
    std::iter::from_fn(move || {
        let mut block = Vec::with_capacity(BLOCK_BYTES);
        while block.len() < BLOCK_BYTES
            && let Some(mut part) = rest.pop()
        {
            block.extend_from_slice(&part.split_to(part.len().min(BLOCK_BYTES - block.len())));
            rest.extend((!part.is_empty()).then_some(part));
        }
        (!block.is_empty()).then_some(block)
    })
}

fn with_mode(mode: u32) -> FileAttributes {
    FileAttributes { permissions: Some(mode), ..FileAttributes::empty() }
}

/// Turns the error with this code into `None`.
fn unless<T>(code: StatusCode, answer: Answer<T>) -> Answer<Option<T>> {
    match answer {
        Err(SftpError::Status(status)) if status.status_code == code => Ok(None),
        other => other.map(Some),
    }
}

fn explain(action: &str, error: &SftpError) -> Error {
    let (kind, cause) = match error {
        SftpError::Status(status) if status.status_code == StatusCode::PermissionDenied => {
            (ErrorKind::Denied, status.error_message.clone())
        }
        SftpError::Status(status) => (ErrorKind::Unavailable, status.error_message.clone()),
        other => (ErrorKind::Busy, format!("the connection failed ({other})")),
    };
    Error::new(kind, format!("{action}: {cause}"))
}
