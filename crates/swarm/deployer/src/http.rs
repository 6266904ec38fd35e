//! Sends the requests of the crate `forge`: to a forge's API, and to the servers of Git LFS.
//!
//! It follows redirects itself, so that every address gets the check that git's addresses get.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use reqwest::header::LOCATION;
use reqwest::redirect::Policy;
use reqwest::{Client, Response, Url};
use skep_forge::http::{Answer, Failure, Login, Request};
use skep_model::admin::access::Role;
use skep_model::deploys::stack::git::{GitAddress, GitDeployRequest, Transport};
use skep_model::error::sentence;
use skep_model::text::plain;
use skep_model::time::in_words;
use skep_node::NodeError;
use skep_os::{blocking, locked};
use skep_outbound::tls::{Roots, with_advice};

use crate::git::{checked_addresses, http_login};

/// Time limit of an answer in JSON, and of each pause in a download.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_ANSWER_BYTES: usize = 16 << 20;
const MAX_REDIRECTS: usize = 5;

/// The roles that decide to which addresses a manager may connect for a stack.
#[derive(Clone)]
pub(crate) struct Roles {
    /// For the server of the stack's repository, which the author of the deploy has chosen.
    pub(crate) on_own_server: Role,
    /// The role in which the commit is built. Whoever pushes a preview's branch has no admin's rights.
    pub(crate) of_commit: Role,
}

impl Roles {
    /// Returns the role for the addresses that a commit or a server names. No admin has chosen those, so they may lead
    /// to the manager itself only if the stack's own repository is there, too.
    pub(crate) async fn elsewhere(&self, own: &GitAddress) -> Role {
        let operator = Role::Operator(BTreeSet::new());
        let is_local = match own.server() {
            Ok((Transport::Local, _)) => true,
            Ok((transport, host)) => {
                matches!(checked_addresses(&operator, transport, host).await, Err(NodeError::Forbidden(_)))
            }
            Err(_) => false,
        };
        if is_local { self.of_commit.clone() } else { operator }
    }
}

/// Explains why an address that a commit or a server has named is refused.
pub(crate) fn too_near(address: &str) -> String {
    format!("{address} is a loopback or link-local address, which a commit or a server may not name")
}

pub(crate) struct Http {
    address: GitAddress,
    repository: Option<Url>,
    roles: Roles,
    roots: Roots,
    /// By origin. Each client connects only to the addresses that were checked for it.
    clients: Mutex<BTreeMap<String, Client>>,
}

/// Returns `None` unless the repository is reached by HTTP.
pub(crate) fn url_of(requested: &GitDeployRequest) -> Option<Url> {
    let (Transport::Https | Transport::Http, _) = requested.address.server().ok()? else { return None };
    requested.address.url.parse().ok()
}

/// Returns `None` unless the repository has credentials for HTTP.
pub(crate) fn login_of(requested: &GitDeployRequest) -> Option<Login> {
    let credentials = String::from_utf8_lossy(&requested.credentials.0);
    let [basic, secret] = http_login(credentials.trim()).ok()?;
    if secret.is_empty() {
        return None;
    }
    Some(Login { repository: url_of(requested)?, basic, secret })
}

/// The error's URL is left out, because the address of a download can have a signature.
pub(crate) fn broken(error: reqwest::Error) -> Failure {
    Failure::temporary(with_advice(format!("{:.300}", plain(&sentence(&error.without_url())))))
}

pub(crate) fn too_slow() -> Failure {
    Failure::temporary(format!("the server did not answer within {}", in_words(TIMEOUT)))
}

impl Http {
    pub(crate) async fn new(requested: &GitDeployRequest, roles: Roles) -> Self {
        Self {
            address: requested.address.clone(),
            repository: url_of(requested),
            roles,
            roots: blocking(Roots::usual).await,
            clients: Mutex::default(),
        }
    }

    /// Returns the whole answer, whatever its status.
    pub(crate) async fn ask(&self, request: Request) -> Result<Answer, Failure> {
        let answered = async { read_answer(self.follow(request).await?).await };
        tokio::time::timeout(TIMEOUT, Box::pin(answered)).await.map_err(|_| too_slow())?
    }

    /// Like [`Self::ask`], but a redirect is the answer.
    pub(crate) async fn probe(&self, request: &Request) -> Result<Answer, Failure> {
        let answered = async { read_answer(self.send(request).await?).await };
        tokio::time::timeout(TIMEOUT, Box::pin(answered)).await.map_err(|_| too_slow())?
    }

    /// Returns the first response that is no redirect, with its body unread.
    pub(crate) async fn follow(&self, mut request: Request) -> Result<Response, Failure> {
        for _ in 0..=MAX_REDIRECTS {
            let response = self.send(&request).await?;
            match response.headers().get(LOCATION).and_then(|location| location.to_str().ok()) {
                Some(location) if response.status().is_redirection() => request = request.redirected(location)?,
                _ => return Ok(response),
            }
        }
        Err(Failure::lasting(format!("the server redirects more than {MAX_REDIRECTS} times")))
    }

    async fn send(&self, request: &Request) -> Result<Response, Failure> {
        let client = self.client(&request.url).await?;
        let mut builder = match request.body {
            Some(_) => client.post(request.url.clone()),
            None => client.get(request.url.clone()),
        };
        for (name, value) in &request.headers {
            builder = builder.header(name, value);
        }
        // It keeps a content type that the request has.
        if let Some(body) = &request.body {
            builder = builder.json(body);
        }
        skep_outbound::retry::send(builder).await.map_err(broken)
    }

    async fn client(&self, url: &Url) -> Result<Client, Failure> {
        let origin = url.origin().ascii_serialization();
        if let Some(client) = locked(&self.clients).get(&origin) {
            return Ok(client.clone());
        }
        let is_own = self.repository.as_ref().is_some_and(|own| own.origin() == url.origin());
        let role = if is_own { self.roles.on_own_server.clone() } else { self.roles.elsewhere(&self.address).await };
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let addresses = checked_addresses(&role, Transport::Https, host).await.map_err(|error| match error {
            NodeError::Forbidden(reason) => Failure::lasting(if is_own { reason } else { too_near(host) }),
            error => Failure::temporary(error.to_string()),
        })?;
        let addresses = addresses.iter().filter_map(|address| format!("{address}:0").parse().ok());
        let addresses = Vec::<SocketAddr>::from_iter(addresses);
        let tls = self.roots.clone().client_config(None);
        let tls = tls.map_err(|error| Failure::lasting(format!("cannot set up TLS: {error}")))?;
        let mut builder = skep_outbound::client_builder(tls).redirect(Policy::none());
        if !addresses.is_empty() {
            builder = builder.resolve_to_addrs(host, &addresses);
        }
        let client = builder.build().map_err(broken)?;
        locked(&self.clients).insert(origin, client.clone());
        Ok(client)
    }
}

async fn read_answer(mut response: Response) -> Result<Answer, Failure> {
    let header_names = response.headers().keys().map(ToString::to_string).collect();
    let mut answer = Answer { status: response.status().as_u16(), header_names, body: Vec::new() };
    while let Some(chunk) = response.chunk().await.map_err(broken)? {
        answer.body.extend_from_slice(&chunk);
        if answer.body.len() > MAX_ANSWER_BYTES {
            return Err(Failure::lasting(format!("the server's answer has more than {} MiB", MAX_ANSWER_BYTES >> 20)));
        }
    }
    Ok(answer)
}
