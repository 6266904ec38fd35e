//! Git LFS, which keeps large files on a server and only small pointer files in git: the format of a pointer, the
//! address of the server, and the batch API that returns the address of each file.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use serde_json::json;
use skep_model::deploys::stack::git::{GitAddress, Transport};
use url::Url;

use crate::http::{Answer, Failure, Login, Request, is_web_address};
use crate::submodules::{Parts, settings};

/// The sizes that a pointer file can have.
pub const POINTER_BYTES: Range<u64> = 120..1024;
/// Limit of the files in one request. GitHub takes no more.
pub const BATCH_SIZE: usize = 100;
const VERSIONS: [&str; 2] = ["version https://git-lfs.github.com/spec/", "version https://hawser.github.com/spec/"];
const MEDIA_TYPE: &str = "application/vnd.git-lfs+json";
/// A link may not set these headers, which decide what site gets a request, and where the request ends.
const RESERVED_HEADERS: [&str; 3] = ["host", "content-length", "transfer-encoding"];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Pointer {
    /// The SHA-256 of the file, as 64 hexadecimal digits in lower case.
    pub oid: String,
    pub size: u64,
}

impl Pointer {
    /// Returns `None` for an ordinary file, and an error for a pointer whose file cannot be fetched.
    pub fn parse(content: &[u8]) -> Result<Option<Self>, String> {
        if !VERSIONS.iter().any(|version| content.starts_with(version.as_bytes())) {
            return Ok(None);
        }
        let text = String::from_utf8_lossy(content);
        let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key));
        if value("ext-").is_some() {
            return Err("its pointer of Git LFS needs an extension, which skep does not run".to_owned());
        }
        let is_hash =
            |oid: &&str| oid.len() == 64 && oid.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        match (value("oid sha256:").filter(is_hash), value("size ").and_then(|size| size.parse().ok())) {
            (Some(oid), Some(size)) => Ok(Some(Self { oid: oid.to_owned(), size })),
            _ => Err("its pointer of Git LFS is damaged".to_owned()),
        }
    }
}

/// The way to a repository's LFS server.
#[derive(Debug, PartialEq, Eq)]
pub enum Discovery {
    Known(Link),
    /// `ssh` with these arguments prints a [`Link`] in JSON.
    BySsh(Vec<String>),
}

/// An address with the headers that open it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Link {
    href: String,
    header: Option<BTreeMap<String, String>>,
}

/// `listing` is the output of `git config --null --list` for the repository's `.lfsconfig`.
pub fn discover(repository: &GitAddress, listing: &str) -> Result<Discovery, String> {
    let known = |href: String| Ok(Discovery::Known(Link { href, header: None }));
    let settings = BTreeMap::from_iter(settings(listing));
    if let Some(url) = settings.get("lfs.url").or(settings.get("remote.origin.lfsurl")) {
        return known((*url).to_owned());
    }
    // The server's shell reads the path.
    let is_plain = |path: &str| path.chars().all(|letter| letter.is_ascii_alphanumeric() || "/._-~+".contains(letter));
    match Parts::of(repository) {
        Some(Parts { transport: Transport::Https | Transport::Http, .. }) => known(usual_address(repository)),
        Some(Parts { transport: Transport::Ssh, user, host, port, path, .. }) if is_plain(path) => {
            let mut arguments = port.map_or_else(Vec::new, |port| vec!["-p".to_owned(), port.to_string()]);
            let destination = if user.is_empty() { host.to_owned() } else { format!("{user}@{host}") };
            arguments.extend(["--".to_owned(), destination, format!("git-lfs-authenticate {path} download")]);
            Ok(Discovery::BySsh(arguments))
        }
        _ => Err("the repository's address has no LFS server: use its https:// URL".to_owned()),
    }
}

/// Returns the address of the LFS server that follows from a repository's HTTP address.
fn usual_address(repository: &GitAddress) -> String {
    format!("{}.git/info/lfs", repository.url.trim_end_matches('/').trim_end_matches(".git"))
}

