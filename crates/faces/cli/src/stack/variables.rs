//! `skep env`: lists, sets and removes the variables that the swarm stores for a stack's Compose files.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand, ValueHint};
use serde_json::json;
use skep_api::stack::{VariableList, VariableRow};
use skep_compose::{Files, MemoryFiles, Options, limits, load_literal_variables};
use skep_model::deploys::stack::plan::HIDDEN;
use skep_model::deploys::stack::previews::{ALL, PreviewIdentity, split};
use skep_model::deploys::stack::variables::{StackVariable, VariableChange, Variables, check_name};
use skep_model::monitoring::overview::StackRow;

use super::change::Change;
use super::choice::OnStack;
use super::flags::WaitFlags;
use super::path;
use crate::api::{Api, refusal};
use crate::complete;
use crate::credentials::{BYTE_ORDER_MARK, MAX_VALUE_KIB, read_text};
use crate::disk::Disk;
use crate::format::{Format, List};
use crate::output::{Line, to_stderr};

#[derive(Subcommand)]
pub enum EnvCommand {
    /// List the stack's variables, and those that came with its files
    #[command(visible_alias = "list")]
    Ls(OnStack<List>),
    /// Set variables, and update the services that use them
    ///
    /// The change is a revision: it is rolled back if a service fails. The exit codes are those of `skep deploy`.
    #[command(after_help = "Examples:
  skep env set LOG_LEVEL=debug WORKERS=4
  skep env set --secret API_KEY                asks for the value, or reads it from a pipe
  skep env set --from production.env")]
    Set(OnStack<SetFlags>),
    /// Remove variables, and update the services that use them
    #[command(visible_alias = "rm")]
    Unset(OnStack<UnsetFlags>),
}

#[derive(Args)]
pub struct SetFlags {
    /// A single NAME takes its value from the terminal or from standard input
    #[arg(value_name = "NAME=VALUE", required_unless_present = "from", add = complete::variables())]
    variables: Vec<String>,
    /// Set all variables of a file in the format of .env; - is standard input
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    from: Option<String>,
    /// Show the values to nobody but the tasks, also after later changes
    #[arg(long)]
    secret: bool,
    #[command(flatten)]
    release: ReleaseFlags,
}

#[derive(Args)]
pub struct UnsetFlags {
    /// Names of variables
    #[arg(required = true, add = complete::variables())]
    names: Vec<String>,
    #[command(flatten)]
    release: ReleaseFlags,
}

#[derive(Args)]
struct ReleaseFlags {
    /// Print the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Leave the services as they are until the next deploy
    #[arg(long)]
    no_deploy: bool,
    /// Refuse the change if the stack has changed since the plan that printed this basis
    #[arg(long, conflicts_with = "dry_run")]
    basis: Option<String>,
    #[command(flatten)]
    wait: WaitFlags,
}

impl EnvCommand {
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        match self {
            Self::Ls(command) => command.perform(list).await.map(|()| ExitCode::SUCCESS),
            Self::Set(command) => command.change(set).await.map(ExitCode::from),
            Self::Unset(command) => command.change(unset).await.map(ExitCode::from),
        }
    }
}

pub(super) async fn fetch(api: &Api, stack: &str) -> anyhow::Result<VariableList> {
    api.get(&format!("{}/variables", path(stack))).await
}

/// Returns the variables with which a deploy reads the project, and whether it is a preview.
pub(super) async fn of_stack(api: &Api, stack: &str) -> anyhow::Result<(Variables, Option<PreviewIdentity>)> {
    let list = match fetch(api, stack).await {
        // The daemon is older, or the plan will be refused for the same reason.
        Err(error)
            if crate::api::lacks_route(&error) || refusal(&error).is_some_and(|status| status.is_client_error()) =>
        {
            VariableList::default()
        }
        list => list?,
    };
    let own = list.variables.into_iter().filter(|row| row.origin.is_empty());
    Ok((
        own.map(|row| (row.name, StackVariable { value: row.value.unwrap_or_default(), is_secret: row.secret }))
            .collect(),
        list.preview,
    ))
}

async fn list(api: &Api, stack: &str, list: List) -> anyhow::Result<()> {
    let VariableList { revision, variables, .. } = fetch(api, stack).await?;
    if revision == 0 && variables.is_empty() && split(stack).is_none_or(|(_, preview)| preview != ALL) {
        let of_folder = crate::names::name_of_project(&Options::in_folder(&crate::disk::working_directory()?));
        let stacks: Vec<StackRow> = api.get("/skep/stacks").await?;
        let is_known = of_folder.is_ok_and(|name| name == stack) || stacks.iter().any(|row| row.name == stack);
        ensure!(is_known, "there is no stack {stack}: see `skep stack ls`");
    }
    let waiting = Vec::from_iter(variables.iter().filter(|row| row.waiting).map(|row| row.name.as_str())).join(", ");
    let row = |row: VariableRow| {
        let hidden = if row.secret { "(secret)" } else { HIDDEN };
        let origin = if row.origin.is_empty() { "the stack" } else { &row.origin };
        let value = row.value.as_deref().unwrap_or(hidden);
        json!({ "Name": row.name, "Value": value, "From": origin, "Secret": row.secret, "Waiting": row.waiting })
    };
    list.print_values(&["Name", "Value", "From"], variables.into_iter().map(row).collect())?;
    if revision == 0 && list.is_for_people() {
        to_stderr(&[not_deployed(stack)]);
    }
    if !waiting.is_empty() && list.is_for_people() {
        to_stderr(&[Line::text(&format!("The services get these values with the next deploy: {waiting}."))]);
    }
    Ok(())
}

