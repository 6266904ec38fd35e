//! `skep proxy …`: the routes, certificates and settings of the built-in proxy.

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use skep_model::proxy::ProxyStatus;

use crate::args::{ListFormat, ProxyCommand};
use crate::swarm::ask;

pub(crate) fn run(host: &str, command: ProxyCommand) -> anyhow::Result<ExitCode> {
    let answer = match changes(&command) {
        Some(changes) => ask(host, "POST", "/skep/proxy/update", Some(&changes))?,
        None => ask(host, "GET", "/skep/proxy", None)?,
    };
    let status: ProxyStatus = serde_json::from_value(answer.clone()).context("cannot parse the daemon's response")?;
    match command {
        ProxyCommand::Ls(format) => {
            let rows = status.routers.iter().map(|it| {
                [
                    &*it.name,
                    &it.service,
                    &it.entry_point,
                    &it.protocol,
                    if it.enabled { "enabled" } else { "error" },
                    &it.rule,
                ]
            });
            print(&format, &answer["Routers"], ["NAME", "SERVICE", "ENTRY POINT", "PROTOCOL", "STATUS", "RULE"], rows)?;
        }
        ProxyCommand::Certificates(format) => {
            let rows = status.certificates.iter().map(|it| {
                [&*it.name, &it.issuer, if it.expires.is_empty() { "pending" } else { &it.expires }, &it.error]
            });
            print(&format, &answer["Certificates"], ["NAME", "ISSUER", "EXPIRES", "ERROR"], rows)?;
        }
        ProxyCommand::Settings(format) => print(
            &format,
            &answer["Settings"],
            ["KEY", "VALUE"],
            status.settings.iter().map(|(key, value)| [&**key, value]),
        )?,
        ProxyCommand::Ca => {
            ensure!(
                !status.authority.is_empty(),
                "there is no authority yet: it is made for the first route with a private name, such as app.localhost"
            );
            write!(std::io::stdout(), "{}", status.authority)?;
        }
        ProxyCommand::Set { .. } | ProxyCommand::Unset { .. } | ProxyCommand::Retry => {}
    }
    status.warnings.iter().for_each(|warning| eprintln!("WARNING: {}", one_line(warning)));
    Ok(ExitCode::SUCCESS)
}

fn changes(command: &ProxyCommand) -> Option<Value> {
    match command {
        ProxyCommand::Set { settings } => Some(
            settings
                .iter()
                .map(|it| it.trim_start_matches('-'))
                .filter(|it| !it.is_empty())
                .map(|it| it.split_once('=').unwrap_or((it, "true")))
                .collect(),
        ),
        ProxyCommand::Unset { keys } => {
            Some(keys.iter().map(|key| (key.trim_start_matches('-'), Value::Null)).collect())
        }
        ProxyCommand::Retry => Some(json!({})),
        _ => None,
    }
}

fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

fn print<'a, const N: usize>(
    format: &ListFormat,
    json: &Value,
    titles: [&'a str; N],
    rows: impl Iterator<Item = [&'a str; N]>,
) -> std::io::Result<()> {
    if format.format == "json" {
        return writeln!(std::io::stdout(), "{json:#}");
    }
    let mut table = tabwriter::TabWriter::new(std::io::stdout()).padding(3);
    [titles].into_iter().chain(rows).try_for_each(|row| writeln!(table, "{}", row.map(one_line).join("\t")))?;
    table.flush()
}
