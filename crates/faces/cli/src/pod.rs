//! `skep pod …`: commands for pods, which are tasks with several containers. The docker CLI shows only a pod's main
//! container.

use anyhow::Context;
use clap::{Args, Subcommand};
use skep_model::monitoring::overview::PodContainerRow;

use crate::api::{Api, escaped};
use crate::format::List;
use crate::names::InStack;
use crate::{complete, log_stream};

const PODS: &str = "/skep/pods";
/// Digits of a container's short id.
const SHORT_ID: usize = 12;

#[derive(Subcommand)]
pub enum PodCommand {
    /// List the containers of pods, with their state and restarts
    #[command(visible_alias = "list")]
    Ls {
        /// Only those of this service
        #[arg(add = complete::names("/services", |service: skep_api::service::Service| service.spec.name))]
        service: Option<String>,
        #[command(flatten)]
        stack: InStack,
        /// Also those of tasks that have ended
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        list: List,
    },
    /// Print the output of one container, on any node
    ///
    /// `docker service logs --details` has that of all containers.
    Logs(Logs),
}

#[derive(Args)]
pub struct Logs {
    /// A name such as web.1.vpn, or an id
    #[arg(add = complete::names(PODS, |row: PodContainerRow| row.name))]
    container: String,
    /// Name of the stack [default: that of the project in this folder]
    #[arg(long, alias = "project-name", value_name = "NAME", add = complete::deployed_stacks())]
    stack: Option<String>,
    /// Only its last run that has ended, such as the one that crashed
    #[arg(long, short_alias = 'p', conflicts_with_all = ["follow", "tail"])]
    previous: bool,
    /// Go on printing, also across restarts
    #[arg(short, long)]
    follow: bool,
    /// Only this number of last lines
    #[arg(short = 'n', long)]
    tail: Option<u32>,
    /// Begin each line with its time
    #[arg(short, long)]
    timestamps: bool,
}

pub(crate) async fn run(api: &Api, mut command: PodCommand) -> anyhow::Result<()> {
    match &mut command {
        PodCommand::Ls { service, stack, .. } => stack.read(api, service).await?,
        PodCommand::Logs(Logs { container, stack, .. }) if container.contains('.') || stack.is_some() => {
            *container = InStack { stack: stack.clone() }.container(api, container).await?;
        }
        PodCommand::Logs(_) => {}
    }
    match command {
        PodCommand::Ls { service, stack, all, list } => {
            let path = format!("{PODS}?all={all}&service={}", escaped(service.as_deref().unwrap_or("")));
            let mut rows: Vec<PodContainerRow> = api.get(&path).await?;
            rows.retain(|row| stack.includes(&row.name));
            if let Some(service) = service.filter(|_| rows.is_empty() && list.is_for_people()) {
                eprintln!("{service} has no pod that has started: `docker service ps {service}` lists its tasks.");
            }
            list.print(&["Name", "Role", "Node", "State", "Restarts", "Image", "Reason"], rows)
        }
        PodCommand::Logs(asked) => logs(api, asked).await,
    }
}

async fn logs(api: &Api, Logs { container, previous, follow, tail, timestamps, .. }: Logs) -> anyhow::Result<()> {
    let rows: Vec<PodContainerRow> = api.get(&format!("{PODS}?all=true")).await?;
    let is_meant = |row: &&PodContainerRow| {
        row.name == container || (container.len() >= SHORT_ID && row.id.starts_with(&container))
    };
    let row = rows.iter().find(is_meant);
    let row = row.with_context(|| format!("no pod has the container {container}: `skep pod ls` lists the names"))?;
    let tail = tail.map_or_else(|| "all".to_owned(), |lines| lines.to_string());
    let mut query = format!("stdout=1&stderr=1&follow={follow}&timestamps={timestamps}&tail={tail}");
    if previous {
        anyhow::ensure!(!row.ended_run_started.is_empty(), "no run of {container} has ended: leave out --previous");
        query += &format!("&since={}", escaped(&row.ended_run_started));
        if row.started != row.ended_run_started {
            query += &format!("&until={}", escaped(&row.started));
        }
    }
    log_stream::read(api, &format!("/containers/{}/logs?{query}", escaped(&row.id)), log_stream::print).await
}
