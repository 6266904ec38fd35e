//! `skep preview`: configures, lists and removes a stack's previews. A preview is a temporary copy of the stack, for
//! example for a git branch.

use anyhow::{bail, ensure};
use clap::{Args, Subcommand};
use serde_json::json;
use skep_model::deploys::stack::previews::{PreviewRules, PreviewSettings, name_of};
use skep_model::monitoring::overview::{PreviewList, PreviewRow, Tone};
use skep_model::text::nearest;

use super::choice::OnStack;
use super::{path, removal};
use crate::api::Api;
use crate::format::List;
use crate::output::{Line, to_stderr, to_stdout};
use crate::{complete, consent, names};

#[derive(Subcommand)]
pub enum PreviewCommand {
    /// Switch previews on, or change some of their settings
    #[command(mut_arg("preview", |flag| flag.hide(true)), after_help = "Examples:
  skep preview enable --domain preview.example.com     for `skep deploy --preview NAME`
  skep preview enable --branches 'feature/*'           for a stack that follows a repository
  skep preview enable --from-backup")]
    Enable(OnStack<EnableFlags>),
    /// List the previews with their addresses
    #[command(visible_alias = "list", mut_arg("preview", |flag| flag.hide(true)))]
    Ls(OnStack<List>),
    /// Remove previews with their volumes
    #[command(visible_alias = "remove", mut_arg("preview", |flag| flag.hide(true)))]
    Rm(OnStack<RemoveFlags>),
    /// Switch previews off, and remove them all
    #[command(mut_arg("preview", |flag| flag.hide(true)))]
    Disable(OnStack<Force>),
}

#[derive(Args)]
pub struct EnableFlags {
    /// Previews are served at NAME.DOMAIN; let *.DOMAIN lead to the swarm
    #[arg(long)]
    domain: Option<String>,
    /// Branches that get a preview, in which * is any text; may be repeated, and '' is none
    #[arg(long, alias = "branch", value_name = "PATTERN", value_delimiter = ',')]
    branches: Option<Vec<String>>,
    /// Greatest number of previews [at first: 5]
    #[arg(long, alias = "max", value_name = "NUMBER")]
    limit: Option<usize>,
    /// Time without a request after which a preview sleeps, or never [at first: 30m]
    #[arg(long, value_name = "DURATION")]
    sleep_after: Option<String>,
    /// New previews begin with a copy of the last backup, which whoever can deploy one can then read
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    from_backup: Option<bool>,
    #[command(flatten)]
    consent: Force,
}

#[derive(Args)]
pub struct RemoveFlags {
    /// Names of previews, or of their branches
    #[arg(required = true, add = complete::previews())]
    names: Vec<String>,
    #[command(flatten)]
    consent: Force,
}

#[derive(Args)]
pub struct Force {
    /// Do not ask for confirmation
    #[arg(short = 'y', long = "yes", alias = "force")]
    force: bool,
}

impl PreviewCommand {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Enable(command) => command.change(enable).await,
            Self::Ls(command) => command.perform(list).await,
            Self::Rm(command) => command.change(remove).await,
            Self::Disable(command) => command.change(disable).await,
        }
    }
}

fn route(stack: &str) -> String {
    format!("{}/previews", path(stack))
}

pub(super) fn are_off(stack: &str) -> String {
    format!("the previews of {stack} are off: `skep preview enable --domain preview.example.com` switches them on")
}

async fn fetch(api: &Api, stack: &str) -> anyhow::Result<PreviewList> {
    let list: PreviewList = api.get(&route(stack)).await?;
    if list.settings.is_none() {
        ensure!(names::is_stack(api, stack).await, "there is no stack {stack}: see `skep stack ls`");
        bail!(are_off(stack));
    }
    Ok(list)
}

