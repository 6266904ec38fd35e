//! `skep login` and `skep context …`: sign in to a swarm, and choose among the swarms that this machine knows.

use std::collections::BTreeMap;
use std::io::{IsTerminal, stdin};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use clap_complete::ArgValueCandidates;
use http_body_util::BodyExt;
use hyper::StatusCode;
use serde_json::{Value, json};
use skep_api::session::SignedIn;
use skep_model::text::plain;

use crate::accounts::read_password;
use crate::api::{Api, decode, refusal};
use crate::consent::question;
use crate::context::{self, Daemon};
use crate::format::List;
use crate::known_swarms::{self, KnownSwarm, KnownSwarms, parse_name};

/// Sign in to a swarm, and make it the one that skep's commands talk to
///
/// An account's session lasts as long as one in the dashboard. A job in CI needs no login: it sets SKEP_URL and
/// SKEP_TOKEN. For a registry, use `skep registry login`.
#[derive(Args)]
#[command(after_help = "Examples:
  skep login https://swarm.example.com
  skep login ssh://root@203.0.113.1 --name production")]
pub struct Login {
    /// The dashboard's URL, or ssh://USER@MANAGER [default: the current swarm's]
    url: Option<String>,
    /// Account to sign in with
    #[arg(short, long, alias = "account")]
    username: Option<String>,
    /// Take the password from standard input
    #[arg(long, requires = "username")]
    password_stdin: bool,
    /// One-time code of the account's second factor
    #[arg(long)]
    code: Option<String>,
    /// Take a token from standard input, instead of an account
    #[arg(long, conflicts_with_all = ["username", "code"])]
    token_stdin: bool,
    /// File with the output of `skep proxy ca`, if the dashboard has no public domain
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Name for `--context` [default: the host's name]
    #[arg(long, value_parser = parse_name)]
    name: Option<String>,
}

fn current() -> anyhow::Result<Option<(String, KnownSwarm)>> {
    Daemon { host: None, context: None }.known()
}

pub(crate) async fn sign_out() -> anyhow::Result<()> {
    let (name, _) = current()?.context("skep is signed in to no swarm; `docker logout` signs out of a registry")?;
    ContextCommand::Rm { name }.run().await
}

impl Login {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let (name, url) = self.choose()?;
        // The authority replaces an earlier one only once the name is known to be free for this swarm.
        let (authority, trial) =
            (self.ca.as_deref().map(crate::credentials::read_secret).transpose()?, tempfile::tempdir()?);
        let store_authority = |folder: &Path| {
            authority.iter().try_for_each(|pem| known_swarms::store(&folder.join("ca.pem"), pem.as_bytes()))
        };
        store_authority(trial.path())?;
        let certificates =
            Some(if authority.is_some() { trial.path().to_owned() } else { known_swarms::folder(&name) });
        let connect = |swarm: &KnownSwarm| {
            Api::new(skep_client::Client { certificates: certificates.clone(), ..swarm.client(&name)? })
        };
        let ssh_options = KnownSwarms::read()?.swarms.remove(&name).unwrap_or_default().ssh_options;
        let mut swarm = KnownSwarm { url, ssh_options, ..KnownSwarm::default() };
        if swarm.url.starts_with("ssh://") {
            ensure!(
                self.username.is_none() && self.ca.is_none() && self.code.is_none() && !self.token_stdin,
                "SSH needs no account, token or --ca"
            );
        } else {
            swarm.headers = self.sign_in(&connect(&swarm)?).await?;
        }
        let api = connect(&swarm)?;
        api.get::<Value>("/skep/stacks").await?;
        let info = skep_provision::docker::parse("/info", &api.get("/info").await?)?;
        skep_provision::host::swarm_id(&info).clone_into(&mut swarm.id);
        context::check_name(&name, &swarm.id, &[&swarm.url])?;
        let identity: Value = api.get("/skep/session").await?;
        println!(
            "skep now talks to {name} ({}), in the role {}.",
            swarm.url,
            plain(identity["Role"].as_str().unwrap_or("admin"))
        );
        store_authority(&known_swarms::folder(&name))?;
        context::remember(&name, swarm)
    }

