//! Connects to the API of the forge that serves a repository, and asks it for the results of a commit's CI.

use skep_forge::api::{Forge, candidates, unknown_server};
use skep_forge::ci::{Choice, Polling, Reading, Verdict};
use skep_forge::http::Failure;
use skep_model::admin::access::Role;
use skep_model::deploys::stack::forge::CiHold;
use skep_model::deploys::stack::git::GitDeployRequest;
use skep_os::clock::now;

use crate::boxed;
use crate::http::{Http, Roles, TIMEOUT, login_of, too_slow, url_of};

pub(crate) struct Connection {
    pub(crate) http: Http,
    pub(crate) forge: Forge,
}

impl Connection {
    /// Finds out which forge the server is. That takes few requests, so the result is not kept.
    pub(crate) async fn open(role: &Role, requested: &GitDeployRequest) -> Result<Self, Failure> {
        let repository = url_of(requested).ok_or_else(unknown_server)?;
        let http = Http::new(requested, Roles { on_own_server: role.clone(), of_commit: role.clone() }).await;
        for candidate in candidates(&repository, login_of(requested).as_ref()) {
            let fits = match &candidate.probe {
                Some(probe) => candidate.forge.kind.is_shown_by(&http.probe(probe).await?)?,
                None => true,
            };
            if fits {
                return Ok(Self { http, forge: candidate.forge });
            }
        }
        Err(unknown_server())
    }
}

/// Asks a forge for the results of CI, and connects before the first question.
pub(crate) struct CiReader<'a> {
    role: &'a Role,
    requested: &'a GitDeployRequest,
    branch: &'a str,
    connection: Option<Connection>,
}

impl<'a> CiReader<'a> {
    pub(crate) fn new(role: &'a Role, requested: &'a GitDeployRequest, branch: &'a str) -> Self {
        Self { role, requested, branch, connection: None }
    }

    pub(crate) async fn verdict(&mut self, commit: &str) -> Result<Verdict, Failure> {
        tokio::time::timeout(TIMEOUT, Box::pin(self.read_checks(commit))).await.map_err(|_| too_slow())?
    }

    async fn read_checks(&mut self, commit: &str) -> Result<Verdict, Failure> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(self.role, self.requested).await?,
        };
        let Connection { http, forge } = &*self.connection.insert(connection);
        let mut reading = Reading::new(forge, self.branch, commit);
        while let Some(request) = reading.request() {
            reading.add(&http.ask(request).await?)?;
        }
        Ok(reading.verdict())
    }
}

/// A commit whose CI has not passed.
pub struct Unpassed {
    pub hold: CiHold,
    /// True if the forge knows no run for it, as in a repository whose CI is still to be set up.
    pub has_no_ci: bool,
}

/// Returns what holds the deploy of one commit of a branch, or `None` if its CI has passed.
#[boxed]
pub async fn ci_hold(role: &Role, requested: &GitDeployRequest, branch: &str, commit: &str) -> Option<Unpassed> {
    let (mut polling, candidates) = (Polling::default(), [commit.to_owned()]);
    let mut search = polling.search(&candidates, true, now());
    let verdict = CiReader::new(role, requested, branch).verdict(commit).await;
    let has_no_ci = verdict == Ok(Verdict::Absent);
    search.answer(verdict);
    match search.end(None) {
        Choice::Deploy(_) => None,
        Choice::Wait(hold) => Some(Unpassed { hold, has_no_ci }),
    }
}

#[cfg(test)]
mod tests {
    use skep_model::containers::secret::SecretBytes;
    use skep_model::deploys::stack::git::GitAddress;

    use super::*;
    use crate::completion::tests::Server;

    /// Asks a stand-in that has these answers, each for the paths with a text. Returns the reason of the hold, and
    /// the number of requests that had the token.
    async fn reason(answers: &'static [(&str, &str, &str)]) -> (String, usize) {
        let server = Server::start(|path| {
            let (_, status, body) =
                answers.iter().find(|(part, ..)| path.contains(part)).unwrap_or(&("", "404 No", ""));
            (status.to_string(), body.to_string())
        });
        let address = GitAddress::parse(&format!("{}/ada/shop.git", server.url)).unwrap();
        let requested = GitDeployRequest { address, credentials: SecretBytes("t0ken\n".into()), ..Default::default() };
        let hold = ci_hold(&Role::Admin, &requested, "main", "c1").await.unwrap().hold;
        (hold.reason, skep_os::locked(&server.heads).iter().filter(|head| head.contains("Bearer t0ken\r")).count())
    }

    #[tokio::test]
    async fn gitlab_and_github_are_recognised_and_asked_with_the_token() {
        const GITLAB: &[(&str, &str, &str)] = &[
            ("/api/v1/", "302 Found\r\nLocation: /users/sign_in", ""),
            ("/api/v4/version", "401 Unauthorized", r#"{"message":"401 Unauthorized"}"#),
            ("/ada%2Fshop/repository/commits/c1/statuses", "200 OK", r#"[{"id":1,"name":"rspec","status":"failed"}]"#),
        ];
        const GITHUB: &[(&str, &str, &str)] = &[
            ("/api/v3/meta", "200 OK\r\nX-GitHub-Enterprise-Version: 3.17.0", "{}"),
            ("/commits/c1/status", "200 OK", r#"{"state":"pending","statuses":[]}"#),
            ("/commits/c1/check-runs", "200 OK", r#"{"check_runs":[{"id":1,"name":"jest","conclusion":"failure"}]}"#),
        ];
        assert_eq!(reason(GITLAB).await, ("its CI has failed: rspec".to_owned(), 2));
        assert_eq!(reason(GITHUB).await, ("its CI has failed: jest".to_owned(), 3));
        let (unknown, with_token) = reason(&[]).await;
        assert!(unknown.ends_with(&unknown_server().reason) && with_token == 0, "{unknown}");
    }
}
