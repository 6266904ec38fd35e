//! Runs the host's `git` to find a branch's commit, and to fetch it into a bare repository.
//!
//! git gets none of the daemon's environment, settings or keys, and may use only the URL's transport. Credentials reach
//! it by its environment or a private file, never by arguments. Nothing is checked out, so no hook or filter runs.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use rustix::process::{Pid, Signal, kill_process_group};
use skep_access::git::may_connect;
use skep_model::admin::access::Role;
use skep_model::deploys::stack::commit::SourceCommit;
use skep_model::deploys::stack::git::{GitAddress, GitDeployRequest, Transport};
use skep_model::text::plain;
use skep_model::time::in_words;
use skep_node::NodeError;
use skep_outbound::git_may_succeed_later;
use skep_outbound::retry::{PATIENCE, patiently};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Time limit of a look at a branch, and of each command on the fetched commit.
const LOOK_TIMEOUT: Duration = Duration::from_secs(30);
const FETCH_TIMEOUT: Duration = Duration::from_mins(5);
/// Limit of the compressed bytes of a commit with its submodules. It is checked every [`SIZE_PERIOD`].
pub(crate) const MAX_FETCH_BYTES: u64 = 256 << 20;
const SIZE_PERIOD: Duration = Duration::from_millis(200);
/// Limit of the output of a command. The listing of a commit's files is the longest.
const MAX_OUTPUT_BYTES: u64 = 32 << 20;
/// Limit of the error output of a command. The server can write to it.
const MAX_ERROR_BYTES: u64 = 64 << 10;

const ENVIRONMENT: [(&str, &str); 9] = [
    ("PATH", "/usr/local/bin:/usr/bin:/bin"),
    ("HOME", "/nonexistent"),
    ("GIT_CONFIG_NOSYSTEM", "1"),
    ("GIT_TERMINAL_PROMPT", "0"),
    ("GIT_DIR", "repository"),
    // A small pack can describe a huge object.
    ("GIT_ALLOC_LIMIT", "256m"),
    ("GIT_HTTP_LOW_SPEED_LIMIT", "1"),
    ("GIT_HTTP_LOW_SPEED_TIME", "60"),
    // A commit becomes running code, so the server's key must be known: from the credentials, or from
    // /etc/ssh/ssh_known_hosts.
    (
        "GIT_SSH_COMMAND",
        "ssh -F none -o BatchMode=yes -o IdentitiesOnly=yes -o IdentityFile=key -o UserKnownHostsFile=known_hosts \
         -o StrictHostKeyChecking=yes -o LogLevel=ERROR",
    ),
];

pub(crate) enum GitError {
    /// The repository cannot be read now.
    Unreadable(String),
    /// git has not ended in time, which says nothing about the commit.
    Slow(String),
    /// A submodule or an LFS file cannot be fetched now. It may yet be pushed, so the commit is tried again.
    Incomplete(String),
    /// The commit was read, and cannot be deployed.
    Refused(NodeError),
}

impl From<NodeError> for GitError {
    fn from(error: NodeError) -> Self {
        Self::Refused(error)
    }
}

impl From<GitError> for NodeError {
    fn from(error: GitError) -> Self {
        match error {
            GitError::Unreadable(reason) => Self::BadRequest(reason),
            GitError::Slow(reason) => Self::Internal(reason),
            // As after a failed download in a build.
            GitError::Incomplete(reason) => Self::MissingImage(reason),
            GitError::Refused(error) => error,
        }
    }
}

/// A commit to fetch, which is usually the present end of a branch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Head {
    /// The full name of the branch or tag, or the hash of a commit.
    reference: String,
    pub(crate) commit: String,
    /// True if exactly `commit` is fetched, even if the branch has moved.
    is_exact: bool,
}

impl Head {
    pub(crate) fn pinned(commit: &str) -> Self {
        Self { reference: commit.to_owned(), commit: commit.to_lowercase(), is_exact: true }
    }

    /// Returns exactly this commit of the same branch.
    pub(crate) fn at(&self, commit: &str) -> Self {
        Self { reference: self.reference.clone(), commit: commit.to_owned(), is_exact: true }
    }

    /// The name of the branch or tag; empty if it is not known.
    pub(crate) fn branch(&self) -> &str {
        ["refs/heads/", "refs/tags/"].iter().find_map(|prefix| self.reference.strip_prefix(prefix)).unwrap_or_default()
    }
}

