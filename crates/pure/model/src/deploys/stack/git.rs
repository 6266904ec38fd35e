//! The settings and state of a stack that is deployed automatically from a git branch (ADR 0034).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::forge::{CiHold, SentStatus};
use crate::Timestamp;
use crate::containers::secret::SecretBytes;
use crate::data::seed::Fingerprint;
use crate::error::{Invalid, invalid};

pub const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);
pub const INTERVALS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_hours(24);
/// Limit of `URL#BRANCH:PATH`, in bytes.
pub const MAX_ADDRESS_BYTES: usize = 2048;

/// The spec of a followed stack. The resource has the stack's name, and is owned by the stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GitSource {
    #[serde(rename = "wish")]
    pub requested: GitDeployRequest,
    /// Time between two looks at the branch.
    pub interval: Duration,
    pub identity: GitIdentity,
    /// Key of the webhook's signature.
    pub webhook_secret: SecretBytes,
    /// A new commit is deployed only after its CI has passed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits_for_ci: bool,
}

/// Everything that a deploy from git needs, whether it happens once or for each commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[serde(rename = "GitWish")]
pub struct GitDeployRequest {
    pub address: GitAddress,
    /// `USER:PASSWORD` or a token for HTTP, or a private key and lines of `known_hosts` for SSH.
    pub credentials: SecretBytes,
    /// Variables in the format of `.env`.
    pub env_file: SecretBytes,
    pub profiles: Vec<String>,
    pub options: DeployOptions,
}

/// The flags of a deploy that are not about its files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeployOptions {
    pub pull: bool,
    /// Replaces the monitor period of every service.
    pub monitor: Option<Duration>,
    pub takes_back_writers: bool,
    /// `X-Registry-Auth` values by the registry's host.
    pub registry_logins: BTreeMap<String, SecretBytes>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GitAddress {
    /// It has no password.
    pub url: String,
    /// A branch or tag; empty for the repository's default branch.
    pub branch: String,
    /// The Compose file or its folder, relative to the repository's root.
    pub path: String,
}

/// The caller who set the following up. The repository is read in its present role. The time of creation tells it from
/// a later account or token of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GitIdentity {
    /// A client of the daemon's own socket.
    Owner,
    Account {
        name: String,
        created_at: Timestamp,
    },
    Token {
        name: String,
        created_at: Timestamp,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GitStatus {
    /// The last commit that was tried.
    pub commit: String,
    /// The reason why that commit made no revision; empty if it made one, or changed nothing.
    pub refusal: String,
    /// The reason why the last look at the branch failed; empty if it succeeded.
    pub error: String,
    /// A webhook or a user has asked the leader to look now.
    pub is_asked: bool,
    /// The commit whose images are being built; empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub building: String,
    /// The files of `commit`, if it was accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<CommitFiles>,
    /// The commit that is being prepared for a deploy, or will be tried again; empty if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub trying: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<CiHold>,
    /// The statuses of `commit` and `trying`, and those of earlier commits that are still pending.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sent: Vec<SentStatus>,
    /// The reason why the forge has not taken the last status; empty if it has. This holds up no deploy.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub send_error: String,
}

/// Hashes of a commit's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitFiles {
    pub all: Fingerprint,
    /// Those that the stack uses: its Compose files, its mounted files, and the contexts of its builds.
    pub used: Fingerprint,
}

impl CommitFiles {
    /// Whether only other files have changed. An empty commit does not count: people push one to deploy again.
    pub fn changes_only_others(self, earlier: Self) -> bool {
        self.used == earlier.used && self.all != earlier.all
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Https,
    Http,
    Ssh,
    /// git's own protocol, which has no authentication.
    Git,
    /// A folder of the manager.
    Local,
}

impl Transport {
    /// The name in `GIT_ALLOW_PROTOCOL`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Https => "https",
            Self::Http => "http",
            Self::Ssh => "ssh",
            Self::Git => "git",
            Self::Local => "file",
        }
    }
}

impl GitIdentity {
    /// The author of its revisions.
    pub fn name(&self) -> &str {
        match self {
            Self::Owner => "root",
            Self::Account { name, .. } | Self::Token { name, .. } => name,
        }
    }
}

impl GitStatus {
    /// Returns the present problem as a sentence; empty if there is none.
    pub fn problem(&self) -> String {
        match (self.error.trim_end_matches('.'), self.refusal.trim_end_matches('.')) {
            ("", _) if let Some(hold) = self.hold.as_ref().filter(|hold| hold.is_stuck) => hold.sentence(),
            ("", "") => String::new(),
            ("", refusal) => format!("Commit {} was not deployed: {refusal}.", short(&self.commit)),
            (error, _) => format!("The branch cannot be followed: {error}."),
        }
    }

