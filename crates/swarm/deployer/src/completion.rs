//! Completes a fetched commit with the submodules and the files of Git LFS that a stack uses.
//!
//! Nothing else is fetched, so a large or closed part of the repository that the stack does not use costs nothing.
//! The project is loaded, all that it has missed is fetched, and it is loaded again, until it misses nothing.

#[cfg(test)]
pub(crate) mod tests;

use std::path::Path;
use std::time::Duration;

use skep_forge::submodules::{declared, locate};
use skep_model::admin::access::Role;
use skep_model::deploys::stack::git::{GitAddress, GitDeployRequest, Transport, short};
use skep_model::text::plain;
use skep_model::time::in_words;
use skep_node::NodeError;
use skep_os::blocking;
use tokio::sync::Semaphore;

use crate::commit::{Commit, Missing, ROOT};
use crate::git::{GitError, Head, Remote};
use crate::http::{Roles, too_near};
use crate::lfs::Downloader;

/// Time limit of all submodules and LFS files of a commit.
const TIMEOUT: Duration = Duration::from_mins(15);
/// Limit of the submodules of a commit, with the nested ones.
const MAX_SUBMODULES: usize = 50;

pub(crate) struct Completion<'a> {
    /// The folder for the submodules' repositories.
    pub(crate) folder: &'a Path,
    pub(crate) requested: &'a GitDeployRequest,
    pub(crate) roles: Roles,
    /// Only a commit that misses something waits for a permit, so a dead server holds up no other commit.
    pub(crate) permits: &'a Semaphore,
}

/// The end of one load.
pub(crate) struct Attempt<T> {
    pub(crate) result: T,
    pub(crate) has_succeeded: bool,
}

fn refused(text: String) -> GitError {
    GitError::Refused(NodeError::BadRequest(plain(&text)))
}

fn postponed(text: String) -> GitError {
    GitError::Incomplete(plain(&text))
}

fn shown(path: &str) -> &str {
    skep_compose::path::inside(ROOT, path).unwrap_or(path)
}

/// Returns the result of `load`, and the parts that must be fetched before that result is valid. Blocks.
fn find_needed<T>(commit: &Commit, load: &dyn Fn(&Commit) -> Attempt<T>) -> (T, Missing) {
    let (attempt, missing) = commit.note_missing(load);
    if missing == Missing::default() || missing.is_submodule_entered {
        return (attempt.result, missing);
    }
    // The scan of a mounted folder also comes across parts that no task gets. In this load, missing parts are errors.
    commit.forget_uses();
    let without = load(commit);
    (without.result, if without.has_succeeded { Missing::default() } else { missing })
}

impl Completion<'_> {
    /// Returns the result of `load` on the completed commit. `load` may block.
    pub(crate) async fn load<T: Send + 'static>(
        &self,
        commit: Commit,
        load: impl Fn(&Commit) -> Attempt<T> + Send + 'static,
    ) -> Result<(Commit, T), GitError> {
        let loaded = tokio::time::timeout(TIMEOUT, Box::pin(self.rounds(commit, load))).await;
        loaded.map_err(|_| postponed(format!("its submodules and LFS files took more than {}", in_words(TIMEOUT))))?
    }

    async fn rounds<T: Send + 'static>(
        &self,
        mut commit: Commit,
        mut load: impl Fn(&Commit) -> Attempt<T> + Send + 'static,
    ) -> Result<(Commit, T), GitError> {
        // Each round fetches something, so the limits of a commit end the loop.
        loop {
            let round = blocking(move || (find_needed(&commit, &load), commit, load));
            let (result, missing);
            ((result, missing), commit, load) = round.await;
            if missing == Missing::default() {
                return Ok((commit, result));
            }
            let _permit = self.permits.acquire().await;
            for path in &missing.submodules {
                self.fetch_submodule(&mut commit, path).await?;
            }
            self.fetch_lfs_files(&mut commit, &missing).await?;
        }
    }

    async fn fetch_submodule(&self, commit: &mut Commit, path: &str) -> Result<(), GitError> {
        let text = |reason: &str| format!("cannot fetch the submodule {}: {reason}", shown(path));
        if commit.submodule_count() == MAX_SUBMODULES {
            return Err(refused(text(&format!("a stack may use {MAX_SUBMODULES} submodules"))));
        }
        let (parent, pinned) = commit.submodule(path).ok_or_else(|| refused(text("it is no submodule")))?;
        let listing = commit.settings(parent, ".gitmodules").await.map_err(|reason| refused(text(&reason)))?;
        let relative = skep_compose::path::inside(&parent.root, path).unwrap_or(path);
        let declared = declared(&listing, relative).ok_or_else(|| refused(text(".gitmodules has no URL for it")))?;
        if declared.is_left_empty {
            commit.leave_empty(path);
            return Ok(());
        }
        let located = locate(&self.requested.address, &parent.remote.address, &declared.url);
        let located = located.map_err(|reason| refused(text(&reason)))?;
        let is_folder = matches!(located.address.server(), Ok((Transport::Local, _)));
        let elsewhere = self.roles.elsewhere(&self.requested.address).await;
        if is_folder && elsewhere != Role::Admin {
            return Err(refused(text("a repository on the manager's disk needs the role admin")));
        }
        let address = GitAddress { branch: pinned.to_owned(), ..located.address };
        let mut requested = GitDeployRequest { address, ..GitDeployRequest::default() };
        let (role, note) = if located.is_on_own_server {
            requested.credentials = self.requested.credentials.clone();
            (&self.roles.on_own_server, "")
        } else {
            (&elsewhere, ". It is on another server, so it gets no credentials")
        };
        let remote = Remote::open(self.folder, role, &requested).await.map_err(|error| match error {
            NodeError::Forbidden(_) => refused(text(&too_near(&requested.address.url))),
            error => postponed(text(&error.to_string())),
        })?;
        let fetched = remote.fetch(&Head::pinned(pinned), commit.allowance).await.map_err(|error| match error {
            GitError::Refused(error) => refused(text(&error.to_string())),
            GitError::Unreadable(reason) | GitError::Slow(reason) | GitError::Incomplete(reason) => {
                let url = &requested.address.url;
                postponed(text(&format!("commit {} of {url}: {reason}{note}", short(pinned))))
            }
        })?;
        if fetched.hash != pinned {
            return Err(refused(text("it is pinned to an object that is no commit")));
        }
        commit.add_repository(path, remote, &fetched).map_err(|reason| refused(text(&reason)))
    }

    async fn fetch_lfs_files(&self, commit: &mut Commit, missing: &Missing) -> Result<(), GitError> {
        if missing.lfs_files.is_empty() {
            return Ok(());
        }
        let files = missing.lfs_files.values().flatten();
        // The limit of the commit's size is checked before the first download.
        let bytes = files.clone().fold(0, |bytes: u64, (_, pointer)| bytes.saturating_add(pointer.size));
        commit.reserve(bytes).map_err(refused)?;
        let downloader = Downloader::new(self.requested, self.roles.clone()).await;
        for (&repository, files) in &missing.lfs_files {
            downloader.fetch(commit, repository, files).await.map_err(|(path, failure)| {
                // A missing right or file can be mended at the server, so every failure is tried again.
                postponed(format!("cannot fetch {} from Git LFS: {}", shown(&path), failure.reason))
            })?;
        }
        files.for_each(|(path, pointer)| commit.replace_pointer(path, pointer));
        Ok(())
    }
}
