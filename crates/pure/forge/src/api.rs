//! Finds out which forge serves a repository, and where the repository's API is.
//!
//! A host's name says nothing about a forge that somebody runs themselves. So skep asks for a path that each forge has,
//! without credentials, and looks for a sign of that forge in the answer.

use serde_json::Value;
use url::Url;

use crate::http::{Answer, Failure, Login, Request};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    GitHub,
    GitLab,
    /// Forgejo has the same API.
    Gitea,
}

/// The API of one repository.
#[derive(Clone)]
pub struct Forge {
    pub kind: Kind,
    /// The URL below which the repository's paths are.
    base: Url,
    authorization: Option<String>,
}

/// A forge that the server may be.
pub struct Candidate {
    pub forge: Forge,
    /// The request whose answer shows it. `None` for GitHub's own servers.
    pub probe: Option<Request>,
}

/// Returns the forges that can serve a repository at this URL, in the order in which they are asked for.
pub fn candidates(repository: &Url, login: Option<&Login>) -> Vec<Candidate> {
    let path = repository.path().trim_matches('/');
    let names = Vec::from_iter(path.strip_suffix(".git").unwrap_or(path).split('/'));
    let Some((prefix, [owner, name])) = names.split_last_chunk() else { return Vec::new() };
    let origin = repository.origin().ascii_serialization();
    let root = |prefix: &[&str]| prefix.iter().fold(origin.clone(), |root, folder| format!("{root}/{folder}"));
    let candidate = |kind: Kind, api: String, path: String, probe: Option<&str>| {
        let authorization = login.filter(|login| login.is_for(repository)).map(|login| match kind {
            Kind::GitHub | Kind::GitLab => format!("Bearer {}", login.secret),
            // Gitea also takes a user's password in this form.
            Kind::Gitea => format!("Basic {}", login.basic),
        });
        let forge = Forge { kind, base: format!("{api}/{path}/").parse().ok()?, authorization };
        let probe = match probe {
            Some(path) => Some(Request::get(format!("{api}/{path}").parse().ok()?)),
            None => None,
        };
        Some(Candidate { forge, probe })
    };
    let of_repository = || format!("repos/{owner}/{name}");
    // GitHub's own servers have their API on a second host.
    if let Some(host) =
        origin.strip_prefix("https://").filter(|host| *host == "github.com" || host.ends_with(".ghe.com"))
    {
        return Vec::from_iter(candidate(Kind::GitHub, format!("https://api.{host}"), of_repository(), None));
    }
    let mut all = vec![candidate(Kind::Gitea, format!("{}/api/v1", root(prefix)), of_repository(), Some("version"))];
    // GitLab has groups in groups, and can be installed below one folder.
    for folders in 0..=prefix.len().min(1) {
        let (prefix, project) = names.split_at(folders);
        let project = format!("projects/{}", project.join("%2F"));
        all.push(candidate(Kind::GitLab, format!("{}/api/v4", root(prefix)), project, Some("version")));
    }
    if prefix.is_empty() {
        all.push(candidate(Kind::GitHub, format!("{origin}/api/v3"), of_repository(), Some("meta")));
    }
    all.into_iter().flatten().collect()
}

/// The failure if no candidate fits.
pub fn unknown_server() -> Failure {
    Failure::lasting("the server is not GitHub, GitLab, Gitea or Forgejo")
}

impl Kind {
    /// Whether the answer to the probe is this forge's. A server that is busy shows nothing.
    pub fn is_shown_by(self, answer: &Answer) -> Result<bool, Failure> {
        if answer.is_temporary() {
            return Err(answer.failure("ask for the version"));
        }
        let has_header = |name: &str| answer.header_names.iter().any(|present| present == name);
        let body = serde_json::from_slice::<Value>(&answer.body).unwrap_or_default();
        Ok(match self {
            Self::GitHub => has_header("x-github-enterprise-version"),
            // Every page of GitLab has the header, but only its API asks for a token in JSON.
            Self::GitLab => {
                answer.status == 401 && (has_header("x-gitlab-meta") || body["message"] == "401 Unauthorized")
            }
            Self::Gitea if answer.is_success() => body["version"].is_string(),
            Self::Gitea => body["message"].as_str().is_some_and(|text| text.starts_with("Only signed in user")),
        })
    }
}