impl Link {
    /// Returns the login for this LFS server and for its links. Only the usual LFS server of a repository on the
    /// login's own server gets it, because a commit can name any other address.
    pub fn login<'a>(&self, repository: &GitAddress, login: Option<&'a Login>) -> Option<&'a Login> {
        let is_usual = self.href.trim_end_matches('/') == usual_address(repository);
        login.filter(|login| is_usual && Url::parse(&self.href).is_ok_and(|url| login.is_for(&url)))
    }

    /// Only the server of `login` gets the credentials.
    fn request(&self, suffix: &str, login: Option<&Login>) -> Result<Request, Failure> {
        let href = if suffix.is_empty() { &self.href } else { self.href.trim_end_matches('/') };
        let url = Url::parse(&format!("{href}{suffix}")).ok().filter(is_web_address);
        let url = url.ok_or_else(|| Failure::lasting("the LFS server's address is not a plain HTTP or HTTPS URL"))?;
        let mut headers = Vec::from_iter(self.header.clone().unwrap_or_default());
        headers.retain(|(name, _)| !RESERVED_HEADERS.iter().any(|reserved| name.eq_ignore_ascii_case(reserved)));
        match login {
            // Gitea copies the client's own `Authorization` into each link, wherever the link leads.
            Some(login) if !login.is_for(&url) => headers.retain(|(_, value)| !login.is_in(value)),
            Some(login) if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("authorization")) => {
                headers.push(("Authorization".to_owned(), format!("Basic {}", login.basic)));
            }
            _ => {}
        }
        Ok(Request { url, headers, body: None })
    }

    /// Returns the request that asks this LFS server for the addresses of files. `login` is from [`Self::login`].
    pub fn batch(&self, pointers: &[Pointer], login: Option<&Login>) -> Result<Request, Failure> {
        let body = json!({"operation": "download", "transfers": ["basic"], "objects": pointers});
        let request = self.request("/objects/batch", login)?.with_header("Accept", MEDIA_TYPE);
        // With a `?` or `#`, a commit could send a POST to any path of a server.
        if self.href.contains(['?', '#']) {
            return Err(Failure::lasting("the LFS server's address cannot have a ? or #"));
        }
        Ok(Request { body: Some(body), ..request.with_header("Content-Type", MEDIA_TYPE) })
    }
}

/// The answer to [`Link::batch`].
#[derive(Deserialize)]
pub struct Batch {
    objects: Vec<Object>,
}

#[derive(Deserialize)]
struct Object {
    oid: String,
    /// True if the link works without the client's credentials.
    authenticated: Option<bool>,
    actions: Option<Actions>,
    error: Option<ObjectError>,
}

#[derive(Deserialize)]
struct Actions {
    download: Option<Link>,
}

#[derive(Deserialize)]
struct ObjectError {
    code: u16,
}

impl Batch {
    pub fn parse(answer: &Answer) -> Result<Self, Failure> {
        answer.json("read its LFS files")
    }

