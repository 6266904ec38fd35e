//! `skep volume copy` and `skep volume rename`. This file also defines the flags for the destination volume.
//! `skep volume import` uses the same flags.

use anyhow::bail;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use skep_api::volume_transfer::{TransferLine, TransferTarget};
use skep_model::text::plain;
use skep_model::{Labels, STACK_LABEL};

use super::meter::Meter;
use crate::api::{Api, decode, escaped};
use crate::{complete, consent};

#[derive(Args)]
pub struct CopyArgs {
    #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
    pub(super) from: String,
    #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
    pub(super) to: String,
    #[command(flatten)]
    pub(super) flags: TargetFlags,
}

#[derive(Args)]
pub(super) struct TargetFlags {
    /// Replace the data that this volume has. Its tasks restart, and the old data is set aside
    #[arg(long, value_name = "VOLUME", add = complete::volumes())]
    pub(super) give_up: Option<String>,
    /// An earlier form of --give-up
    #[arg(long, hide = true)]
    replace: bool,
    /// Hostname or id of the node that gets the data [default: the volume's home, or the swarm chooses]
    #[arg(long, value_parser = NonEmptyStringValueParser::new(), add = complete::nodes())]
    node: Option<String>,
    /// Give the volume to this stack, so that the stack's operators can use it
    #[arg(short = 'p', long, alias = "project-name", value_name = "NAME")]
    #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::stacks())]
    stack: Option<String>,
    /// Show no progress
    #[arg(short, long)]
    pub(super) quiet: bool,
}

impl TargetFlags {
    pub(super) fn target(&self, name: &str) -> TransferTarget {
        TransferTarget {
            name: name.to_owned(),
            node: self.node.clone().unwrap_or_default(),
            labels: Labels::from_iter(self.stack.clone().map(|stack| (STACK_LABEL.to_owned(), stack))),
            replace: self.replace || self.give_up.as_deref() == Some(name),
            provisional: false,
        }
    }
}

/// `verb` is `copy` or `rename`.
pub(super) async fn run(api: &Api, verb: &str, CopyArgs { from, to, flags }: CopyArgs) -> anyhow::Result<()> {
    let path = format!("/skep/volumes/{}/{verb}", escaped(&from));
    let mut lines =
        api.lines_of(api.send(api.request("POST", &path, serde_json::to_vec(&flags.target(&to))?.into())?).await?);
    let meter = Meter::default();
    let follow = async {
        while let Ok(Some(line)) = lines.next_line().await {
            match decode(line.as_bytes())? {
                TransferLine { error: Some(reason), .. } => bail!(plain(&reason)),
                TransferLine { effect: Some(effect), .. } => return Ok(effect),
                TransferLine { done_bytes, total_bytes, .. } => meter.set(done_bytes, total_bytes),
            }
        }
        bail!("lost the connection to the daemon, which may complete the {verb}; see `skep volume inspect {to}`")
    };
    let effect = meter.during(&format!("Copying {from} to {to}"), flags.quiet, follow).await?;
    consent::explain(&effect.consequences);
    println!("{to}");
    Ok(())
}