fn not_deployed(stack: &str) -> Line {
    if split(stack).is_some_and(|(_, name)| name == ALL) {
        return Line::text("New previews begin with these variables. Those that run keep theirs: use --preview NAME.");
    }
    let flag = if split(stack).is_some() { format!(" -p {stack}") } else { String::new() };
    Line::text(&format!("The swarm has no files of a stack {stack}, so its variables wait for `skep deploy{flag}`."))
}

async fn set(api: &Api, stack: &str, flags: SetFlags) -> anyhow::Result<u8> {
    let mut set = flags.from.as_deref().map(read_file).transpose()?.unwrap_or_default();
    let is_alone = flags.variables.len() == 1 && flags.from.is_none();
    for word in flags.variables {
        if let Some((name, value)) = word.split_once('=') {
            set.insert(name.to_owned(), value.to_owned());
        } else {
            ensure!(is_alone, "write each variable as NAME=VALUE, with quotes around a value that has spaces");
            set.insert(word.clone(), read_value(&word)?);
        }
    }
    submit(api, stack, VariableChange { set, secret: flags.secret, ..VariableChange::default() }, flags.release).await
}

/// The settings of Compose itself stay in the file.
fn read_file(file: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let bytes = Disk::default().read(file, limits::FILE_BYTES).with_context(|| format!("cannot read {file}"))?;
    let path = skep_compose::path::join("/", skep_compose::path::file_name(file));
    let mut variables =
        load_literal_variables(&MemoryFiles::new().with_file(&path, bytes), &path).context("nothing was set")?;
    variables.retain(|name, _| !name.starts_with("COMPOSE_"));
    Ok(variables)
}

fn read_value(name: &str) -> anyhow::Result<String> {
    check_name(name)?;
    let value = match std::io::stdin().is_terminal() {
        true => rpassword::prompt_password(format!("Value of {name}: "))?,
        false => piped_value(&read_text(std::io::stdin(), &format!("the value of {name}"), MAX_VALUE_KIB)?),
    };
    ensure!(!value.is_empty(), "no value was given for {name}; `{name}=` sets an empty one");
    Ok(value)
}

/// `echo` adds a newline to a single line. Several lines are a file, such as a key, which needs its last newline.
fn piped_value(text: &str) -> String {
    let text = text.trim_start_matches(BYTE_ORDER_MARK);
    let line = text.trim_end_matches(['\r', '\n']);
    if line.contains('\n') { text.to_owned() } else { line.to_owned() }
}

async fn unset(api: &Api, stack: &str, flags: UnsetFlags) -> anyhow::Result<u8> {
    submit(api, stack, VariableChange { unset: flags.names, ..VariableChange::default() }, flags.release).await
}

async fn submit(api: &Api, stack: &str, mut asked: VariableChange, flags: ReleaseFlags) -> anyhow::Result<u8> {
    asked.no_deploy = flags.no_deploy;
    let routes = ["variables/plan", "variables"];
    let list = fetch(api, stack).await?;
    if list.revision == 0 || list.taken_down {
        let route = if flags.dry_run { routes[0] } else { routes[1] };
        api.post(&format!("{}/{route}", path(stack)), &asked).await?;
        let when = match list.taken_down {
            true => Line::text(&format!("{stack} is taken down, so its services get the change with `skep deploy`.")),
            false => not_deployed(stack),
        };
        to_stderr(&[Line::text(if flags.dry_run { "Nothing was changed." } else { "Stored." }), when]);
        return Ok(0);
    }
    let change =
        Change { stack: stack.to_owned(), routes, body: serde_json::to_vec(&asked)?.into(), ..Change::default() };
    if flags.dry_run {
        return change.show_plan(api, &Format::for_people()).await;
    }
    let code = Box::pin(change.carry_out(api, flags.basis.as_deref(), flags.wait)).await?;
    if flags.no_deploy && code == 0 {
        to_stderr(&[Line::text("The services get the change with the next deploy.")]);
    }
    Ok(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piped_file_keeps_its_last_newline_and_a_piped_line_does_not() {
        for file in ["BEGIN\nkey\nEND\n", "BEGIN\r\nEND\r\n", "one\ntwo"] {
            assert_eq!(piped_value(file), file);
        }
        for line in ["hunter2", "hunter2\n", "\u{feff}hunter2\r\n"] {
            assert_eq!(piped_value(line), "hunter2");
        }
    }
}
