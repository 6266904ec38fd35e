//! `skep alert …`.

use anyhow::ensure;
use clap::Subcommand;
use skep_api::monitoring::{Alert, Delivery};
use skep_model::text::plain;

use crate::api::{Api, decode};
use crate::format::List;

#[derive(Subcommand)]
pub enum AlertCommand {
    /// List the present alerts
    #[command(visible_alias = "list")]
    Ls(List),
    /// Send a test alert on every channel of `skep settings`
    Test,
}

pub(crate) async fn run(api: &Api, command: AlertCommand) -> anyhow::Result<()> {
    if let AlertCommand::Ls(list) = command {
        return list.print(&["ID", "Message"], api.get::<Vec<Alert>>("/skep/alerts").await?);
    }
    let deliveries: Vec<Delivery> = decode(&api.post("/skep/alerts/test", &()).await?)?;
    for Delivery { channel, error } in &deliveries {
        println!("{channel}: {}", if error.is_empty() { "sent".to_owned() } else { plain(error) });
    }
    ensure!(deliveries.iter().all(|delivery| delivery.error.is_empty()), "not every channel works");
    Ok(())
}
