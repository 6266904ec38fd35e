//! `skep automation …`: shows the automatic features, such as autoscaling, that labels have switched on for services,
//! and what those features have decided.

use clap::Subcommand;
use clap_complete::ArgValueCandidates;
use skep_model::deploys::automation::Feature;
use skep_model::monitoring::overview::{AutomationDetail, AutomationRow};
use skep_model::text::plain;

use crate::api::{Api, escaped};
use crate::complete;
use crate::format::List;
use crate::names::InStack;
use crate::output::{Line, to_stderr};

#[derive(Subcommand)]
pub enum AutomationCommand {
    /// List the features that services have, with their state and problems
    #[command(visible_alias = "list")]
    Ls(List),
    /// List a service's last ten decisions of each feature, the newest first
    History {
        /// Name or id
        #[arg(add = services_with(None))]
        service: String,
        #[command(flatten)]
        stack: InStack,
        #[command(flatten)]
        list: List,
    },
}

pub(crate) async fn run(api: &Api, mut command: AutomationCommand) -> anyhow::Result<()> {
    if let AutomationCommand::History { service, stack, .. } = &mut command {
        stack.read(api, [service]).await?;
    }
    match command {
        AutomationCommand::Ls(list) => print(&list, &["Service", "Feature", "Rule", "State"], &rows(api, None).await?),
        AutomationCommand::History { service, list, .. } => {
            list.print(&["Time", "Feature", "Decision"], detail(api, &service).await?.decisions)
        }
    }
}

/// Returns the rows of one feature, or of all.
pub(crate) async fn rows(api: &Api, feature: Option<Feature>) -> anyhow::Result<Vec<AutomationRow>> {
    let mut rows: Vec<AutomationRow> = api.get("/skep/automation").await?;
    rows.retain(|row| feature.is_none_or(|feature| row.feature == feature.into()));
    Ok(rows)
}

pub(crate) async fn detail(api: &Api, service: &str) -> anyhow::Result<AutomationDetail> {
    api.get(&format!("/skep/services/{}/automation", escaped(service))).await
}

/// Problems are too long for a column, so they follow the table.
pub(crate) fn print(list: &List, columns: &[&str], rows: &[AutomationRow]) -> anyhow::Result<()> {
    list.print(columns, rows)?;
    for row in rows.iter().filter(|row| list.is_for_people() && !row.problem.is_empty()) {
        to_stderr(&Line::warning(&format!("{}: {}", row.service, row.problem)));
    }
    Ok(())
}

/// Completes the services that have this feature, or any.
pub(crate) fn services_with(feature: Option<Feature>) -> ArgValueCandidates {
    ArgValueCandidates::new(move || {
        complete::ask(async |api| {
            let mut names = Vec::from_iter(rows(&api, feature).await?.iter().map(|row| plain(&row.service)));
            names.dedup();
            Ok(names)
        })
    })
}
