//! Tests of submodules and Git LFS, with real repositories and with stand-ins for HTTP servers on the loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use serde_json::json;
use skep_compose::{FileError, Files};
use skep_model::containers::secret::SecretBytes;
use skep_os::locked;
use tempfile::TempDir;

use super::*;
use crate::commit::tests::{fetch, set_url};
use crate::git::tests::repository;

/// The SHA-256 of `hello`.
const HELLO: &str = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";
/// `ada:hunter2` in Base64.
const BASIC: &str = "YWRhOmh1bnRlcjI=";

/// An HTTP server that records the heads of its requests.
pub(crate) struct Server {
    pub(crate) url: String,
    pub(crate) heads: Arc<Mutex<Vec<String>>>,
}

impl Server {
    /// `answer` gets a request's path, and returns the status with further header lines, and the body.
    pub(crate) fn start(answer: impl Fn(&str) -> (String, String) + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self { url: format!("http://{}", listener.local_addr().unwrap()), heads: Arc::default() };
        let heads = server.heads.clone();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten().map(BufReader::new) {
                let mut head = String::new();
                while stream.read_line(&mut head).unwrap() > 2 {}
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                stream.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
                let (status, body) = answer(head.split(' ').nth(1).unwrap());
                locked(&heads).push(head);
                let length = body.len();
                let text = format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}");
                stream.get_mut().write_all(text.as_bytes()).unwrap();
            }
        });
        server
    }

    fn always(status: &'static str, body: &'static str) -> Self {
        Self::start(move |_| (status.to_owned(), body.to_owned()))
    }

    /// Returns for each request whether it had the credentials.
    fn got_credentials(&self) -> Vec<bool> {
        locked(&self.heads).iter().map(|head| head.contains(BASIC)).collect()
    }
}

/// Returns the lines of a script that add a submodule.
pub(crate) fn submodule(path: &str, url: &str, commit: &str) -> String {
    format!(
        "mkdir -p {path}; git update-index --add --cacheinfo 160000,{commit},{path}; \
         git config -f .gitmodules submodule.{path}.path {path}; git config -f .gitmodules submodule.{path}.url {url}"
    )
}

fn submodule_of(path: &str, repository: &TempDir) -> String {
    let folder = repository.path().display();
    let name = repository.path().file_name().unwrap().display();
    submodule(path, &format!("../{name}"), &format!("$(git -C {folder} rev-list --max-parents=0 HEAD)"))
}

/// Returns the line of a script that writes an LFS pointer to `hello`.
pub(crate) fn pointer(path: &str, size: u64) -> String {
    format!("printf 'version https://git-lfs.github.com/spec/v1\noid sha256:{HELLO}\nsize {size}\n' >{path}")
}

/// Returns a repository whose file `logo` is `hello` in the LFS server of `ada/shop` at this URL.
fn with_lfs_file(server: &str, size: u64) -> TempDir {
    repository(&format!("{}; git config -f .lfsconfig lfs.url {server}/ada/shop.git/info/lfs", pointer("logo", size)))
}

/// Completes a commit as for an admin's stack whose repository is on `own_server`. The commit is built in `role`.
async fn complete<T: Send + 'static>(
    role: &str,
    own_server: &str,
    commit: Commit,
    permits: usize,
    load: impl Fn(&Commit) -> Result<T, FileError> + Send + 'static,
) -> Result<Result<T, FileError>, GitError> {
    let address = GitAddress::parse(&format!("{own_server}/ada/shop")).unwrap();
    let requested = GitDeployRequest { address, credentials: SecretBytes("ada:hunter2".into()), ..Default::default() };
    let roles = Roles { on_own_server: Role::Admin, of_commit: role.parse().unwrap() };
    let (folder, permits) = (tempfile::tempdir().unwrap(), Semaphore::new(permits));
    let completion = Completion { folder: folder.path(), requested: &requested, roles, permits: &permits };
    let attempt = move |commit: &Commit| {
        let result = load(commit);
        Attempt { has_succeeded: result.is_ok(), result }
    };
    Ok(completion.load(commit, attempt).await?.1)
}

async fn read_as(role: &str, repository: &TempDir, own_server: &str, path: &str) -> Result<String, String> {
    let (mut commit, path) = (fetch(repository.path(), "").await.unwrap(), format!("{ROOT}/{path}"));
    if !own_server.is_empty() {
        set_url(&mut commit, &format!("{own_server}/ada/shop"));
    }
    let loaded = complete(role, own_server, commit, 1, move |commit| commit.read(&path, u64::MAX)).await;
    let content = loaded.map_err(|error| NodeError::from(error).to_string())?;
    content.map(|bytes| String::from_utf8(bytes).unwrap()).map_err(|error| error.to_string())
}