    /// Returns the request that downloads a file. `login` is the one that the batch was asked with.
    pub fn download(&self, pointer: &Pointer, login: Option<&Login>) -> Result<Request, Failure> {
        match self.objects.iter().find(|object| object.oid == pointer.oid) {
            Some(Object { actions: Some(Actions { download: Some(link) }), error: None, authenticated, .. }) => {
                let mut request = link.request("", login)?;
                // A signed address refuses a second proof.
                if *authenticated == Some(true) && link.header.as_ref().is_none_or(BTreeMap::is_empty) {
                    request.headers.clear();
                }
                Ok(request)
            }
            Some(Object { error: Some(ObjectError { code }), .. }) if !matches!(code, 404 | 410) => {
                Err(Failure::lasting(format!("the LFS server refuses it with code {code}")))
            }
            _ => Err(Failure::temporary("the LFS server does not have it: push it with `git lfs push --all`")),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::http::tests::{answer, login};

    fn pointer() -> Pointer {
        Pointer { oid: "a".repeat(64), size: 5 }
    }

    #[test]
    fn a_pointer_is_read_and_a_damaged_one_is_no_ordinary_file() {
        let text = format!("version https://git-lfs.github.com/spec/v1\noid sha256:{}\nsize 5\n", pointer().oid);
        assert!(POINTER_BYTES.contains(&(text.len() as u64)));
        for valid in [text.clone(), text.replace('\n', "\r\n"), text.replace("git-lfs", "hawser")] {
            assert_eq!(Pointer::parse(valid.as_bytes()), Ok(Some(pointer())));
        }
        for (old, new) in [("aaa\n", "/..\n"), ("size 5", "size -5"), ("oid ", "ext-0-crypt sha256:1\noid ")] {
            assert!(Pointer::parse(text.replace(old, new).as_bytes()).is_err(), "{new}");
        }
        assert_eq!(Pointer::parse(format!("A pointer has {text}").as_bytes()), Ok(None));
    }

    #[test]
    fn the_server_follows_from_the_repositorys_address_unless_the_repository_names_one() {
        let batch = |url: &str, listing: &str| match discover(&GitAddress::parse(url).unwrap(), listing)? {
            Discovery::Known(link) => {
                let request = link.batch(&[], Some(&login("https://git.test/a"))).map_err(|failure| failure.reason)?;
                Ok::<_, String>(format!("{} {}", request.url, request.headers[0].0))
            }
            Discovery::BySsh(arguments) => Ok(arguments.join(" ")),
        };
        for url in ["https://git.test/a", "https://git.test/a.git/"] {
            assert_eq!(batch(url, "").unwrap(), "https://git.test/a.git/info/lfs/objects/batch Authorization");
        }
        let named = batch("https://git.test/a", "lfs.url\nhttps://other.test/lfs/\0");
        assert_eq!(named.unwrap(), "https://other.test/lfs/objects/batch Accept", "it gets no credentials");
        let by_ssh = batch("ssh://git@git.test:2222/ada/a.git", "");
        assert_eq!(by_ssh.unwrap(), "-p 2222 -- git@git.test git-lfs-authenticate ada/a.git download");
        for end in ["?", "#", "/objects/batch?a="] {
            assert!(
                batch("https://git.test/a", &format!("lfs.url\nhttps://git.test/api/v1/x{end}\0")).is_err(),
                "{end}"
            );
        }
        for (url, listing) in [("git@git.test:a;b", ""), ("/srv/a", ""), ("/srv/a", "lfs.url\nfile:///srv/lfs\0")] {
            assert!(batch(url, listing).is_err(), "{url}");
        }
    }

    #[test]
    fn a_link_to_another_server_gets_its_own_headers_but_never_the_credentials() {
        let headers = |object: Value| {
            let batch = Batch::parse(&answer(200, &json!({"objects": [object]}).to_string())).unwrap();
            let request = batch.download(&pointer(), Some(&login("https://git.test/a")))?;
            Ok::<_, Failure>(Vec::from_iter(request.headers.into_iter().map(|(_, value)| value)).join(", "))
        };
        let link = |href: &str, header: Value| json!({"oid": pointer().oid, "size": 5, "actions": {"download": {"href": href, "header": header}}});
        let basic = "Basic YWRhOmh1bnRlcjI=";
        assert_eq!(headers(link("https://git.test/1", Value::Null)).unwrap(), basic);
        assert_eq!(headers(link("https://git.test/1", json!({"authorization": "Bearer x"}))).unwrap(), "Bearer x");
        assert_eq!(headers(link("https://other.test/1", Value::Null)).unwrap(), "");
        let copied = json!({"Authorization": basic, "X-Token": "hunter2", "X-Signature": "s"});
        assert_eq!(headers(link("https://other.test/1", copied)).unwrap(), "s");
        let reserved = json!({"HOST": "other.test", "Content-Length": "9", "transfer-encoding": "chunked"});
        assert_eq!(headers(link("https://git.test/1", reserved)).unwrap(), basic);
        assert!(headers(link("file:///etc/hosts", Value::Null)).is_err());
        let missing = headers(json!({"oid": pointer().oid, "error": {"code": 404, "message": "hunter2"}}));
        assert!(missing.unwrap_err().reason.starts_with("the LFS server does not have it"));
    }

    #[test]
    fn only_the_usual_lfs_server_of_a_repository_on_the_own_server_gets_the_login() {
        let own = login("https://git.test/a");
        for (repository, listing, gets_login) in [
            ("https://git.test/a", "", true),
            ("https://git.test/theme.git", "", true),
            ("https://git.test/a", "lfs.url\nhttps://git.test/a.git/info/lfs/\0", true),
            ("https://git.test/a", "lfs.url\nhttps://git.test/api/v1/x\0", false),
            ("https://git.test/a", "lfs.url\nhttps://other.test/a.git/info/lfs\0", false),
            ("https://other.test/a", "", false),
            ("https://other.test/a", "lfs.url\nhttps://git.test/a.git/info/lfs\0", false),
        ] {
            let repository = GitAddress::parse(repository).unwrap();
            let Ok(Discovery::Known(server)) = discover(&repository, listing) else { panic!("no server") };
            assert_eq!(server.login(&repository, Some(&own)).is_some(), gets_login, "{server:?}");
        }
    }
}