/// A commit whose objects are in the [`Remote`]'s folder.
pub(crate) struct Fetched {
    pub(crate) hash: String,
    pub(crate) subject: String,
    pub(crate) source: SourceCommit,
    /// The output of `git ls-tree -r -t -l -z`.
    pub(crate) listing: Vec<u8>,
    pub(crate) compressed_bytes: u64,
}

/// A repository with its credentials. Dropping it deletes all that was fetched.
pub(crate) struct Remote {
    pub(crate) address: GitAddress,
    /// The role in which the address was checked.
    pub(crate) role: Role,
    pub(crate) folder: TempDir,
    environment: Vec<(String, String)>,
    /// Forms of the credentials that an error must not quote. A server may send them back.
    private: Vec<String>,
}

/// The process group of a running git. Dropping it kills git and its helpers.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = self.0.map(|group| kill_process_group(group, Signal::KILL));
    }
}

impl Remote {
    /// Makes a private folder in `parent`.
    pub(crate) async fn open(parent: &Path, role: &Role, requested: &GitDeployRequest) -> Result<Self, NodeError> {
        let (transport, host) = requested.address.server().map_err(|invalid| NodeError::BadRequest(invalid.0))?;
        let addresses = checked_addresses(role, transport, host).await?;
        let folder = tempfile::tempdir_in(parent).map_err(NodeError::file("create a folder in", parent))?;
        let credentials = String::from_utf8_lossy(&requested.credentials.0).replace('\r', "").trim().to_owned();
        let mut private = Vec::new();
        let mut settings = vec![
            ("maintenance.auto", "false".to_owned()),
            // The pack stays one file, whose size is quick to measure.
            ("fetch.unpackLimit", "1".to_owned()),
        ];
        // git would resolve the name again, perhaps to another address.
        if !addresses.is_empty() && transport != Transport::Ssh && !host.contains(':') {
            let authority = requested.address.url.split('/').nth(2).unwrap_or_default();
            let ports = authority.rsplit_once(':').map_or(vec!["80", "443"], |(_, port)| vec![port]);
            settings.extend(
                ports.iter().map(|port| ("http.curloptResolve", format!("{host}:{port}:{}", addresses.join(",")))),
            );
        }
        // A redirect would get round the check of the address, or take the credentials to another server.
        if *role != Role::Admin || !credentials.is_empty() {
            settings.push(("http.followRedirects", "false".to_owned()));
        }
        if transport == Transport::Ssh {
            let (key, known_hosts) = key_and_known_hosts(&credentials)?;
            for (name, text) in [("key", key), ("known_hosts", known_hosts)] {
                let path = folder.path().join(name);
                write_private(&path, text).map_err(NodeError::file("write", &path))?;
            }
        } else if !credentials.is_empty() {
            private = http_login(&credentials)?.into();
            settings.push(("http.extraHeader", format!("Authorization: Basic {}", private[0])));
        }
        let variables =
            [("GIT_ALLOW_PROTOCOL", transport.name().to_owned()), ("GIT_CONFIG_COUNT", settings.len().to_string())];
        let authorities = folder.path().join("authorities.pem");
        let outbound = skep_outbound::git_environment(&authorities).map_err(NodeError::file("write", &authorities))?;
        let mut environment =
            Vec::from_iter(variables.into_iter().chain(outbound).map(|(name, value)| (name.to_owned(), value)));
        for (number, (key, value)) in settings.into_iter().enumerate() {
            environment.push((format!("GIT_CONFIG_KEY_{number}"), key.to_owned()));
            environment.push((format!("GIT_CONFIG_VALUE_{number}"), value));
        }
        Ok(Self { address: requested.address.clone(), role: role.clone(), folder, environment, private })
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.program("git");
        command.args(arguments);
        command
    }

    fn program(&self, name: &str) -> Command {
        let mut command = Command::new(name);
        command.current_dir(self.folder.path()).process_group(0);
        command.env_clear().envs(ENVIRONMENT).envs(self.environment.iter().cloned());
        command
    }

