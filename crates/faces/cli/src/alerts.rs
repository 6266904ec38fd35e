//! `skep alert …`.

use anyhow::ensure;
use clap::Subcommand;
use serde_json::Value;
use skep_model::text::plain;

use crate::api::{Api, decode, text};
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
        return list.print(&["ID", "Message"], api.list("/skep/alerts").await?);
    }
    let results: Vec<Value> = decode(api.post("/skep/alerts/test", &Value::Null).await?)?;
    for result in &results {
        let error = plain(text(&result["Error"]));
        println!("{}: {}", text(&result["Channel"]), if error.is_empty() { "sent" } else { &error });
    }
    ensure!(results.iter().all(|it| it["Error"] == ""), "not every channel works");
    Ok(())
}
