//! `skep service …`: lists and explains services.

use std::io::Write;
use std::process::ExitCode;

use clap::Subcommand;
use skep_api::service::Service;
use skep_model::automation::Feature;
use skep_model::explain::{Explanation, Finding};
use skep_model::text::plain;

use crate::api::{Api, escaped};
use crate::format::{Format, List};
use crate::names::{self, Kind};
use crate::{automation, complete};

#[derive(Subcommand)]
pub enum ServiceCommand {
    /// List the services, with their state as visitors find it
    #[command(visible_alias = "list")]
    Ls(List),
    /// Explain why a service is not in the state that its spec asks for, and what to do
    ///
    /// The first line names the cause. The last lines list what was checked, and what was not.
    Explain {
        /// Name or id
        #[arg(add = complete::names("/services", |service: Service| service.spec.name))]
        service: String,
        /// Exit with 1 if something is wrong with the service
        #[arg(long)]
        exit_code: bool,
        #[command(flatten)]
        format: Format,
    },
    /// Let a service's canary pass at once, so that its update goes on
    Promote {
        /// Name or id
        #[arg(add = automation::services_with(Some(Feature::Canary)))]
        service: String,
    },
}

pub(crate) async fn run(api: &Api, mut command: ServiceCommand) -> anyhow::Result<ExitCode> {
    if let ServiceCommand::Explain { service, .. } | ServiceCommand::Promote { service } = &mut command {
        names::read(api, Kind::Service, [service]).await?;
    }
    match command {
        ServiceCommand::Ls(list) => crate::listing::services(api, &list).await.and(Ok(ExitCode::SUCCESS)),
        ServiceCommand::Explain { service, exit_code, format } => {
            let explanation = explain(api, &service).await?;
            format.report(&explanation, || writeln!(std::io::stdout(), "{}", lines(&explanation).join("\n")))?;
            Ok(if exit_code && !explanation.as_asked { ExitCode::FAILURE } else { ExitCode::SUCCESS })
        }
        ServiceCommand::Promote { service } => {
            promote(api, &service).await?;
            println!("{service}");
            Ok(ExitCode::SUCCESS)
        }
    }
}

pub(crate) async fn explain(api: &Api, service: &str) -> anyhow::Result<Explanation> {
    api.get(&format!("/skep/services/{}/explain", escaped(service))).await
}

pub(crate) async fn promote(api: &Api, service: &str) -> anyhow::Result<()> {
    api.post(&format!("/skep/services/{}/promote", escaped(service)), &()).await.map(drop)
}

pub(crate) fn lines(explanation: &Explanation) -> Vec<String> {
    let mut findings = Vec::from_iter(&explanation.findings);
    let cause = explanation.cause().map(|position| findings.remove(position));
    let mut state = vec![plain(&explanation.summary)];
    let sentences = explanation.volumes.iter().chain(&explanation.automation).chain(&explanation.past);
    state.extend(sentences.map(|sentence| plain(sentence)));
    let verdict = match explanation.logged.is_empty() {
        true => "Nothing is wrong in what was checked.",
        false => "No measurement is unusual, but the logs have errors.",
    };
    state.extend(explanation.as_asked.then(|| verdict.to_owned()));

    let mut paragraphs = Vec::from_iter(cause.map(|cause| paragraph("", cause)));
    paragraphs.push(state);
    paragraphs.extend(findings.into_iter().map(|finding| paragraph("", finding)));
    paragraphs.extend(explanation.risks.iter().map(|risk| paragraph("Risk to its data: ", risk)));
    paragraphs.extend(explanation.warnings.iter().map(|warning| vec![plain(&format!("Warning: {warning}."))]));
    let lists = [
        ("Last errors in the logs:", &explanation.logged),
        ("Checked:", &explanation.checked),
        ("Not checked:", &explanation.not_checked),
    ];
    for (title, items) in lists {
        if !items.is_empty() {
            let items = items.iter().map(|item| format!("  {}", plain(item)));
            paragraphs.push(std::iter::once(title.to_owned()).chain(items).collect());
        }
    }
    paragraphs.join(&String::new())
}

fn paragraph(title: &str, finding: &Finding) -> Vec<String> {
    let says = format!("{title}{}", finding.says);
    let advice = crate::docker_hint::for_swarm(&finding.advice);
    let advice = advice.lines().map(|line| format!("  {}", plain(line)));
    says.lines().map(plain).chain(advice).collect()
}
