//! The commands `skep account …` and `skep token …`, which manage user accounts and API tokens.

use std::io::IsTerminal;

use anyhow::ensure;
use clap::Subcommand;
use clap_complete::ArgValueCandidates;
use serde::Serialize;
use skep_api::account::{Account, AccountUpdate, CreatedToken, NewAccount, NewToken, Token};
use skep_api::session::SessionRow;
use skep_model::admin::access::{Role, check_name};

use crate::api::{Api, decode, escaped};
use crate::credentials::{BYTE_ORDER_MARK, MAX_KEY_KIB, read_text};
use crate::format::List;
use crate::settings::{announce_dashboard, dashboard_url};
use crate::{complete, time};

const SESSIONS: &str = "/skep/sessions";
pub(crate) const ACCOUNTS: &str = "/skep/accounts";
pub(crate) const TOKENS: &str = "/skep/tokens";
pub(crate) const ROLE_HELP: &str = "read-only, operator:STACK[,STACK] or admin";

#[derive(Subcommand)]
pub enum AccountCommand {
    /// Create an account
    #[command(after_help = "Examples:
  skep account create ada --role admin
  skep account create ben --role operator:shop --password-stdin <password.txt")]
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
        #[arg(add = complete::names(ACCOUNTS, |account: Account| account.name))]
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
    /// Remove an account's second factor after a lost device; its user sets one up in the dashboard, under Profile
    ResetSecondFactor {
        #[arg(add = complete::names(ACCOUNTS, |account: Account| account.name))]
        name: String,
    },
    /// List the sessions of the dashboard
    Sessions(List),
    /// End sessions: all of an account, or one by its id
    SignOut {
        #[arg(required = true, value_name = "ACCOUNT|ID", add = complete::names(ACCOUNTS, |account: Account| account.name))]
        names: Vec<String>,
    },
    /// Remove accounts; without any the dashboard is off
    ///
    /// An account's tokens end with it. The command lists the keys that its user could have seen.
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, add = complete::names(ACCOUNTS, |account: Account| account.name))]
        names: Vec<String>,
        /// Take its tokens over; its user may have kept them
        #[arg(long)]
        keep_tokens: bool,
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
        /// Account that the token ends with, and whose role limits it [default: your own]
        #[arg(long, add = complete::names(ACCOUNTS, |account: Account| account.name))]
        account: Option<String>,
    },
    /// List the tokens
    #[command(visible_alias = "list")]
    Ls(List),
    /// Remove tokens, and end their streams
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, add = complete::names(TOKENS, |token: Token| token.name))]
        names: Vec<String>,
    },
}

pub(crate) fn roles() -> ArgValueCandidates {
    ArgValueCandidates::new(|| ["read-only", "operator:", "admin"].map(Into::into).into())
}

/// An account or session in a list, with its times as people read them.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row<T> {
    #[serde(flatten)]
    item: T,
    created: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    second_factor: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TokenRow {
    #[serde(flatten)]
    item: Token,
    created: String,
    expires: String,
    last_used: String,
    owner: String,
}

pub(crate) async fn account(api: &Api, command: AccountCommand) -> anyhow::Result<()> {
    match command {
        AccountCommand::Create { name, role, password_stdin } => {
            check_name(&name)?;
            let password = read_password(password_stdin)?;
            api.post(ACCOUNTS, &NewAccount { name: name.clone(), role, password }).await?;
            println!("{name}");
            announce_dashboard(api).await;
        }
        AccountCommand::Ls(list) => {
            let row = |item: Account| Row {
                created: time::relative(&item.created_at),
                expires: None,
                second_factor: Some(
                    item.recovery_codes.map_or("no".to_owned(), |left| format!("yes, {left} recovery codes")),
                ),
                item,
            };
            list.print(
                &["Name", "Role", "Created", "SecondFactor"],
                api.get::<Vec<_>>(ACCOUNTS).await?.into_iter().map(row),
            )?;
        }
        AccountCommand::Update { name, role, password, password_stdin } => {
            let password = (password || password_stdin).then(|| read_password(password_stdin)).transpose()?;
            let answer = api.post(&format!("{ACCOUNTS}/{}", escaped(&name)), &AccountUpdate { role, password }).await?;
            println!("{name}");
            crate::consent::explain_answer(&answer);
        }
        AccountCommand::ResetSecondFactor { name } => {
            api.call("DELETE", &format!("{ACCOUNTS}/{}/second-factor", escaped(&name)), Vec::new()).await?;
            println!("{name}");
        }
        AccountCommand::Sessions(list) => {
            let row = |item: SessionRow| Row {
                created: time::relative(&item.created_at),
                expires: Some(time::relative(&item.expires_at)),
                second_factor: None,
                item,
            };
            list.print(
                &["ID", "User", "Address", "Created", "Expires", "Browser"],
                api.get::<Vec<_>>(SESSIONS).await?.into_iter().map(row),
            )?;
        }
        AccountCommand::SignOut { names } => api.remove(SESSIONS, &names).await?,
        AccountCommand::Rm { names, keep_tokens } => {
            api.remove_with(ACCOUNTS, &names, &format!("?effect=1&keepTokens={keep_tokens}")).await?;
            if api.get::<Vec<Account>>(ACCOUNTS).await.is_ok_and(|left| left.is_empty())
                && dashboard_url(api).await.is_err()
            {
                eprintln!("That was the last account, so the dashboard is off, and tokens no longer work over HTTPS.");
            }
        }
    }
    Ok(())
}

pub(crate) async fn token(api: &Api, command: TokenCommand) -> anyhow::Result<()> {
    match command {
        TokenCommand::Create { name, role, ttl, account } => {
            let new = NewToken { name, role, ttl_seconds: ttl.unwrap_or(0), account };
            let CreatedToken { token } = decode(&api.post(TOKENS, &new).await?)?;
            println!("{token}");
            if let Err(error) = dashboard_url(api).await {
                eprintln!("WARNING: the token works only on readonly.sock, because {error:#}");
            }
            Ok(())
        }
        TokenCommand::Ls(list) => {
            let row = |item: Token| TokenRow {
                created: time::relative(&item.created_at),
                expires: time::relative(&item.expires_at),
                owner: item.made_by.clone(),
                last_used: time::relative(&item.used_at),
                item,
            };
            list.print(
                &["Name", "Role", "Created", "Expires", "Owner", "LastUsed"],
                api.get::<Vec<_>>(TOKENS).await?.into_iter().map(row),
            )
        }
        TokenCommand::Rm { names } => api.remove_with(TOKENS, &names, "?effect=1").await,
    }
}

pub(crate) fn read_password(from_stdin: bool) -> anyhow::Result<String> {
    if from_stdin {
        let input = read_text(std::io::stdin(), "the password", MAX_KEY_KIB)?;
        return Ok(input.trim_start_matches(BYTE_ORDER_MARK).trim_end_matches(['\r', '\n']).to_owned());
    }
    ensure!(std::io::stdin().is_terminal(), "there is no terminal to ask for the password: use --password-stdin");
    let password = rpassword::prompt_password("Password: ")?;
    ensure!(password == rpassword::prompt_password("Repeat it: ")?, "the passwords differ");
    Ok(password)
}