async fn read(repository: &TempDir, own_server: &str, path: &str) -> Result<String, String> {
    read_as("admin", repository, own_server, path).await
}

#[tokio::test]
async fn nested_submodules_are_fetched_at_their_pinned_commits_and_unused_ones_are_not() {
    let icons = repository(
        "echo pinned >a; ln -s ../../../etc/hosts out; git add -A; git -c user.name=n -c user.email=n@example.com commit -qm Old; \
         echo newer >a",
    );
    let theme = repository(&submodule_of("icons", &icons));
    let unused = submodule("unused", "../missing", &"1".repeat(40));
    let shop = repository(&format!("{}; {unused}", submodule_of("theme", &theme)));
    assert_eq!(read(&shop, "", "theme/icons/a").await.unwrap(), "pinned\n");
    assert_eq!(read(&shop, "", "theme/icons/out").await.unwrap_err(), "it is outside the repository");
    let error = read(&shop, "", "unused/a").await.unwrap_err();
    assert!(error.starts_with("cannot fetch the submodule unused: commit 1111111"), "{error}");
    let error = read_as("operator:shop", &shop, "", "theme/icons/a").await.unwrap_err();
    assert!(error.ends_with("needs the role admin"), "{error}");
}

#[tokio::test]
async fn a_submodule_that_is_never_updated_is_an_empty_folder() {
    let added = submodule("docs", "../missing", &"1".repeat(40));
    let shop = repository(&format!("{added}; git config -f .gitmodules submodule.docs.update none"));
    assert_eq!(read(&shop, "", "docs/a").await, Err(FileError::Missing.to_string()));
}

#[tokio::test]
async fn a_submodule_on_another_server_gets_no_credentials() {
    let other = Server::always("401 Unauthorized", "");
    let redirect = format!("302 Found\r\nLocation: {}/theme/info/refs?service=git-upload-pack", other.url);
    let own = Server::start(move |_| (redirect.clone(), String::new()));
    let added = [("near", &own), ("far", &other)]
        .map(|(path, server)| submodule(path, &format!("{}/theme", server.url), &"1".repeat(40)));
    let shop = repository(&added.join("; "));
    assert!(read(&shop, &own.url, "near/a").await.unwrap_err().contains("the server redirects"));
    assert!(read(&shop, &own.url, "far/a").await.unwrap_err().ends_with("so it gets no credentials"));
    assert!(read_as("operator:shop", &shop, &own.url, "far/a").await.unwrap_err().contains("loopback"));
    assert_eq!((own.got_credentials(), other.got_credentials()), (vec![true], vec![false]));
}

/// Starts an LFS server that copies the credentials into its link, as Gitea does. Other paths redirect to `elsewhere`.
fn lfs_server(href: impl Fn() -> String + Send + 'static, elsewhere: &str) -> Server {
    let redirect = format!("307 Temporary Redirect\r\nLocation: {elsewhere}/file");
    Server::start(move |path| {
        let download = json!({"href": href(), "header": {"Authorization": format!("Basic {BASIC}")}});
        match path {
            "/ada/shop.git/info/lfs/objects/batch" => (
                "200 OK".to_owned(),
                json!({"objects": [{"oid": HELLO, "actions": {"download": download}}]}).to_string(),
            ),
            _ => (redirect.clone(), String::new()),
        }
    })
}

#[tokio::test]
async fn an_lfs_link_or_redirect_to_another_server_gets_no_credentials() {
    let other = Server::always("200 OK", "hello");
    let href = Arc::new(Mutex::new(format!("{}/file", other.url)));
    let shared = href.clone();
    let own = lfs_server(move || locked(&shared).clone(), &other.url);
    let shop = with_lfs_file(&own.url, 5);
    assert_eq!(read(&shop, &own.url, "logo").await.unwrap(), "hello");
    *locked(&href) = format!("{}/moved", own.url);
    assert_eq!(read(&shop, &own.url, "logo").await.unwrap(), "hello");
    assert_eq!(own.got_credentials(), [true; 3]);
    assert!(read_as("operator:shop", &shop, &own.url, "logo").await.unwrap_err().contains("loopback"));
    assert_eq!(other.got_credentials(), [false; 2]);
}