async fn enable(api: &Api, stack: &str, flags: EnableFlags) -> anyhow::Result<()> {
    let EnableFlags { domain, branches, limit, sleep_after, from_backup, consent: Force { force } } = flags;
    let present = api.get::<PreviewList>(&route(stack)).await?.previews;
    if let Some(patterns) = &branches {
        let rules = PreviewRules { branches: patterns.clone(), ..PreviewRules::new(Default::default()) };
        confirm_removal(present.iter().filter(|row| !row.branch.is_empty() && !rules.wants(&row.branch)), force)?;
    }
    if domain.is_some() && !present.is_empty() {
        super::warn(&["a preview keeps its address until its next deploy".to_owned()]);
    }
    api.post(&route(stack), &PreviewSettings { domain, branches, limit, sleep_after, from_backup }).await?;
    let list = fetch(api, stack).await?;
    let settings = list.settings.unwrap_or_default();
    let branches = settings.branches.filter(|patterns| !patterns.is_empty()).map(|patterns| patterns.join(", "));
    let data = if settings.from_backup == Some(true) { "a copy of the last backup" } else { "empty volumes" };
    let lines = [
        format!("The previews of {stack} are on."),
        format!("  Address       NAME.{}", settings.domain.unwrap_or_default()),
        format!("  Branches      {}", branches.as_deref().unwrap_or("none; use `skep deploy --preview NAME`")),
        format!("  Limit         {}", settings.limit.unwrap_or_default()),
        format!("  Sleep after   {}", settings.sleep_after.unwrap_or_default()),
        format!("  First data    {data}"),
        "They read no env files. Give them variables with `skep env set --preview all NAME=VALUE`.".to_owned(),
    ];
    to_stdout(&lines.map(|text| Line::text(&text)));
    super::warn(&list.notes);
    Ok(())
}

async fn list(api: &Api, stack: &str, list: List) -> anyhow::Result<()> {
    let PreviewList { previews, notes, .. } = fetch(api, stack).await?;
    let row = |PreviewRow { name, branch, urls, stack }: &PreviewRow| {
        let (url, state) = (urls.first().cloned().unwrap_or_default(), &stack.health.state);
        json!({ "Name": name, "State": state, "Branch": branch, "URL": url, "Stack": stack.name })
    };
    list.print_values(&["Name", "State", "Branch", "URL"], previews.iter().map(row).collect())?;
    if list.is_for_people() {
        let troubled = previews.iter().filter(|row| row.stack.health.tone >= Tone::Warning);
        let problems = troubled.map(|row| format!("{}: {}", row.name, row.stack.health.summary));
        to_stderr(&Vec::from_iter(problems.chain(notes).map(|text| Line::text(&text))));
    }
    Ok(())
}

async fn remove(api: &Api, stack: &str, flags: RemoveFlags) -> anyhow::Result<()> {
    let previews = fetch(api, stack).await?.previews;
    let mut stacks = Vec::new();
    for typed in &flags.names {
        let Some(row) = previews.iter().find(|row| row.name == name_of(typed) || row.stack.name == *typed) else {
            let near = nearest(typed, previews.iter().map(|row| row.name.as_str()));
            let advice = near.map_or("See `skep preview ls`.".to_owned(), |name| format!("Did you mean {name}?"));
            bail!("{stack} has no preview {typed}. {advice}");
        };
        stacks.push(row.stack.name.clone());
    }
    removal::confirm(api, &stacks, flags.consent.force).await?;
    removal::remove(api, &stacks, false).await
}

fn confirm_removal<'a>(previews: impl Iterator<Item = &'a PreviewRow>, is_forced: bool) -> anyhow::Result<()> {
    let names = Vec::from_iter(previews.map(|row| row.name.as_str())).join(", ");
    if names.is_empty() || is_forced {
        return Ok(());
    }
    consent::explain(&[format!("This removes these previews with their volumes: {names}.")]);
    consent::ask()
}

async fn disable(api: &Api, stack: &str, flags: Force) -> anyhow::Result<()> {
    confirm_removal(fetch(api, stack).await?.previews.iter(), flags.force)?;
    api.call("DELETE", &route(stack), Vec::new()).await?;
    to_stdout(&[Line::text(&format!("The previews of {stack} are off."))]);
    Ok(())
}
