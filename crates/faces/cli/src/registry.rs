//! `skep registry …`: stores, lists and removes the credentials with which the swarm pulls from private image
//! registries.

use anyhow::ensure;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use skep_api::stack::{ChoreReply, LoginRow};

use crate::api::{Api, decode, escaped, query};
use crate::format::List;
use crate::logins::domain_of;
use crate::{accounts, complete, consent, stack};

const REGISTRIES: &str = "/skep/registries";

#[derive(Subcommand)]
pub enum RegistryCommand {
    /// Try a registry's login, and store it for all later deploys
    ///
    /// Every operator can deploy the images that a login of the whole swarm opens. Use a token that can only pull.
    Login {
        #[command(flatten)]
        choice: Choice,
        /// Name of the user at the registry
        #[arg(short, long)]
        username: Option<String>,
        /// Read the password or token from standard input
        #[arg(long, requires = "username")]
        password_stdin: bool,
    },
    /// Remove a stored login
    Logout(Choice),
    /// List the stored logins
    #[command(visible_alias = "list")]
    Ls(List),
}

#[derive(Args)]
pub struct Choice {
    /// Host of the registry
    #[arg(default_value = "docker.io", add = complete::names(REGISTRIES, |login: LoginRow| login.registry))]
    registry: String,
    /// The only stack that has the login [default: all]
    #[arg(short = 'p', long, alias = "project-name", value_name = "NAME")]
    #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::deployed_stacks())]
    stack: Option<String>,
}

pub(crate) async fn run(api: &Api, command: RegistryCommand) -> anyhow::Result<()> {
    let (answer, registry) = match command {
        RegistryCommand::Ls(list) => {
            let logins: Vec<LoginRow> = api.get(REGISTRIES).await?;
            let row = |login: LoginRow| {
                if login.stack.is_empty() { LoginRow { stack: "(all)".to_owned(), ..login } } else { login }
            };
            return list.print(&["Registry", "Stack", "Username"], logins.into_iter().map(row));
        }
        RegistryCommand::Login { choice, username, password_stdin } => {
            ensure!(
                password_stdin || consent::has_terminal(),
                "there is no terminal: use --username and --password-stdin"
            );
            let username = username.map_or_else(|| consent::question("Username:"), Ok)?;
            let password =
                if password_stdin { accounts::read_password(true)? } else { rpassword::prompt_password("Password: ")? };
            let registry = domain_of(&choice.registry).to_owned();
            let login = LoginRow { registry, stack: choice.stack.unwrap_or_default(), username, password };
            (api.post(REGISTRIES, &login).await?, login.registry)
        }
        RegistryCommand::Logout(Choice { registry, stack }) => {
            let path = format!(
                "{REGISTRIES}/{}{}",
                escaped(domain_of(&registry)),
                query(&[("stack", &stack.unwrap_or_default())])
            );
            (api.call("DELETE", &path, Vec::new()).await?, registry)
        }
    };
    stack::warn(&decode::<ChoreReply>(&answer)?.warnings);
    println!("{registry}");
    Ok(())
}
