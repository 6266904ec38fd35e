//! `skep service …`: commands that `docker service` lacks.

use std::io::Write;

use clap::Subcommand;
use skep_api::service::Service;
use skep_model::explain::Explanation;
use skep_model::text::plain;

use crate::api::{Api, escaped};
use crate::complete;
use crate::format::Format;

#[derive(Subcommand)]
pub enum ServiceCommand {
    /// Explain why a service is not in the state that its spec asks for, and what to do
    Explain {
        /// Name or id
        #[arg(add = complete::names("/services", |service: Service| service.spec.name))]
        service: String,
        #[command(flatten)]
        format: Format,
    },
}

pub(crate) async fn run(api: &Api, ServiceCommand::Explain { service, format }: ServiceCommand) -> anyhow::Result<()> {
    let explanation = explain(api, &service).await?;
    format.report(&explanation, || writeln!(std::io::stdout(), "{}", lines(&explanation).join("\n")))
}

pub(crate) async fn explain(api: &Api, service: &str) -> anyhow::Result<Explanation> {
    api.get(&format!("/skep/services/{}/explain", escaped(service))).await
}

pub(crate) fn lines(explanation: &Explanation) -> Vec<String> {
    let mut lines = vec![plain(&explanation.summary)];
    lines.extend(explanation.volumes.iter().map(|home| plain(home)));
    let verdict = match explanation.risks.is_empty() && explanation.warnings.is_empty() {
        true => "Nothing is wrong, and nothing is left to do.",
        false => "Nothing is wrong at the moment.",
    };
    lines.extend(explanation.as_asked.then(|| verdict.to_owned()));
    let findings = explanation.findings.iter().map(|finding| (finding.says.clone(), finding));
    let risks = explanation.risks.iter().map(|risk| (format!("Risk to its data: {}", risk.says), risk));
    for (says, finding) in findings.chain(risks) {
        lines.extend([""].into_iter().chain(says.lines()).map(plain));
        lines.extend(finding.advice.lines().map(|line| format!("  {}", plain(line))));
    }
    for warning in &explanation.warnings {
        lines.extend([String::new(), plain(&format!("Warning: {warning}."))]);
    }
    lines
}
