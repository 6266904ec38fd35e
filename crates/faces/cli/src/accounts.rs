//! `skep account …` and `skep token …`.

use std::io::IsTerminal;

use anyhow::{Context, ensure};
use clap::Subcommand;
use clap_complete::ArgValueCandidates;
use serde_json::{Value, json};
use skep_model::access::{Role, check_name};

use crate::api::{Api, escaped, text};
use crate::format::List;
use crate::settings::{announce_dashboard, dashboard_url};
use crate::{complete, time};

const ACCOUNTS: &str = "/skep/accounts";
const TOKENS: &str = "/skep/tokens";
const ROLE_HELP: &str = "read-only, operator:STACK[,STACK] or admin";

#[derive(Subcommand)]
pub enum AccountCommand {
    /// Create an account
    Create {
        name: String,
        #[arg(long, help = ROLE_HELP, add = roles())]
        role: Role,
        /// Take the password from standard input instead of asking for it
        #[arg(long)]
        password_stdin: bool,
    },
    /// List the accounts
    #[command(visible_alias = "list")]
    Ls(List),
    /// Change a role or password; a new password ends the account's sessions
    Update {
        #[arg(add = complete::names(ACCOUNTS, "/Name"))]
        name: String,
        #[arg(long, help = ROLE_HELP, add = roles(), required_unless_present_any = ["password", "password_stdin"])]
        role: Option<Role>,
        /// Ask for a new password
        #[arg(long)]
        password: bool,
        /// Take a new password from standard input
        #[arg(long)]
        password_stdin: bool,
    },
    /// Remove accounts; without any the dashboard is off
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, add = complete::names(ACCOUNTS, "/Name"))]
        names: Vec<String>,
    },
}

#[derive(Subcommand)]
pub enum TokenCommand {
    /// Create a token; it is shown only once
    Create {
        name: String,
        #[arg(long, help = ROLE_HELP, add = roles(), default_value = "read-only")]
        role: Role,
        /// Time until it expires, such as 30m, 1h or 90d [default: never]
        #[arg(long, value_parser = time::seconds)]
        ttl: Option<u64>,
    },
    /// List the tokens
    #[command(visible_alias = "list")]
    Ls(List),
    /// Remove tokens, and end their streams
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, add = complete::names(TOKENS, "/Name"))]
        names: Vec<String>,
    },
}

fn roles() -> ArgValueCandidates {
    ArgValueCandidates::new(|| ["read-only", "operator:", "admin"].map(Into::into).into())
}

pub(crate) async fn account(api: &Api, command: AccountCommand) -> anyhow::Result<()> {
    match command {
        AccountCommand::Create { name, role, password_stdin } => {
            check_name(&name)?;
            api.post(ACCOUNTS, &json!({ "Name": name, "Role": role, "Password": read_password(password_stdin)? }))
                .await?;
            println!("{name}");
            announce_dashboard(api).await;
        }
        AccountCommand::Ls(list) => list.print(&["Name", "Role", "Created"], rows(api, ACCOUNTS).await?)?,
        AccountCommand::Update { name, role, password, password_stdin } => {
            let password = (password || password_stdin).then(|| read_password(password_stdin)).transpose()?;
            api.post(&format!("{ACCOUNTS}/{}", escaped(&name)), &json!({ "Role": role, "Password": password })).await?;
            println!("{name}");
        }
        AccountCommand::Rm { names } => api.remove(ACCOUNTS, &names).await?,
    }
    Ok(())
}

pub(crate) async fn token(api: &Api, command: TokenCommand) -> anyhow::Result<()> {
    match command {
        TokenCommand::Create { name, role, ttl } => {
            let created =
                api.post(TOKENS, &json!({ "Name": name, "Role": role, "TTLSeconds": ttl.unwrap_or(0) })).await?;
            println!("{}", text(&created["Token"]));
            if let Err(error) = dashboard_url(api).await {
                eprintln!("WARNING: the token works only on readonly.sock, because {error:#}");
            }
            Ok(())
        }
        TokenCommand::Ls(list) => list.print(&["Name", "Role", "Created", "Expires"], rows(api, TOKENS).await?),
        TokenCommand::Rm { names } => api.remove(TOKENS, &names).await,
    }
}

async fn rows(api: &Api, path: &str) -> anyhow::Result<Vec<Value>> {
    let mut rows = api.list(path).await?;
    for row in &mut rows {
        for (shown, exact) in [("Created", "CreatedAt"), ("Expires", "ExpiresAt")] {
            if let Some(time) = row.get(exact).map(time::relative) {
                row[shown] = time;
            }
        }
    }
    Ok(rows)
}

fn read_password(from_stdin: bool) -> anyhow::Result<String> {
    if from_stdin {
        let input = std::io::read_to_string(std::io::stdin()).context("cannot read the password")?;
        return Ok(input.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned());
    }
    ensure!(std::io::stdin().is_terminal(), "there is no terminal to ask for the password: use --password-stdin");
    let password = rpassword::prompt_password("Password: ")?;
    ensure!(password == rpassword::prompt_password("Repeat it: ")?, "the passwords differ");
    Ok(password)
}
