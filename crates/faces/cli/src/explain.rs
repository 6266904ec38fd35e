//! `skep explain`: prints why a service is not as its spec asks. The manager finds the causes.

use std::io::Write;
use std::process::ExitCode;

use clap::Args;
use hyper::StatusCode;
use skep_api::service::Service;
use skep_model::monitoring::explain::{Explanation, Finding};
use skep_model::monitoring::overview::{Tone, each};
use skep_model::text::plain;

use crate::api::{Api, escaped, refusal};
use crate::format::Format;
use crate::names::{self, InStack};
use crate::output::{Line, count};
use crate::{complete, listing};

/// Most services that are explained at once. Each costs the manager a round of questions to hosts.
const MAX_SERVICES: usize = 20;

#[derive(Args)]
pub struct Explain {
    /// A service or a stack [default: the project in this folder; elsewhere, every service with a fault]
    #[arg(value_name = "SERVICE", add = complete::names("/services", |service: Service| service.spec.name))]
    name: Option<String>,
    #[command(flatten)]
    stack: InStack,
    /// Exit with 1 if something is wrong
    #[arg(long)]
    exit_code: bool,
    #[command(flatten)]
    format: Format,
}

impl Explain {
    pub(crate) async fn run(self, api: &Api) -> anyhow::Result<ExitCode> {
        let is_well = match self.name {
            Some(typed) => {
                let mut service = typed.clone();
                self.stack.read(api, [&mut service]).await?;
                let result = one(api, &service, &self.format).await;
                let is_no_service = result.as_ref().is_err_and(|error| refusal(error) == Some(StatusCode::NOT_FOUND));
                if is_no_service && self.stack.stack.is_none() && names::is_stack(api, &typed).await {
                    several(api, Some(&typed), &self.format).await?
                } else {
                    result?
                }
            }
            None => several(api, self.stack.stack.or_else(names::stack_of_folder).as_deref(), &self.format).await?,
        };
        Ok(if self.exit_code && !is_well { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }
}

/// Returns whether nothing is wrong.
async fn one(api: &Api, service: &str, format: &Format) -> anyhow::Result<bool> {
    let explanation = fetch(api, service).await?;
    format.report(&explanation, || writeln!(std::io::stdout(), "{}", lines(&explanation).join("\n")))?;
    Ok(explanation.as_asked)
}

/// Explains the services of a stack, or else those of the swarm that have a fault. Returns whether nothing is wrong.
async fn several(api: &Api, stack: Option<&str>, format: &Format) -> anyhow::Result<bool> {
    let overview = listing::overview(api).await?;
    let mut services = Vec::from_iter(each(&overview.services).map(|(_, service)| service));
    services.retain(|service| stack.map_or(service.health.tone >= Tone::Warning, |stack| service.stack == stack));
    if let Some(stack) = stack {
        anyhow::ensure!(!services.is_empty(), "the stack {stack} has no services: `skep stack ls` lists the stacks");
    }
    services.sort_by_key(|service| (std::cmp::Reverse(service.health.tone), &service.name));
    let left_out = services.split_off(services.len().min(MAX_SERVICES));
    let explanations = futures_util::future::try_join_all(services.iter().map(|it| fetch(api, &it.name))).await?;

    let (mut report, mut well) = (Vec::new(), Vec::new());
    for (service, explanation) in services.iter().zip(&explanations) {
        if explanation.as_asked && explanation.logged.is_empty() && explanation.risks.is_empty() {
            well.push(service.name.as_str());
            continue;
        }
        report.push(Line::new(service.health.tone, &service.name, ""));
        let indented = |text: &String| Line::text(format!("  {text}").trim_end());
        report.extend(paragraphs(explanation).join(&String::new()).iter().map(indented));
        report.push(Line::text(""));
    }
    // A commit that was not deployed is a fault of the stack, and of none of its services.
    let own = each(&overview.stacks).find(|(name, _)| Some(name.as_str()) == stack).map(|(_, row)| &row.health);
    if let Some(health) = own.filter(|health| health.tone >= Tone::Warning && report.is_empty()) {
        report.push(Line::new(health.tone, &health.summary, ""));
    }
    if services.is_empty() {
        report.push(Line::text("No service has a fault. `skep status` also shows the hosts and the backups."));
    }
    if let Some(first) = well.first() {
        report.push(Line::text(&format!("Nothing is wrong in what was checked of {}.", well.join(", "))));
        report.push(Line::text(&format!("`skep explain {first}` lists the checks of one service.")));
    }
    if !left_out.is_empty() {
        report.push(Line::text(&format!("Not checked: {}.", count(left_out.len(), "further service"))));
    }
    format.report_lines(&explanations, &report)?;
    Ok(explanations.iter().all(|explanation| explanation.as_asked))
}

pub(crate) async fn fetch(api: &Api, service: &str) -> anyhow::Result<Explanation> {
    api.get(&format!("/skep/services/{}/explain", escaped(service))).await
}

/// Returns the whole report on one service.
pub(crate) fn lines(explanation: &Explanation) -> Vec<String> {
    let mut paragraphs = paragraphs(explanation);
    paragraphs.extend(list("Checked:", &explanation.checked));
    paragraphs.extend(list("Not checked:", &explanation.not_checked));
    paragraphs.join(&String::new())
}

/// Returns what was found, the cause first.
fn paragraphs(explanation: &Explanation) -> Vec<Vec<String>> {
    let mut findings = Vec::from_iter(&explanation.findings);
    let cause = explanation.cause().map(|position| findings.remove(position));
    let mut state = vec![plain(&explanation.summary)];
    let sentences = explanation
        .volumes
        .iter()
        .chain(&explanation.private_ports)
        .chain(&explanation.automation)
        .chain(&explanation.past);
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
    paragraphs.extend(list("Last errors in the logs:", &explanation.logged));
    paragraphs
}

fn list(title: &str, items: &[String]) -> Option<Vec<String>> {
    let indented = items.iter().map(|item| format!("  {}", plain(item)));
    (!items.is_empty()).then(|| std::iter::once(title.to_owned()).chain(indented).collect())
}

fn paragraph(title: &str, finding: &Finding) -> Vec<String> {
    let says = format!("{title}{}", finding.says);
    let advice = crate::docker_hint::for_swarm(&finding.advice);
    let advice = advice.lines().map(|line| format!("  {}", plain(line)));
    says.lines().map(plain).chain(advice).collect()
}
