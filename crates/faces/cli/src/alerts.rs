//! The commands `skep alert …`, which show the swarm's alerts, silence them, and send a test notification.

use anyhow::ensure;
use clap::Subcommand;
use skep_api::monitoring::{Alert, Delivery, NewSilence, SilenceRow};
use skep_model::monitoring::alerts::ALL_ALERTS;
use skep_model::text::plain;

use crate::api::{Api, decode};
use crate::format::List;
use crate::names::InStack;
use crate::time;

#[derive(Subcommand)]
pub enum AlertCommand {
    /// List the present alerts
    #[command(visible_alias = "list")]
    Ls(List),
    /// Send a test alert on every channel of `skep settings`
    Test,
    /// Send no new alerts about something for a while; they are still listed
    Silence {
        /// A stack, service, node or volume, an alert's id or kind, or `all`
        #[arg(default_value = ALL_ALERTS, add = crate::complete::subjects())]
        subject: String,
        #[command(flatten)]
        stack: InStack,
        /// Such as 30m, 2h or 7d
        #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = time::seconds)]
        seconds: u64,
    },
    /// End silences before their time
    Unsilence {
        #[arg(value_name = "SUBJECT", default_value = ALL_ALERTS, add = crate::complete::names(SILENCES, |row: SilenceRow| row.subject))]
        subjects: Vec<String>,
        #[command(flatten)]
        stack: InStack,
    },
    /// List the silences
    Silences(List),
}

const SILENCES: &str = "/skep/silences";

fn described(silence: &SilenceRow) -> String {
    let which = if silence.subject == ALL_ALERTS {
        "All alerts".to_owned()
    } else {
        format!("Alerts about {}", plain(&silence.subject))
    };
    format!("{which} are silenced until {}.", time::local(&silence.until, "%a %Y-%m-%d %H:%M %Z"))
}

pub(crate) async fn run(api: &Api, command: AlertCommand) -> anyhow::Result<()> {
    match command {
        AlertCommand::Ls(list) => {
            list.print(&["ID", "Message"], api.get::<Vec<Alert>>("/skep/alerts").await?)?;
            // An older daemon has no silences.
            let silences: Vec<SilenceRow> =
                if list.is_for_people() { api.get(SILENCES).await.unwrap_or_default() } else { Vec::new() };
            silences.iter().for_each(|silence| eprintln!("{}", described(silence)));
        }
        AlertCommand::Test => test(api).await?,
        AlertCommand::Silence { mut subject, stack, seconds } => {
            stack.read_subject(api, &mut subject).await?;
            println!("{}", described(&decode(&api.post(SILENCES, &NewSilence { subject, seconds }).await?)?))
        }
        AlertCommand::Unsilence { mut subjects, stack } => {
            for subject in &mut subjects {
                stack.read_subject(api, subject).await?;
            }
            api.remove(SILENCES, &subjects).await?
        }
        AlertCommand::Silences(list) => {
            list.print(&["Subject", "Until"], api.get::<Vec<SilenceRow>>(SILENCES).await?)?
        }
    }
    Ok(())
}

pub(crate) async fn test(api: &Api) -> anyhow::Result<()> {
    let deliveries: Vec<Delivery> = decode(&api.post("/skep/alerts/test", &()).await?)?;
    for Delivery { channel, error } in &deliveries {
        println!("{channel}: {}", if error.is_empty() { "sent".to_owned() } else { plain(error) });
    }
    ensure!(deliveries.iter().all(|delivery| delivery.error.is_empty()), "not every channel works");
    Ok(())
}
