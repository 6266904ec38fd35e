//! `skep volume …`: the homes, copies and moves of the volumes that services use.

mod progress;
pub(crate) mod words;

use std::io::{self, IsTerminal, Write};

use anyhow::ensure;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use clap_complete::ArgValueCandidates;
use serde::Serialize;
use skep_api::volume_home::{CopyRequest, Effect, ForgetRequest, MoveRequest};
use skep_model::overview::{DrainPreview, VolumeRow};
use skep_model::text::plain;

use crate::api::{Api, decode, escaped};
use crate::complete;
use crate::format::{Format, List};

const VOLUMES: &str = "/skep/volumes";

#[derive(Subcommand)]
pub enum VolumeCommand {
    /// List the volumes of services, with the node that has the data of each
    #[command(visible_alias = "list")]
    Ls {
        /// List what a drain of this node would move, and what would stay
        #[arg(long, value_name = "NODE", add = complete::nodes())]
        drain: Option<String>,
        #[command(flatten)]
        list: List,
    },
    /// Show a volume's home, users, other copies and move
    Inspect {
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = names())]
        volume: String,
        #[command(flatten)]
        format: Format,
    },
    /// Move a volume and its tasks to another node
    ///
    /// The data is copied while the tasks run. They are stopped for the last round, which reads each changed file
    /// whole. After a failure they run on the old node again. The old node keeps its copy for a day. Other volumes of
    /// the same tasks move, too. Interrupting this command does not end the move.
    Move {
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = names())]
        volume: String,
        /// Hostname or id of the new home
        #[arg(add = complete::nodes())]
        node: String,
        /// Return at once, without waiting for the move
        #[arg(short, long)]
        detach: bool,
        /// Show no progress
        #[arg(short, long)]
        quiet: bool,
    },
    /// Make a node's copy the volume's data, when its home is lost or there are several copies
    ///
    /// Everything that is not in that copy is given up. `skep volume inspect` lists the copies.
    Promote {
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = names())]
        volume: String,
        /// Hostname or id of the node that has the copy
        #[arg(add = complete::nodes())]
        node: String,
        /// Take the set-aside copy with this key [default: the node's volume, or else its newest copy]
        #[arg(long, value_name = "KEY")]
        copy: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Give a volume's data up, so that the next task starts empty; or delete copies that are set aside
    ///
    /// Without --node no data is deleted: its host sets it aside, and `skep volume promote` can bring it back.
    Forget {
        #[arg(value_parser = NonEmptyStringValueParser::new(), add = names())]
        volume: String,
        /// Keep the volume, and delete the copies that this node has set aside
        #[arg(long, add = complete::nodes())]
        node: Option<String>,
        /// Delete only the copy with this key
        #[arg(long, value_name = "KEY", requires = "node")]
        copy: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(Args)]
pub struct Consent {
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
}

fn names() -> ArgValueCandidates {
    complete::names(VOLUMES, |volume: VolumeRow| volume.name)
}

/// A change that gives data up.
pub(crate) enum Sacrifice {
    Promote { node: String, copy: Option<String> },
    Forget,
    Discard { node: String, copy: Option<String> },
}

pub(crate) async fn run(api: &Api, command: VolumeCommand) -> anyhow::Result<()> {
    match command {
        VolumeCommand::Ls { drain: None, list } => {
            let volumes: Vec<VolumeRow> = api.get(VOLUMES).await?;
            list.print(&["Name", "Home", "State", "Size", "UsedBy", "Copies"], volumes.iter().map(words::Listed::from))
        }
        VolumeCommand::Ls { drain: Some(node), list } => {
            let preview = drain_preview(api, &node).await?;
            list.print(&["Name", "Size", "Outcome"], preview.volumes.iter().map(words::Drained::from))?;
            if list.is_for_people() {
                preview.notes.iter().for_each(|note| eprintln!("\n{}", plain(note)));
            }
            Ok(())
        }
        VolumeCommand::Inspect { volume, format } => {
            let volume = inspect(api, &volume).await?;
            format.report(&volume, || writeln!(io::stdout(), "{}", words::details(&volume).join("\n")))
        }
        VolumeCommand::Move { volume, node, detach, quiet } => {
            let target = request_move(api, &volume, node).await?;
            if detach {
                println!("{volume}");
                return Ok(());
            }
            progress::await_move(api, &volume, &target, quiet).await
        }
        VolumeCommand::Promote { volume, node, copy, consent } => {
            with_consent(api, &volume, &Sacrifice::Promote { node, copy }, &consent).await
        }
        VolumeCommand::Forget { volume, node, copy, consent } => {
            let sacrifice = node.map_or(Sacrifice::Forget, |node| Sacrifice::Discard { node, copy });
            with_consent(api, &volume, &sacrifice, &consent).await
        }
    }
}

async fn inspect(api: &Api, volume: &str) -> anyhow::Result<VolumeRow> {
    api.get(&format!("{VOLUMES}/{}", escaped(volume))).await
}

pub(crate) async fn drain_preview(api: &Api, node: &str) -> anyhow::Result<DrainPreview> {
    api.get(&format!("/skep/drain-preview/{}", escaped(node))).await
}

async fn post(api: &Api, volume: &str, verb: &str, body: &impl Serialize) -> anyhow::Result<Effect> {
    decode(&api.post(&format!("{VOLUMES}/{}/{verb}", escaped(volume)), body).await?)
}

/// Returns the id of the target.
pub(crate) async fn request_move(api: &Api, volume: &str, node: String) -> anyhow::Result<String> {
    Ok(post(api, volume, "move", &MoveRequest { node }).await?.node_id)
}

impl Sacrifice {
    /// Returns the consequences, in sentences that are safe for a terminal.
    pub(crate) async fn submit(&self, api: &Api, volume: &str, dry_run: bool) -> anyhow::Result<Vec<String>> {
        let about = |node: &str, copy: &Option<String>| CopyRequest {
            node: node.to_owned(),
            copy: copy.clone().unwrap_or_default(),
            dry_run,
        };
        let effect = match self {
            Self::Promote { node, copy } => post(api, volume, "promote", &about(node, copy)).await?,
            Self::Forget => post(api, volume, "forget", &ForgetRequest { dry_run }).await?,
            Self::Discard { node, copy } => post(api, volume, "discard", &about(node, copy)).await?,
        };
        Ok(effect.consequences.iter().map(|sentence| plain(sentence)).collect())
    }
}

async fn with_consent(api: &Api, volume: &str, sacrifice: &Sacrifice, consent: &Consent) -> anyhow::Result<()> {
    let consequences = sacrifice.submit(api, volume, !consent.force).await?;
    eprintln!("{}", consequences.join("\n"));
    if !consent.force {
        ensure!(io::stdin().is_terminal(), "nothing was changed, because there is no terminal to ask on: use --force");
        eprint!("Continue? [y/N] ");
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "nothing was changed");
        sacrifice.submit(api, volume, false).await?;
    }
    println!("{volume}");
    Ok(())
}