    /// Returns the swarm's name and URL.
    fn choose(&self) -> anyhow::Result<(String, String)> {
        let given = match &self.url {
            Some(url) => url.clone(),
            None => current()?.context("name the swarm: skep login URL")?.1.url,
        };
        let (scheme, rest) =
            given.split_once("://").unwrap_or((if given.contains('@') { "ssh" } else { "https" }, &given));
        ensure!(matches!(scheme, "https" | "ssh"), "cannot sign in by {scheme}://: use https:// or ssh://");
        let authority = rest.split(['/', '#', '?']).next().unwrap_or(rest);
        let url = format!("{scheme}://{authority}");
        let earlier = KnownSwarms::read()?.swarms.into_iter().find(|(_, swarm)| swarm.url == url).map(|(name, _)| name);
        let host = authority.rsplit('@').next().unwrap_or(authority).replace(':', "-").to_lowercase();
        Ok((self.name.clone().or(earlier).map_or_else(|| parse_name(&host), Ok)?, url))
    }

    /// Returns the headers for later requests.
    async fn sign_in(&self, api: &Api) -> anyhow::Result<BTreeMap<String, String>> {
        // Nobody is asked for a password that a registry or a stranger would get.
        api.get::<Value>("/skep/sign-in")
            .await
            .map_err(|error| anyhow::anyhow!("found no dashboard of skep: {error:#}"))?;
        if self.token_stdin {
            return Ok([("authorization".to_owned(), format!("Bearer {}", read_password(true)?.trim()))].into());
        }
        ensure!(
            self.password_stdin || stdin().is_terminal(),
            "there is no terminal to ask on: use --username with --password-stdin, or --token-stdin"
        );
        let name = self.username.clone().map_or_else(|| question("Account:"), Ok)?;
        let password =
            if self.password_stdin { read_password(true)? } else { rpassword::prompt_password("Password: ")? };
        let mut body = json!({ "Name": name, "Password": password, "Code": self.code.clone().unwrap_or_default() });
        let response = loop {
            let mut request = api.request("POST", "/skep/sign-in", body.to_string().into())?;
            request.headers_mut().insert("user-agent", "skep login".parse()?);
            let error = match api.client.send(request).await {
                Ok(response) => break response,
                Err(error) => error.into(),
            };
            match refusal(&error) {
                Some(StatusCode::UNAUTHORIZED) if body["Code"] == "" && stdin().is_terminal() => {
                    body["Code"] = question("One-time code:")?.into()
                }
                Some(StatusCode::UNAUTHORIZED) => bail!("{error} (--code)"),
                Some(StatusCode::PRECONDITION_REQUIRED) => {
                    bail!("{error}: sign in once in a browser, at {}", api.client.host)
                }
                _ => return Err(error),
            }
        };
        let cookie = response.headers().get("set-cookie").and_then(|value| value.to_str().ok()?.split(';').next());
        let cookie = cookie.context("the daemon began no session")?.to_owned();
        let SignedIn { csrf, .. } = decode(&response.collect().await?.to_bytes())?;
        Ok([("cookie".to_owned(), cookie), ("x-skep-csrf".to_owned(), csrf)].into())
    }
}

#[derive(Subcommand)]
pub enum ContextCommand {
    /// List the swarms
    #[command(visible_alias = "list")]
    Ls(List),
    /// Choose the swarm for skep's commands; `default` is docker's context. The docker CLI is not affected
    Use {
        #[arg(add = ArgValueCandidates::new(context::context_names))]
        name: String,
    },
    /// Sign out of a swarm and forget it; the swarm and its recovery key stay
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(add = ArgValueCandidates::new(context::context_names))]
        name: String,
    },
}

impl ContextCommand {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let mut known = KnownSwarms::read()?;
        let unknown = |name: &str| format!("skep knows no swarm {name:?}: see `skep context ls`");
        match self {
            Self::Ls(list) => {
                let current = current()?.map(|(name, _)| name);
                let row = |(name, swarm): (&String, &KnownSwarm)| {
                    let is_current = current.as_ref() == Some(name);
                    json!({ "Name": name, "Current": is_current, "URL": swarm.url })
                };
                list.print(&["Name", "Current", "URL"], known.swarms.iter().map(row))?;
            }
            Self::Use { name } => {
                let own = (name != "default").then_some(name.as_str());
                ensure!(own.is_none() || known.swarms.contains_key(&name), unknown(&name));
                context::choose(&mut known, own)?;
                println!("{name}");
            }
            Self::Rm { name } => {
                let swarm = known.swarms.remove(&name).with_context(|| unknown(&name))?;
                if swarm.headers.contains_key("cookie")
                    && let Err(error) = Api::new(swarm.client(&name)?)?.post("/skep/session/end", &()).await
                {
                    eprintln!("WARNING: the session was not ended: {}", plain(&format!("{error:#}")));
                }
                known.current.take_if(|current| *current == name);
                known.write()?;
                context::forget(&name)?;
                println!("{name}");
            }
        }
        Ok(())
    }
}
