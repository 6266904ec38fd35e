//! The project that a stack is deployed from: a folder, and the git repository around it (ADR 0062).
//!
//! A stack's name is usually guessed from a folder's name. The client compares its project with the stack's, so that
//! a wrong guess replaces nothing.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::error::{Invalid, invalid};

/// Number of the last commits that a repository is known by.
pub const RECENT_COMMITS: usize = 50;
/// Limit of each other list in a project.
pub const MAX_LISTED: usize = 16;
/// Limit of a path or an address.
const MAX_TEXT_BYTES: usize = 1024;

/// The resource has the stack's name. It outlives the stack, so that staging keeps its env file after `skep down`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StackProject {
    /// Null without git.
    pub repository: Option<ProjectRepository>,
    /// The folders that have deployed it, the latest first.
    pub folders: Vec<ProjectFolder>,
    /// Digest of the Compose file and `.env`, by which a copy of a folder without git is recognised.
    pub files_digest: String,
    /// The paths of `--env-file`, from the project's folder. Empty for `.env`.
    pub env_files: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProjectFolder {
    /// Absolute path.
    pub path: String,
    /// The file system's identity of the folder, which a renaming keeps. Empty if it has none.
    pub id: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ProjectRepository {
    /// The beginnings of the hashes of the commits without a parent. Empty for a shallow checkout.
    pub first_commits: BTreeSet<String>,
    /// The same for the checked-out commit and its nearest ancestors.
    pub recent_commits: BTreeSet<String>,
    /// Each remote as `OWNER/NAME`, or as the absolute path of a local repository.
    pub addresses: BTreeSet<String>,
    /// The project's folder, from the root of the repository.
    pub path: String,
}

/// Returns the form of a remote's URL in [`ProjectRepository::addresses`]. It is the same over SSH and HTTPS, and has
/// no credentials.
pub fn address_of(url: &str) -> String {
    let url = url.strip_prefix("file://").unwrap_or(url).split(['?', '#']).next().unwrap_or_default();
    let url = url.trim_end_matches('/').trim_end_matches(".git").trim_end_matches('/');
    if url.starts_with('/') {
        return url.to_owned();
    }
    let after_server = match url.split_once("://") {
        Some((_, rest)) => rest.split_once('/'),
        None => url.split_once(':'),
    };
    let names = Vec::from_iter(after_server.map_or(url, |(_, path)| path).split('/').filter(|name| !name.is_empty()));
    names[names.len().saturating_sub(2)..].join("/").to_lowercase()
}

impl ProjectRepository {
    /// Whether the two are clones of one repository.
    pub fn is_clone_of(&self, other: &Self) -> bool {
        let shares_address = !self.addresses.is_disjoint(&other.addresses);
        let shares_history = if self.first_commits.is_empty() || other.first_commits.is_empty() {
            shares_address || !self.recent_commits.is_disjoint(&other.recent_commits)
        } else {
            !self.first_commits.is_disjoint(&other.first_commits)
        };
        // Two projects may have begun as clones of one template. A fork keeps the repository's name.
        let (own_names, other_names) = (self.names(), other.names());
        let has_other_name = !own_names.is_empty() && !other_names.is_empty() && own_names.is_disjoint(&other_names);
        shares_history && !has_other_name
    }

    /// The repository's names at its forges.
    fn names(&self) -> BTreeSet<&str> {
        let of_forges = self.addresses.iter().filter(|address| !address.starts_with('/'));
        of_forges.filter_map(|address| address.rsplit('/').next()).collect()
    }
}

impl StackProject {
    /// Whether this project of a client is the `known` project of a stack. `has_path` tells whether the client still
    /// has a project at a path, which is absolute or from its repository's root; if not, the project has moved.
    pub fn is(&self, known: &Self, has_path: &dyn Fn(&str) -> bool) -> bool {
        let pairs = || self.folders.iter().flat_map(|own| known.folders.iter().map(move |other| (own, other)));
        if pairs().any(|(own, other)| !own.id.is_empty() && own.id == other.id) {
            return true;
        }
        match (&self.repository, &known.repository) {
            (Some(own), Some(other)) => own.is_clone_of(other) && (own.path == other.path || !has_path(&other.path)),
            _ => pairs().any(|(own, other)| {
                let is_within =
                    |inner: &str, outer: &str| inner.strip_prefix(outer).is_some_and(|it| it.starts_with('/'));
                let is_nested = is_within(&own.path, &other.path) || is_within(&other.path, &own.path);
                own.path == other.path || (is_nested && !has_path(&other.path))
            }),
        }
    }

    /// Returns words such as `last deployed from /home/ada/shop (repository acme/shop)`.
    pub fn describe(&self) -> String {
        let mut addresses = self.repository.iter().flat_map(|repository| &repository.addresses);
        let forge = addresses.clone().find(|address| !address.starts_with('/'));
        let place = match (self.folders.first(), forge.or(addresses.next())) {
            (Some(folder), _) => {
                folder.path.clone() + &forge.map(|it| format!(" (repository {it})")).unwrap_or_default()
            }
            (None, address) => format!("the repository {}", address.map_or("", String::as_str)),
        };
        format!("last deployed from {}", crate::text::plain(&place))
    }

    /// Whether one of the two has no repository, and their files are equal. That is only a guess.
    pub fn looks_like(&self, known: &Self) -> bool {
        let lacks_repository = self.repository.is_none() || known.repository.is_none();
        lacks_repository && !self.files_digest.is_empty() && self.files_digest == known.files_digest
    }

    /// Returns the record after a deploy from this project. The `earlier` folders and addresses stay, so that a second
    /// laptop names the stack only once. Those of another repository do not.
    #[must_use]
    pub fn after(mut self, earlier: &Self) -> Self {
        match (&mut self.repository, &earlier.repository) {
            (Some(own), Some(other)) if !own.is_clone_of(other) || own.path != other.path => return self,
            (Some(own), Some(other)) => {
                if own.first_commits.is_empty() {
                    own.first_commits.clone_from(&other.first_commits);
                }
                let room = MAX_LISTED.saturating_sub(own.addresses.len());
                own.addresses.extend((&other.addresses - &own.addresses).into_iter().take(room));
            }
            (own @ None, other) => own.clone_from(other),
            (Some(_), None) => {}
        }
        let is_own = |other: &ProjectFolder| self.folders.iter().any(|own| own.path == other.path);
        let others = Vec::from_iter(earlier.folders.iter().filter(|other| !is_own(other)).cloned());
        self.folders.extend(others);
        self.folders.truncate(MAX_LISTED);
        self
    }

    /// Checks the limits of a project that a client has described.
    pub fn check(&self) -> Result<(), Invalid> {
        let none = ProjectRepository::default();
        let ProjectRepository { first_commits, recent_commits, addresses, path } =
            self.repository.as_ref().unwrap_or(&none);
        let lengths = [self.folders.len(), self.env_files.len(), first_commits.len(), addresses.len()];
        let mut texts = (self.folders.iter().flat_map(|folder| [&folder.path, &folder.id]))
            .chain(self.env_files.iter().chain([&self.files_digest, path]))
            .chain(first_commits.iter().chain(recent_commits).chain(addresses));
        let is_too_long = lengths.iter().any(|length| *length > MAX_LISTED) || recent_commits.len() > RECENT_COMMITS;
        if is_too_long || texts.any(|text| text.len() > MAX_TEXT_BYTES) {
            return invalid(format!(
                "a project may have {MAX_LISTED} env files, and paths of {MAX_TEXT_BYTES} bytes: use fewer or shorter ones"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(path: &str, id: &str) -> StackProject {
        StackProject { folders: vec![ProjectFolder { path: path.into(), id: id.into() }], ..StackProject::default() }
    }

    fn clone(first_commit: &str, url: &str, path: &str) -> StackProject {
        let repository = ProjectRepository {
            first_commits: first_commit.split_whitespace().map(str::to_owned).collect(),
            addresses: url.split_whitespace().map(address_of).collect(),
            path: path.into(),
            ..ProjectRepository::default()
        };
        StackProject { repository: Some(repository), ..folder("/work/docker", "") }
    }

    #[test]
    fn clones_forks_and_shallow_checkouts_are_one_project_and_other_repositories_are_not() {
        let known = clone("a1", "git@forge.test:Acme/shop.git", "docker");
        for (own, is_same, case) in [
            (clone("a1", "", "docker"), true, "a clone without a remote"),
            (clone("a1", "/home/ada/shop-main", "docker"), true, "a clone of a clone"),
            (clone("a1", "https://forge.test/ada/shop", "docker"), true, "a fork"),
            (clone("", "https://ci:token@forge.test:8443/acme/shop.git/", "docker"), true, "a shallow checkout"),
            (clone("", "https://forge.test/other/shop", "docker"), false, "another owner's shallow checkout"),
            (clone("b2", "", "docker"), false, "another repository at the same path"),
            (clone("a1", "https://forge.test/acme/wiki", "docker"), false, "another child of one template"),
            (clone("a1", "", "wiki/docker"), false, "another project of a monorepo"),
        ] {
            assert_eq!(own.is(&known, &|_| true), is_same, "{case}");
        }
        assert!(clone("a1", "", "deploy").is(&known, &|_| false), "the folder was renamed in the repository");
    }

    #[test]
    fn without_git_a_project_is_its_folder_and_a_second_one_is_named_once() {
        let known = folder("/home/ada/shop", "7");
        assert!(folder("/home/ada/store", "7").is(&known, &|_| true), "it was renamed");
        assert!(folder("/home/ada/shop", "8").is(&known, &|_| true), "it was unpacked again");
        let moved = folder("/home/ada/shop/deploy", "6");
        assert!(moved.is(&known, &|_| false) && !moved.is(&known, &|_| true), "its file has moved");
        let second = folder("/home/bob/shop", "9");
        assert!(!second.is(&known, &|_| true));
        let both = second.clone().after(&known);
        assert!(second.is(&both, &|_| true) && known.is(&both, &|_| true));
    }

    #[test]
    fn a_shallow_checkout_keeps_the_first_commit_and_another_repository_replaces_it() {
        let known = clone("a1", "https://forge.test/acme/shop", "");
        let after_ci = clone("", "https://forge.test/acme/shop", "").after(&known);
        assert!(clone("a1", "", "").is(&after_ci, &|_| true));
        assert!(!known.is(&clone("b2", "", "").after(&known), &|_| true));
    }

    #[test]
    fn an_address_has_no_credentials() {
        for url in
            ["https://ada:hunter2@forge.test/shop", "https://forge.test/shop?token=hunter2", "hunter2@forge:shop"]
        {
            assert_eq!(address_of(url), "shop");
        }
    }
}
