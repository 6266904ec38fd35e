//! The git commit that a release was made from.

use serde::{Deserialize, Serialize};

use super::git::short;
use crate::error::{Invalid, invalid};
use crate::text::plain;

/// Number of ancestors that a commit lists.
pub const MAX_ANCESTORS: usize = 500;
/// Number of digits of an ancestor's hash.
pub const ANCESTOR_DIGITS: usize = 10;
/// Limit of a branch's name and of a subject, in characters.
const MAX_TEXT: usize = 200;
/// Number of digits of a SHA-256, the longer of git's hashes.
const MAX_HASH_DIGITS: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SourceCommit {
    pub hash: String,
    /// Empty if it is not known, as in a checkout of a tag.
    pub branch: String,
    pub subject: String,
    /// The committer's time, in seconds since 1970.
    pub time: i64,
    /// True if the deploy had files that were not committed.
    pub has_changes: bool,
    /// The beginnings of the nearest ancestors' hashes. A shallow checkout knows only a few.
    pub ancestors: Vec<String>,
}

impl SourceCommit {
    /// Reads the output of `git cat-file commit`, which names the parents also in a shallow checkout.
    pub fn parse(hash: &str, object: &str) -> Self {
        let (head, message) = object.split_once("\n\n").unwrap_or((object, ""));
        let fields = |name: &'static str| head.lines().filter_map(move |line| line.strip_prefix(name));
        Self {
            hash: hash.to_owned(),
            subject: message.lines().next().unwrap_or_default().to_owned(),
            time: fields("committer ").find_map(|line| line.rsplit(' ').nth(1)?.parse().ok()).unwrap_or_default(),
            ancestors: fields("parent ").take(MAX_ANCESTORS).map(beginning_of).collect(),
            ..Self::default()
        }
    }

    /// Checks a commit that a client has described, and cuts its texts to their limits.
    pub fn checked(self) -> Result<Self, Invalid> {
        let is_hash = |text: &String, most: usize| {
            (ANCESTOR_DIGITS..=most).contains(&text.len()) && text.bytes().all(|digit| digit.is_ascii_hexdigit())
        };
        let has_valid_ancestors =
            self.ancestors.len() <= MAX_ANCESTORS && self.ancestors.iter().all(|hash| is_hash(hash, ANCESTOR_DIGITS));
        if !is_hash(&self.hash, MAX_HASH_DIGITS) || !has_valid_ancestors {
            return invalid(format!(
                "invalid commit: give its hash, and the first {ANCESTOR_DIGITS} digits of up to {MAX_ANCESTORS} ancestors"
            ));
        }
        let cut = |text: &str| format!("{:.MAX_TEXT$}", plain(text));
        Ok(Self { branch: cut(&self.branch), subject: cut(&self.subject), ..self })
    }

    pub fn descends_from(&self, other: &Self) -> bool {
        self.ancestors.iter().any(|ancestor| other.hash.starts_with(ancestor))
    }

    /// Whether the two commits are known to have forked: they share an ancestor, and this one does not have the other.
    pub fn lacks(&self, other: &Self) -> bool {
        !self.descends_from(other) && self.ancestors.iter().any(|ancestor| other.ancestors.contains(ancestor))
    }

    /// Whether a deploy of this commit would undo the commit that runs.
    ///
    /// A shallow checkout may not show how the two are related. On one branch, the older commit is then the earlier.
    pub fn is_behind(&self, running: &Self) -> bool {
        if self.hash == running.hash || self.descends_from(running) {
            return false;
        }
        let may_share_branch = self.branch == running.branch || self.branch.is_empty() || running.branch.is_empty();
        running.descends_from(self) || (may_share_branch && self.time < running.time)
    }

    /// Returns words such as `3fa91c2 on main, with uncommitted changes`.
    pub fn describe(&self) -> String {
        describe(&self.hash, &self.branch, self.has_changes)
    }
}

/// Returns the part of a hash that lists of commits have.
pub fn beginning_of(hash: &str) -> String {
    format!("{hash:.ANCESTOR_DIGITS$}")
}

/// See [`SourceCommit::describe`].
pub fn describe(hash: &str, branch: &str, has_changes: bool) -> String {
    let branch = if branch.is_empty() { String::new() } else { format!(" on {branch}") };
    format!("{}{branch}{}", short(hash), if has_changes { ", with uncommitted changes" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(digit: char, branch: &str, time: i64, ancestors: &str) -> SourceCommit {
        SourceCommit {
            hash: digit.to_string().repeat(40),
            branch: branch.to_owned(),
            time,
            ancestors: ancestors.chars().map(|digit| digit.to_string().repeat(ANCESTOR_DIGITS)).collect(),
            ..SourceCommit::default()
        }
    }

    #[test]
    fn only_an_ancestor_or_an_older_commit_of_the_same_branch_is_behind() {
        let running = commit('3', "main", 30, "21");
        for (deployed, is_behind, case) in [
            (commit('3', "main", 30, "21"), false, "the same commit"),
            (commit('2', "hotfix", 30, "1"), true, "an ancestor of the same second, on any branch"),
            (commit('4', "main", 29, "321"), false, "a successor from a slow clock"),
            (commit('0', "", 5, ""), true, "an old pipeline that runs again in a shallow checkout"),
            (commit('6', "main", 60, "5"), false, "a later push in a shallow checkout"),
            (commit('a', "feature", 20, "1"), false, "another branch, as on staging"),
        ] {
            assert_eq!(deployed.is_behind(&running), is_behind, "{case}");
        }
    }

    #[test]
    fn a_signed_merge_has_its_parents_time_and_subject() {
        let object = "tree 0\nparent 11111111111111\nparent 22222222222222\nauthor A <a@a.test> 5 +0000\ncommitter B C \
                      <b@a.test> 30 -0100\ngpgsig BEGIN\n \n END\n\nMerge it\n\nparent of all bugs\n";
        let expected = SourceCommit { subject: "Merge it".to_owned(), ..commit('3', "", 30, "12") };
        assert_eq!(SourceCommit::parse(&"3".repeat(40), object), expected);
    }

    #[test]
    fn a_client_cannot_store_a_long_text_or_control_characters_as_a_commit() {
        let long = SourceCommit { subject: "\u{1b}[2J".to_owned() + &"x".repeat(999), ..commit('3', "", 0, "2") };
        assert!(long.checked().is_ok_and(|it| it.subject.len() == MAX_TEXT && !it.subject.contains('\u{1b}')));
        assert!(commit('z', "", 0, "").checked().is_err());
        assert!(commit('3', "", 0, &"2".repeat(MAX_ANCESTORS + 1)).checked().is_err());
    }
}