    /// Returns a sentence if a commit waits for CI and nobody has to act yet; else an empty text.
    pub fn waiting(&self) -> String {
        self.hold.as_ref().filter(|hold| !hold.is_stuck).map(CiHold::sentence).unwrap_or_default()
    }
}

/// Returns the beginning of a commit's hash, as people quote it.
pub fn short(commit: &str) -> &str {
    commit.get(..7).unwrap_or(commit)
}

impl GitAddress {
    /// Parses `URL`, `URL#BRANCH` or `URL#BRANCH:PATH`. An error never quotes the URL, which may have a password.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        if text.len() > MAX_ADDRESS_BYTES || text.contains(char::is_control) {
            return invalid(format!("invalid git address: use one line of at most {MAX_ADDRESS_BYTES} bytes"));
        }
        let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (branch, path) = fragment.split_once(':').unwrap_or((fragment, ""));
        let is_in_name = |letter: char| letter.is_alphanumeric() || "._-/+@=".contains(letter);
        if !branch.chars().all(is_in_name) || branch.starts_with(['-', '/', '+']) || branch.contains("..") {
            return invalid(format!("invalid branch {branch:?}: use letters, digits and . _ - / + @ ="));
        }
        if path.split('/').any(|part| part == "..") {
            return invalid(format!("invalid path {path:?}: it must stay inside the repository"));
        }
        let address = Self { url: url.to_owned(), branch: branch.to_owned(), path: path.trim_matches('/').to_owned() };
        address.server().map(|_| address.clone())
    }

    /// Returns the transport and the host's name or address, which is empty for a folder.
    pub fn server(&self) -> Result<(Transport, &str), Invalid> {
        const FORMS: &str = "invalid git URL: use https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH";
        let url = self.url.as_str();
        if url.starts_with('/') || url.starts_with("file:///") {
            return Ok((Transport::Local, ""));
        }
        let (transport, rest, separator) = match url.split_once("://") {
            Some(("https", rest)) => (Transport::Https, rest, '/'),
            Some(("http", rest)) => (Transport::Http, rest, '/'),
            Some(("ssh", rest)) => (Transport::Ssh, rest, '/'),
            Some(("git", rest)) => (Transport::Git, rest, '/'),
            // `NAME::ADDRESS` would run the program `git-remote-NAME`.
            None if !url.contains("::") => (Transport::Ssh, url, ':'),
            _ => return invalid(FORMS),
        };
        let Some((authority, path)) = rest.split_once(separator) else { return invalid(FORMS) };
        let (user, host_and_port) = authority.rsplit_once('@').unwrap_or(("", authority));
        if user.contains(':') || (transport != Transport::Ssh && authority.contains('@')) || path.contains('?') {
            return invalid("a git URL is shown to all users, so it cannot have credentials: pass them separately");
        }
        let (host, port) = match host_and_port.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((address, port)) if address.parse::<std::net::Ipv6Addr>().is_ok() => (address, port),
            _ => host_and_port.split_at(host_and_port.find(':').unwrap_or(host_and_port.len())),
        };
        let is_name = |name: &str| {
            !name.starts_with('-')
                && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-:".contains(letter))
        };
        let has_valid_port = port.is_empty() || port.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok());
        let is_valid = !host.is_empty() && is_name(host) && is_name(user) && has_valid_port;
        if is_valid && !path.is_empty() && !path.starts_with('-') { Ok((transport, host)) } else { invalid(FORMS) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_names_a_transport_a_host_a_branch_and_a_path() {
        for (text, transport, host, branch, path) in [
            ("https://example.com/a/b.git#main:deploy/", Transport::Https, "example.com", "main", "deploy"),
            ("http://[2001:db8::1]:3000/a#:x.yaml", Transport::Http, "2001:db8::1", "", "x.yaml"),
            ("git@example.com:a/b.git#release/1.2", Transport::Ssh, "example.com", "release/1.2", ""),
            ("ssh://git@example.com:2222/a", Transport::Ssh, "example.com", "", ""),
            ("/srv/shop.git#main", Transport::Local, "", "main", ""),
        ] {
            let address = GitAddress::parse(text).unwrap();
            assert_eq!(address.server().unwrap(), (transport, host));
            assert_eq!([address.branch, address.path], [branch, path]);
        }
    }

    #[test]
    fn an_address_cannot_name_a_program_an_option_or_a_password() {
        for text in [
            "ext::program",
            "ftp://example.com/a",
            "--option=x:a",
            "ssh://-option/a",
            "ssh://example.com%2f/a",
            "example.com:-option",
            "../a",
            "https://example.com/a#--option",
            "https://example.com/a#main:../x",
            "https://ada:hunter2@example.com/a",
            "https://hunter2@example.com/a",
            "https://example.com/a?token=hunter2",
        ] {
            assert!(!GitAddress::parse(text).expect_err(text).0.contains("hunter2"));
        }
    }
}