    /// Runs a command that asks the server, and repeats it while that is busy or away.
    async fn ask(&self, arguments: &[&str], limit: Duration) -> Result<Vec<u8>, GitError> {
        let is_busy = |error: &GitError| match error {
            GitError::Slow(_) => true,
            GitError::Unreadable(text) => git_may_succeed_later(text),
            GitError::Incomplete(_) | GitError::Refused(_) => false,
        };
        patiently(PATIENCE, is_busy, || self.run(arguments, limit)).await
    }

    /// Returns the settings in a file of the fetched commit, as `git config --null --list` prints them.
    pub(crate) async fn settings(&self, blob: &str) -> Result<Vec<u8>, GitError> {
        self.run(&["config", "--null", "--list", "--no-includes", "--blob", blob], LOOK_TIMEOUT).await
    }

    /// Runs `ssh` with the options and the key that git uses.
    pub(crate) async fn run_ssh(&self, arguments: &[String]) -> Result<Vec<u8>, GitError> {
        let mut command = self.program("sh");
        command.args(["-c", r#"exec $GIT_SSH_COMMAND "$@""#, "ssh"]).args(arguments);
        self.output("ssh", command, LOOK_TIMEOUT).await
    }

    async fn run(&self, arguments: &[&str], limit: Duration) -> Result<Vec<u8>, GitError> {
        self.output(&format!("git {}", arguments[0]), self.command(arguments), limit).await
    }

    /// `name` stands for the command in errors.
    async fn output(&self, name: &str, command: Command, limit: Duration) -> Result<Vec<u8>, GitError> {
        let failed = |reason: &str| GitError::Unreadable(format!("{name} failed: {reason}"));
        let mut command = tokio::process::Command::from(command);
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| failed(&format!("{error}: install git on every manager")))?;
        let mut group = Group(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
        let ended = async {
            let (output, errors) =
                (read_all(child.stdout.take(), MAX_OUTPUT_BYTES), read_all(child.stderr.take(), MAX_ERROR_BYTES));
            let (output, errors) = tokio::try_join!(output, errors)?;
            Ok::<_, io::Error>((child.wait().await?, output, errors))
        };
        let ended = tokio::time::timeout(limit, ended).await;
        let ended =
            ended.map_err(|_| GitError::Slow(format!("{name} failed: it did not end within {}", in_words(limit))))?;
        let (status, output, errors) = ended.map_err(|error| failed(&error.to_string()))?;
        group.0.take();
        if status.success() {
            Ok(output)
        } else {
            Err(failed(&reason(&String::from_utf8_lossy(&errors), &self.private)))
        }
    }

    /// Asks the server for the branch's commit.
    pub(crate) async fn head(&self) -> Result<Head, GitError> {
        let GitAddress { url, branch, .. } = &self.address;
        if is_hash(branch) {
            return Ok(Head::pinned(branch));
        }
        let names = match branch.as_str() {
            "" => vec!["HEAD".to_owned()],
            // The first form of a tag is the commit behind an annotated one.
            _ => {
                vec![format!("refs/heads/{branch}"), format!("refs/tags/{branch}^{{}}"), format!("refs/tags/{branch}")]
            }
        };
        let mut arguments = vec!["ls-remote", "--symref", "--", url];
        arguments.extend(names.iter().map(String::as_str));
        let listing = self.ask(&arguments, LOOK_TIMEOUT).await?;
        first_listed(&String::from_utf8_lossy(&listing), &names).ok_or_else(|| {
            GitError::Unreadable(match branch.as_str() {
                "" => "the repository has no default branch: name one, as in URL#main".to_owned(),
                _ => format!("the repository has no branch or tag {branch}"),
            })
        })
    }

    /// Returns the commits of all branches but the followed one.
    pub(crate) async fn other_branches(&self) -> Result<BTreeMap<String, String>, GitError> {
        let GitAddress { url, branch, .. } = &self.address;
        let listing = self.ask(&["ls-remote", "--symref", "--", url, "HEAD", "refs/heads/*"], LOOK_TIMEOUT).await?;
        let listing = String::from_utf8_lossy(&listing);
        let own = if branch.is_empty() { default_branch(&listing).unwrap_or_default() } else { branch };
        let heads = listing.lines().filter_map(|line| line.split_once("\trefs/heads/"));
        // git would read these characters as parts of a refspec. No valid branch has them.
        let others = heads.filter(|(commit, name)| is_hash(commit) && *name != own && !name.contains([':', '*']));
        Ok(others.map(|(commit, name)| (plain(name), commit.to_owned())).collect())
    }

    /// Returns up to `count` commits of a branch, the newest first. Commits that came by a merge are left out.
    pub(crate) async fn history(&self, head: &Head, count: usize) -> Result<Vec<String>, GitError> {
        // A server that knows no filters sends the files too.
        let options = [format!("--depth={count}"), "--filter=tree:0".to_owned()];
        self.download(&head.at(&head.commit), &options, MAX_FETCH_BYTES).await?;
        let arguments = ["rev-list", "--first-parent", &format!("--max-count={count}"), &head.commit];
        let listing = self.run(&arguments, LOOK_TIMEOUT).await?;
        Ok(String::from_utf8_lossy(&listing).lines().map(str::to_owned).collect())
    }

    /// Runs `git fetch` with these options, and returns the number of compressed bytes.
    async fn download(&self, head: &Head, options: &[String], allowance: u64) -> Result<u64, GitError> {
        let hash_function = if head.commit.len() == 64 { "--object-format=sha256" } else { "--object-format=sha1" };
        self.run(&["init", "--quiet", "--bare", "--template=", hash_function], LOOK_TIMEOUT).await?;
        let wanted = if head.is_exact { &head.commit } else { &head.reference };
        let mut arguments = vec!["fetch", "--quiet", "--no-tags", "--no-recurse-submodules"];
        arguments.extend(options.iter().map(String::as_str));
        arguments.extend(["--", &self.address.url, wanted]);
        let packs = self.folder.path().join("repository/objects/pack");
        let grown = async {
            while bytes_in(&packs) <= allowance {
                tokio::time::sleep(SIZE_PERIOD).await;
            }
        };
        let compressed_bytes = tokio::select! {
            fetched = self.ask(&arguments, FETCH_TIMEOUT) => fetched.map(|_| bytes_in(&packs))?,
            () = grown => u64::MAX,
        };
        if compressed_bytes > allowance {
            let limit = MAX_FETCH_BYTES >> 20;
            let text = format!("the commit and its submodules have more than {limit} MiB when compressed");
            return Err(NodeError::BadRequest(text).into());
        }
        Ok(compressed_bytes)
    }

    /// Fetches one commit without its history. Unless `head` is exact, it is a later commit if the branch has just
    /// moved. `allowance` is the part of [`MAX_FETCH_BYTES`] that is left.
    pub(crate) async fn fetch(&self, head: &Head, allowance: u64) -> Result<Fetched, GitError> {
        let compressed_bytes = self.download(head, &["--depth=1".to_owned()], allowance).await?;
        let unfit = |error| GitError::Refused(NodeError::from(error));
        let described = self.run(&["log", "-1", "--format=%H %s", "FETCH_HEAD^{commit}"], LOOK_TIMEOUT).await;
        let described = plain(String::from_utf8_lossy(&described.map_err(unfit)?).trim_end());
        let (hash, subject) = described.split_once(' ').unwrap_or((&described, ""));
        let listing = self.run(&["ls-tree", "-r", "-t", "-l", "-z", hash], LOOK_TIMEOUT).await.map_err(unfit)?;
        let object = self.run(&["cat-file", "commit", hash], LOOK_TIMEOUT).await.map_err(unfit)?;
        let branch = head.reference.strip_prefix("refs/heads/").unwrap_or_default().to_owned();
        let source = SourceCommit { branch, ..SourceCommit::parse(hash, &String::from_utf8_lossy(&object)) };
        Ok(Fetched { hash: hash.to_owned(), subject: format!("{subject:.200}"), source, listing, compressed_bytes })
    }
}

/// Returns the addresses of a server to which an operator may connect. There are none for an admin, who may use any,
/// and for a name that only the daemon's proxy resolves.
pub(crate) async fn checked_addresses(role: &Role, transport: Transport, host: &str) -> Result<Vec<String>, NodeError> {
    if *role == Role::Admin {
        return Ok(Vec::new());
    }
    // git takes these names for loopback without asking the resolver.
    let is_local = host.to_lowercase().trim_end_matches('.').rsplit('.').next() == Some("localhost");
    let addresses =
        Vec::from_iter(tokio::net::lookup_host((host, 0)).await.into_iter().flatten().map(|address| address.ip()));
    if is_local || addresses.iter().any(|address| !may_connect(role, *address)) {
        return Err(NodeError::Forbidden(format!(
            "{host} is a loopback or link-local address, which needs the role admin"
        )));
    }

    if addresses.is_empty() && (transport == Transport::Ssh || !skep_outbound::git_has_proxy()) {
        return Err(NodeError::BadRequest(format!(
            "the manager cannot resolve {host}: check the repository's address"
        )));
    }
    Ok(addresses
        .iter()
        .map(|address| if address.is_ipv6() { format!("[{address}]") } else { address.to_string() })
        .collect())
}

fn is_hash(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the first of `names` that the output of `git ls-remote` has. git also lists names that merely end so.
fn first_listed(listing: &str, names: &[String]) -> Option<Head> {
    names.iter().find_map(|name| {
        let mut lines = listing.lines().filter_map(|line| line.split_once('\t'));
        let (commit, _) = lines.find(|(commit, listed)| listed == name && is_hash(commit))?;
        let reference = match default_branch(listing) {
            Some(branch) if name == "HEAD" => format!("refs/heads/{branch}"),
            _ => name.trim_end_matches("^{}").to_owned(),
        };
        Some(Head { reference, commit: commit.to_owned(), is_exact: false })
    })
}

/// Reads the output of `git ls-remote --symref`. A name that git would read as a refspec is no branch.
fn default_branch(listing: &str) -> Option<&str> {
    let name = listing.lines().find_map(|line| line.strip_prefix("ref: refs/heads/")?.strip_suffix("\tHEAD"));
    name.filter(|name| !name.contains([':', '*']))
}

async fn read_all(pipe: Option<impl AsyncRead + Unpin>, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe
        && pipe.take(limit + 1).read_to_end(&mut bytes).await? as u64 > limit
    {
        return Err(io::Error::other(format!("its output has more than {} KiB", limit >> 10)));
    }
    Ok(bytes)
}

fn bytes_in(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.metadata().ok()).map(|metadata| metadata.len()).sum()
}

fn write_private(path: &Path, text: &str) -> io::Result<()> {
    // ssh refuses a key that does not end with a newline.
    writeln!(fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?, "{text}")
}

/// Splits credentials for SSH after the last line of the key.
fn key_and_known_hosts(credentials: &str) -> Result<(&str, &str), NodeError> {
    const END: &str = "PRIVATE KEY-----";
    match credentials.rfind(END).filter(|_| credentials.starts_with("-----BEGIN")) {
        Some(end) => Ok(credentials.split_at(end + END.len())),
        None => Err(NodeError::BadRequest(
            "a repository over SSH needs credentials: a private key, followed by the output of `ssh-keyscan HOST`"
                .into(),
        )),
    }
}

/// Returns the value for basic authentication, and the password in it.
pub(crate) fn http_login(credentials: &str) -> Result<[String; 2], NodeError> {
    if credentials.contains(char::is_control) {
        return Err(NodeError::BadRequest("credentials for HTTPS are one line: USER:PASSWORD, or a token".into()));
    }
    // GitHub, GitLab and Gitea take a token as the password of any user.
    let (user, password) = credentials.split_once(':').unwrap_or(("x-access-token", credentials));
    let secret = if password.is_empty() { user } else { password };
    Ok([BASE64_STANDARD.encode(format!("{user}:{password}")), secret.to_owned()])
}

/// Makes one line of git's error output. Every user can read it, so the server's own texts are left out.
fn reason(errors: &str, private: &[String]) -> String {
    const ADVICE: [(&str, &str); 3] = [
        ("could not read Username", "the server wants credentials, or has refused them"),
        (
            "Host key verification failed",
            "the server's key is unknown or has changed: add the output of `ssh-keyscan HOST` to the credentials",
        ),
        ("returned error: 30", "the server redirects: use the URL that it redirects to, which often ends in .git"),
    ];
    if let Some((_, advice)) = ADVICE.iter().find(|(sign, _)| errors.contains(sign)) {
        return (*advice).to_owned();
    }
    let is_own = |line: &&str| !line.is_empty() && !line.starts_with("remote:") && !line.starts_with("hint:");
    let lines =
        errors.lines().filter(is_own).take(2).map(|line| line.trim_start_matches("fatal: ").trim_end_matches('.'));
    let text = private.iter().fold(Vec::from_iter(lines).join("; "), |text, secret| text.replace(secret, "(hidden)"));
    skep_outbound::tls::with_advice(format!("{:.400}", plain(&skep_build::source::without_credentials(&text))))
}

#[cfg(test)]
pub(crate) mod tests {
    use skep_model::containers::secret::SecretBytes;

    use super::*;

    /// Returns a repository with one commit, of the files that the script makes.
    pub(crate) fn repository(script: &str) -> TempDir {
        let folder = tempfile::tempdir().unwrap();
        let script = format!(
            "set -e; git init -q -b main; {script}; git add -A; git -c user.name=n -c user.email=n@example.com commit -qm First"
        );
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).current_dir(&folder).env_clear().envs(ENVIRONMENT.into_iter().take(3));
        assert!(shell.status().unwrap().success());
        folder
    }

    pub(crate) async fn open(parent: &Path, address: &str, credentials: &str) -> Remote {
        let address = GitAddress::parse(address).unwrap();
        let requested =
            GitDeployRequest { address, credentials: SecretBytes(credentials.into()), ..GitDeployRequest::default() };
        Remote::open(parent, &Role::Admin, &requested).await.unwrap()
    }

    #[test]
    fn a_branch_goes_before_a_tag_and_an_annotated_tag_means_its_commit() {
        let [first, second] = ["1", "2"].map(|digit| digit.repeat(40));
        let names = ["refs/heads/v", "refs/tags/v^{}", "refs/tags/v"].map(str::to_owned);
        let listing = format!("{first}\trefs/x/refs/heads/v\n{first}\trefs/tags/v\n{second}\trefs/tags/v^{{}}\n");
        assert_eq!(
            first_listed(&listing, &names),
            Some(Head { reference: "refs/tags/v".into(), commit: second, is_exact: false })
        );
        assert_eq!(first_listed(&format!("{listing}{first}\trefs/heads/v"), &names).unwrap().reference, "refs/heads/v");
    }

    #[tokio::test]
    async fn the_history_of_the_default_branch_has_its_own_commits_and_each_can_be_fetched() {
        let script = "git config user.name n; git config user.email n@example.com
            commit() { git commit -q --allow-empty -m $1; }
            commit Oldest; commit Older; git switch -qc side; commit Side; git switch -q main
            git merge -q --no-ff -m Merge side; touch a";
        let repository = repository(script);
        let remote = || open(repository.path(), repository.path().to_str().unwrap(), "");
        let head = remote().await.head().await.map_err(NodeError::from).unwrap();
        assert_eq!(head.branch(), "main");
        let mut subjects = Vec::new();
        for commit in remote().await.history(&head, 3).await.map_err(NodeError::from).unwrap() {
            let fetched = remote().await.fetch(&head.at(&commit), MAX_FETCH_BYTES).await;
            let fetched = fetched.map_err(NodeError::from).unwrap();
            subjects.push(format!("{} of {}", fetched.subject, fetched.source.branch));
        }
        assert_eq!(subjects, ["First of main", "Merge of main", "Older of main"]);
    }

    #[tokio::test]
    async fn credentials_reach_the_server_and_no_error() {
        let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        let remote = open(folder.path(), &format!("http://{}/a", server.local_addr().unwrap()), "ada:hunter2\n").await;
        let serve = async {
            let (mut stream, _) = server.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            let answer = "HTTP/1.1 403 Forbidden\r\nContent-Type: text/plain\r\nContent-Length: 7\r\n\r\nhunter2";
            tokio::io::AsyncWriteExt::write_all(&mut stream, answer.as_bytes()).await.unwrap();
            String::from_utf8(request).unwrap()
        };
        let (request, head) = tokio::join!(serve, remote.head());
        assert!(request.contains("Authorization: Basic YWRhOmh1bnRlcjI="), "{request}");
        let error = NodeError::from(head.map(drop).err().unwrap()).to_string();
        assert!(error.contains("403") && !error.contains("hunter2"), "{error}");
        assert_eq!(reason("fatal: remote error: hunter2", &remote.private), "remote error: (hidden)");
    }

    #[tokio::test]
    async fn no_name_of_the_loopback_is_open_to_an_operator() {
        for host in ["127.1", "localhost", "git.LocalHost."] {
            let checked = checked_addresses(&"operator:shop".parse().unwrap(), Transport::Ssh, host).await;
            assert!(matches!(checked, Err(NodeError::Forbidden(_))), "{host}");
        }
    }
}