impl Forge {
    /// Returns a GET request for a path below the repository's API.
    pub(crate) fn request(&self, path: &str, query: &str) -> Request {
        let mut url = self.base.clone();
        url.set_path(&format!("{}{path}", self.base.path()));
        url.set_query(Some(query).filter(|query| !query.is_empty()));
        let request = Request::get(url).with_header("Accept", "application/json");
        match &self.authorization {
            Some(value) => request.with_header("Authorization", value),
            None => request,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::http::tests::{answer, login};

    /// Returns the forge of `https://git.test/ada/shop.git`.
    pub(crate) fn forge(kind: Kind) -> Forge {
        let login = login("https://git.test/ada/shop.git");
        let mut all = candidates(&login.repository, Some(&login)).into_iter();
        all.find(|candidate| candidate.forge.kind == kind).unwrap().forge
    }

    fn bases(repository: &str) -> Vec<String> {
        let all = candidates(&repository.parse().unwrap(), None);
        all.into_iter().map(|candidate| candidate.forge.base.into()).collect()
    }

    #[test]
    fn the_api_is_on_the_repositorys_own_server_except_at_github() {
        assert_eq!(bases("https://github.com/ada/shop.git"), ["https://api.github.com/repos/ada/shop/"]);
        assert_eq!(bases("https://acme.ghe.com/ada/shop/"), ["https://api.acme.ghe.com/repos/ada/shop/"]);
        assert_eq!(
            bases("http://github.com.test:3000/ada/shop"),
            [
                "http://github.com.test:3000/api/v1/repos/ada/shop/",
                "http://github.com.test:3000/api/v4/projects/ada%2Fshop/",
                "http://github.com.test:3000/api/v3/repos/ada/shop/",
            ]
        );
        assert_eq!(
            bases("https://git.test/code/ada/shop.git"),
            [
                "https://git.test/code/api/v1/repos/ada/shop/",
                "https://git.test/api/v4/projects/code%2Fada%2Fshop/",
                "https://git.test/code/api/v4/projects/ada%2Fshop/",
            ]
        );
        assert!(bases("https://git.test/shop.git").is_empty());
    }

    #[test]
    fn a_forge_is_known_by_its_answer_and_a_probe_has_no_credentials() {
        let with_header = |status, name: &str| Answer { header_names: vec![name.to_owned()], ..answer(status, "") };
        for (answer, shown) in [
            (answer(200, r#"{"version":"1.25.5"}"#), Some(Kind::Gitea)),
            (answer(403, r#"{"message":"Only signed in user is allowed to call APIs."}"#), Some(Kind::Gitea)),
            (answer(401, r#"{"message":"401 Unauthorized"}"#), Some(Kind::GitLab)),
            (with_header(401, "x-github-enterprise-version"), Some(Kind::GitHub)),
            (with_header(200, "x-gitlab-meta"), None),
            (answer(200, "<html>version</html>"), None),
            (answer(401, ""), None),
        ] {
            let kinds = [Kind::GitHub, Kind::GitLab, Kind::Gitea].into_iter();
            let fitting = Vec::from_iter(kinds.filter(|kind| kind.is_shown_by(&answer).unwrap()));
            assert_eq!(fitting, Vec::from_iter(shown), "{answer:?}");
        }
        assert!(Kind::Gitea.is_shown_by(&answer(502, "")).unwrap_err().is_temporary);
        let login = login("https://git.test/ada/shop");
        for candidate in candidates(&login.repository, Some(&login)) {
            assert!(candidate.probe.unwrap().headers.is_empty());
        }
    }
}
