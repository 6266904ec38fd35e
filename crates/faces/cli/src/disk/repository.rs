//! Asks git for the repository and the commit of a project's folder (ADR 0062).

use std::collections::BTreeSet;

use skep_compose::path;
use skep_model::deploys::stack::commit::{MAX_ANCESTORS, SourceCommit, beginning_of};
use skep_model::deploys::stack::project::{MAX_LISTED, ProjectRepository, RECENT_COMMITS, address_of};

use super::git::git;
use crate::known_swarms::variable;
use crate::system;

/// The variables in which CI systems name the branch of a checkout that is on none.
const BRANCH_VARIABLES: [&str; 7] = [
    "GITHUB_HEAD_REF",
    "CI_COMMIT_BRANCH",
    "BITBUCKET_BRANCH",
    "BUILDKITE_BRANCH",
    "CIRCLE_BRANCH",
    "DRONE_BRANCH",
    "BRANCH_NAME",
];

pub(crate) struct Repository {
    /// Real path of the working tree.
    pub(crate) root: String,
    pub(crate) identity: ProjectRepository,
    /// The checked-out commit and its ancestors, the newest first.
    history: Vec<String>,
}

fn lines(folder: &str, arguments: &[&str]) -> Vec<String> {
    git(folder, arguments).unwrap_or_default().lines().map(str::to_owned).collect()
}

fn real_path(path: &str) -> Option<String> {
    Some(system::to_slashes(std::fs::canonicalize(system::to_native(path)).ok()?.to_str()?))
}

impl Repository {
    /// Returns `None` without git, and for a folder that the checked-out commit does not have.
    pub(crate) fn of(folder: &str) -> Option<Self> {
        let facts =
            lines(folder, &["rev-parse", "--show-toplevel", "--show-prefix", "--is-shallow-repository", "HEAD:./"]);
        let [root, prefix, is_shallow, _] = facts.as_slice() else { return None };
        let root = system::to_slashes(root);
        let history = lines(&root, &["rev-list", &format!("--max-count={}", MAX_ANCESTORS + 1), "HEAD", "--"]);
        let first_commits = match is_shallow.as_str() {
            "true" => Vec::new(),
            _ => lines(&root, &["rev-list", "--max-parents=0", "HEAD", "--"]),
        };
        let remotes = lines(&root, &["config", "--get-regexp", r"^remote\..*\.url$"]);
        let urls = remotes.iter().filter_map(|line| Some(line.split_once(' ')?.1));
        let address = |url: &str| address_of(real_path(&path::join(&root, url)).as_deref().unwrap_or(url));
        let mut addresses = BTreeSet::from_iter(urls.take(MAX_LISTED).map(address));
        if addresses.is_empty() {
            // Its clones have this address.
            addresses.insert(address_of(&root));
        }
        let identity = ProjectRepository {
            first_commits: first_commits.iter().rev().take(MAX_LISTED).map(|hash| beginning_of(hash)).collect(),
            recent_commits: history.iter().take(RECENT_COMMITS).map(|hash| beginning_of(hash)).collect(),
            addresses,
            path: prefix.trim_end_matches('/').to_owned(),
        };
        Some(Self { root, identity, history })
    }

    /// Returns the checked-out commit. Changes count if they are below one of `sources`, and not below one of `data`.
    /// All those paths are absolute.
    pub(crate) fn commit(&self, sources: &[String], data: &[String]) -> Option<SourceCommit> {
        let (hash, ancestors) = self.history.split_first()?;
        let mut commit = SourceCommit::parse(hash, &git(&self.root, &["cat-file", "commit", hash])?);
        if !ancestors.is_empty() {
            commit.ancestors = ancestors.iter().map(|hash| beginning_of(hash)).collect();
        }
        let checked_out = lines(&self.root, &["symbolic-ref", "--quiet", "--short", "HEAD"]).pop();
        commit.branch = checked_out.or_else(|| BRANCH_VARIABLES.into_iter().find_map(variable)).unwrap_or_default();

        let relative = |paths: &[String]| {
            Vec::from_iter(
                paths.iter().filter_map(|path| Some(format!("./{}", path::inside(&self.root, &real_path(path)?)?))),
            )
        };
        let (sources, data) = (relative(sources), relative(data));
        let arguments =
            ["--literal-pathspecs", "status", "--porcelain", "-z", "--no-renames", "--untracked-files=normal", "--"];
        let status = git(&self.root, &Vec::from_iter(arguments.into_iter().chain(sources.iter().map(String::as_str))))?;
        // Env files and data are not meant to be committed.
        let is_private = |file: &str| {
            let file = file.trim_end_matches('/');
            path::file_name(file).contains(".env")
                || data.iter().any(|data| path::inside(data, &format!("./{file}")).is_some())
        };
        commit.has_changes =
            status.split_terminator('\0').any(|entry| !entry.strip_prefix("?? ").is_some_and(is_private));
        Some(commit)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_worktree_and_a_shallow_clone_are_the_same_repository_and_know_their_commits() {
        let temporary = tempfile::tempdir().unwrap();
        let top = real_path(temporary.path().to_str().unwrap()).unwrap();
        let script = "export GIT_AUTHOR_NAME=a GIT_AUTHOR_EMAIL=a@a.test GIT_COMMITTER_NAME=a GIT_COMMITTER_EMAIL=a@a.test
            for name in other shop; do
                git init -qb main $name; mkdir $name/docker; touch $name/docker/compose.yaml
                git -C $name add .; git -C $name commit -qm $name
            done
            git -C shop commit -qm second --allow-empty; git -C shop worktree add -qb old ../tree HEAD~
            git clone -q --depth 1 file://$PWD/shop ci
            mkdir shop/docker/data shop/untracked; touch shop/docker/data/db shop/docker/staging.env shop/notes tree/docker/new";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&top).status().unwrap().success());
        let folder = |name: &str| format!("{top}/{name}/docker");
        let [shop, tree, ci, other] =
            ["shop", "tree", "ci", "other"].map(|name| Repository::of(&folder(name)).unwrap());
        assert!(tree.identity.is_clone_of(&shop.identity) && ci.identity.is_clone_of(&shop.identity));
        assert!(!other.identity.is_clone_of(&shop.identity));
        assert_eq!(ci.identity.path, "docker");
        assert!(Repository::of(&format!("{top}/shop/untracked")).is_none());

        let commit =
            |repository: &Repository, name| repository.commit(&[folder(name)], &[folder(name) + "/data"]).unwrap();
        let (newest, old, of_ci) = (commit(&shop, "shop"), commit(&tree, "tree"), commit(&ci, "ci"));
        assert_eq!((newest.subject.as_str(), newest.branch.as_str(), newest.has_changes), ("second", "main", false));
        assert!(old.has_changes && old.is_behind(&newest) && old.is_behind(&of_ci));
    }
}
