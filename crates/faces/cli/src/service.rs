//! `skep service …` and `skep scale`.

use std::process::ExitCode;

use anyhow::Context;
use clap::{Args, Subcommand};
use serde_json::Value;
use skep_model::deploys::automation::Feature;

use crate::api::{Api, decode, escaped};
use crate::context::Daemon;
use crate::explain::Explain;
use crate::format::List;
use crate::names::InStack;
use crate::{automation, comeback};

#[derive(Subcommand)]
pub enum ServiceCommand {
    /// List the services, with their state as visitors find it
    #[command(visible_alias = "list")]
    Ls(List),
    /// The same as `skep explain`
    #[command(hide = true)]
    Explain(Explain),
    /// Let a service's canary pass at once, so that its update goes on
    Promote {
        /// Name or id
        #[arg(add = automation::services_with(Some(Feature::Canary)))]
        service: String,
        #[command(flatten)]
        stack: InStack,
    },
}

pub(crate) async fn run(api: &Api, command: ServiceCommand) -> anyhow::Result<ExitCode> {
    match command {
        ServiceCommand::Ls(list) => crate::listing::services(api, &list).await?,
        ServiceCommand::Explain(explain) => return explain.run(api).await,
        ServiceCommand::Promote { mut service, stack } => {
            stack.read(api, [&mut service]).await?;
            promote(api, &service).await?;
            println!("{service}");
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn promote(api: &Api, service: &str) -> anyhow::Result<()> {
    api.post(&format!("/skep/services/{}/promote", escaped(service)), &()).await.map(drop)
}

pub(crate) fn set_replicas(spec: &mut Value, number: u32) -> anyhow::Result<()> {
    let replicas = spec.pointer_mut("/Mode/Replicated/Replicas").context("only a replicated service can be scaled")?;
    *replicas = number.into();
    Ok(())
}

#[derive(Args)]
pub struct Scale {
    #[arg(required = true, value_name = "SERVICE=NUMBER", value_parser = replicas)]
    services: Vec<(String, u32)>,
    #[command(flatten)]
    stack: InStack,
    /// Do not wait for the result
    #[arg(short, long)]
    detach: bool,
    #[command(flatten)]
    daemon: Daemon,
}

fn replicas(text: &str) -> anyhow::Result<(String, u32)> {
    let (service, number) = text.split_once('=').context("write SERVICE=NUMBER, such as web=3")?;
    Ok((service.to_owned(), number.parse()?))
}

impl Scale {
    pub(crate) async fn run(mut self) -> anyhow::Result<()> {
        self.daemon.announce()?;
        let api = Api::signed_in(&self.daemon).await?;
        self.stack.read(&api, self.services.iter_mut().map(|(name, _)| name)).await?;
        for (name, number) in &self.services {
            // The spec stays JSON, so that the fields of a newer daemon are sent back.
            let path = format!("/services/{}", escaped(name));
            let mut service: Value = api.get(&path).await?;
            set_replicas(&mut service["Spec"], *number).with_context(|| format!("{name} is unchanged"))?;
            let update = format!("{path}/update?version={}", service["Version"]["Index"]);
            let answer: Value = decode(&api.post(&update, &service["Spec"]).await?)?;
            crate::stack::warn(&serde_json::from_value::<Vec<String>>(answer["Warnings"].clone()).unwrap_or_default());
            println!("{name} scaled to {number}");
        }
        if !self.detach {
            comeback::await_services(&api, self.services.into_iter().map(|(name, _)| name).collect(), false).await?;
        }
        Ok(())
    }
}