#[tokio::test]
async fn an_lfs_file_with_another_hash_or_size_is_refused() {
    for (content, size, reason) in [
        ("hallo", 5, "another size or hash"),
        ("hello", 4, "another size"),
        ("hello", 6, "another size"),
        ("", 3 << 30, "2 GiB"),
    ] {
        let files = Server::always("200 OK", content).url;
        let own = lfs_server(move || files.clone(), "");
        let error = read(&with_lfs_file(&own.url, size), &own.url, "logo").await.unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn a_link_from_another_lfs_server_to_the_own_server_gets_no_credentials_and_no_other_host() {
    let own = Server::always("200 OK", "hello");
    let download = json!({"href": format!("{}/file", own.url), "header": {"Host": "other.test"}});
    let batch = json!({"objects": [{"oid": HELLO, "actions": {"download": download}}]}).to_string();
    let other = Server::start(move |_| ("200 OK".to_owned(), batch.clone()));
    assert_eq!(read(&with_lfs_file(&other.url, 5), &own.url, "logo").await.unwrap(), "hello");
    assert_eq!((own.got_credentials(), other.got_credentials()), (vec![false], vec![false]));
    assert!(!locked(&own.heads)[0].contains("other.test"));
}

#[tokio::test]
async fn the_commit_of_an_admins_remote_repository_cannot_name_the_loopback() {
    // No request goes to this address, because the commit is read from a folder.
    const REMOTE: &str = "https://192.0.2.1";
    let near = Server::always("404 Not Found", "");
    let with_submodule = repository(&submodule("theme", &format!("{}/theme", near.url), &"1".repeat(40)));
    for (shop, path) in [(with_lfs_file(&near.url, 5), "logo"), (with_submodule, "theme/a")] {
        let error = read(&shop, REMOTE, path).await.unwrap_err();
        assert!(error.ends_with("which a commit or a server may not name"), "{error}");
    }
    assert!(near.got_credentials().is_empty());
}

#[tokio::test]
async fn a_load_that_can_do_without_a_submodule_fetches_nothing_and_needs_no_permit() {
    let shop = repository(&submodule("docs", "../missing", &"1".repeat(40)));
    let commit = fetch(shop.path(), "").await.unwrap();
    let loaded = complete("admin", "", commit, 0, |commit| Ok(commit.entry("/repository/docs").is_ok()));
    let loaded = tokio::time::timeout(Duration::from_mins(1), loaded).await;
    assert!(matches!(loaded, Ok(Ok(Ok(false)))));
}

#[tokio::test]
async fn a_submodule_is_fetched_for_an_optional_file_in_it() {
    let theme = repository("echo A=1 >env");
    let shop = repository(&submodule_of("theme", &theme));
    let commit = fetch(shop.path(), "").await.unwrap();
    let loaded = complete("admin", "", commit, 1, |commit| Ok(commit.read("/repository/theme/env", 9).is_ok())).await;
    assert!(matches!(loaded, Ok(Ok(true))));
}

#[tokio::test]
async fn a_part_that_cannot_be_fetched_now_is_no_refusal_of_the_commit() {
    let server = Server::always("404 Not Found", "");
    let with_submodule = repository(&submodule("logo", "../missing", &"1".repeat(40)));
    for shop in [with_lfs_file(&server.url, 5), with_submodule] {
        let commit = fetch(shop.path(), "").await.unwrap();
        let loaded = complete("admin", "", commit, 1, |commit| commit.read("/repository/logo", 9)).await;
        assert!(matches!(loaded, Err(GitError::Incomplete(_))));
    }
}

#[tokio::test]
async fn many_submodules_are_found_one_by_one_and_share_one_limit_of_size() {
    let theme = repository("echo blue >a");
    let paths = || (0..12).map(|number| format!("theme{number}"));
    let shop = repository(&Vec::from_iter(paths().map(|path| submodule_of(&path, &theme))).join("; "));
    let read_all =
        move |commit: &Commit| paths().try_for_each(|path| commit.read(&format!("{ROOT}/{path}/a"), 9).map(drop));
    let commit = fetch(shop.path(), "").await.unwrap();
    assert!(matches!(complete("admin", "", commit, 1, read_all).await, Ok(Ok(()))));

    let size_of_theme = crate::git::MAX_FETCH_BYTES - fetch(theme.path(), "").await.unwrap().allowance;
    let mut commit = fetch(shop.path(), "").await.unwrap();
    commit.allowance = size_of_theme * 5 / 2;
    let error = NodeError::from(complete("admin", "", commit, 1, read_all).await.unwrap_err()).to_string();
    assert!(error.contains("theme2: ") && error.ends_with("256 MiB when compressed"), "{error}");
}
