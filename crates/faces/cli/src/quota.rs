//! `skep quota …`: sets and lists quotas. A quota limits the CPU, the memory and the number of tasks of a stack whose
//! users have the restricted role `operator`.

use clap::{ArgGroup, Subcommand};
use serde::Serialize;
use skep_model::monitoring::overview::{QuotaAmounts, QuotaRow};
use skep_model::size::{format_bytes, parse_bytes};

use crate::api::{Api, escaped};
use crate::complete;
use crate::format::List;

const QUOTAS: &str = "/skep/quotas";
const NANOS_PER_CORE: f64 = 1e9;

#[derive(Subcommand)]
pub enum QuotaCommand {
    /// Replace a stack's quota; an amount that is left out has no limit
    #[command(group = ArgGroup::new("limits").required(true).multiple(true))]
    Set {
        /// The stack, which need not exist yet
        #[arg(add = complete::deployed_stacks())]
        stack: String,
        /// Sum of the CPU limits of all tasks, in cores
        #[arg(long, group = "limits", value_parser = nano_cpus)]
        cpus: Option<u64>,
        /// Sum of the memory limits of all tasks, such as 8g
        #[arg(long, group = "limits", value_name = "SIZE", value_parser = parse_bytes)]
        memory: Option<u64>,
        /// Number of tasks
        #[arg(long, group = "limits")]
        replicas: Option<u64>,
    },
    /// List the quotas, as the most that the services may use / the limit
    #[command(visible_alias = "list")]
    Ls(List),
    /// Remove the quotas of stacks
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, add = complete::names(QUOTAS, |quota: QuotaRow| quota.stack))]
        stacks: Vec<String>,
    },
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    #[serde(flatten)]
    quota: QuotaRow,
    #[serde(rename = "CPUs")]
    cpus: String,
    memory: String,
    replicas: String,
}

impl From<QuotaRow> for Row {
    fn from(quota: QuotaRow) -> Self {
        let QuotaRow { used, limits, .. } = quota;
        Self {
            cpus: share(used.nano_cpus, limits.nano_cpus, |nanos| (nanos as f64 / NANOS_PER_CORE).to_string()),
            memory: share(used.memory_bytes, limits.memory_bytes, format_bytes),
            replicas: share(used.replicas, limits.replicas, |count| count.to_string()),
            quota,
        }
    }
}

fn share(used: Option<u64>, limit: Option<u64>, words: fn(u64) -> String) -> String {
    let used = used.map_or_else(|| "unlimited".to_owned(), words);
    limit.map_or_else(|| "-".to_owned(), |limit| format!("{used} / {}", words(limit)))
}

fn nano_cpus(text: &str) -> Result<u64, &'static str> {
    let cores = text.parse::<f64>().ok().filter(|cores| (0.0..=1e6).contains(cores));
    let nanos = cores.and_then(|cores| format!("{:.0}", cores * NANOS_PER_CORE).parse().ok());
    nanos.ok_or("use a number of cores from 0 to 1000000, such as 2.5")
}

pub(crate) async fn run(api: &Api, command: QuotaCommand) -> anyhow::Result<()> {
    match command {
        QuotaCommand::Set { stack, cpus, memory, replicas } => {
            let limits = QuotaAmounts { nano_cpus: cpus, memory_bytes: memory, replicas };
            api.post(&format!("{QUOTAS}/{}", escaped(&stack)), &limits).await?;
            println!("{stack}");
            Ok(())
        }
        QuotaCommand::Ls(list) => {
            let quotas: Vec<QuotaRow> = api.get(QUOTAS).await?;
            list.print(&["Stack", "CPUs", "Memory", "Replicas"], quotas.into_iter().map(Row::from))
        }
        QuotaCommand::Rm { stacks } => api.remove(QUOTAS, &stacks).await,
    }
}
