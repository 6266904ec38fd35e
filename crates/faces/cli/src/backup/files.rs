//! `skep backup files` and `cat`: list the files in a backup snapshot, and print one of them.

use std::io::Write;

use anyhow::Context;
use bytes::Bytes;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use http_body_util::BodyExt;
use skep_model::monitoring::overview::SnapshotFile;

use crate::api::{Api, escaped};
use crate::complete;
use crate::format::List;
use crate::volume::backups::Which;

#[derive(Args)]
pub struct Place {
    #[arg(value_parser = NonEmptyStringValueParser::new(), add = complete::volumes())]
    pub(super) volume: String,
    /// Path from the volume's root
    #[arg(default_value = "/")]
    path: String,
    /// Id from `skep backup ls` [default: the newest]
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new(), add = complete::snapshots())]
    snapshot: Option<String>,
    #[command(flatten)]
    which: Which,
}

impl Place {
    fn url(&self, route: &str) -> String {
        let [volume, path, id] = [&self.volume, &self.path, self.snapshot.as_deref().unwrap_or_default()].map(escaped);
        format!("/skep/snapshots/{volume}/{route}?path={path}&snapshot={id}&{}", self.which)
    }

    pub(super) async fn list(&self, api: &Api, list: &List) -> anyhow::Result<()> {
        let entries: Vec<SnapshotFile> = api.call_patiently("GET", &self.url("files"), &()).await?;
        list.print(&["Path", "Kind", "Bytes", "Modified"], entries)
    }

    pub(super) async fn print(&self, api: &Api) -> anyhow::Result<()> {
        let mut body = api.send(api.request("GET", &self.url("file"), Bytes::new())?).await?.into_body();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.context("the daemon disconnected before the file's end")?.into_data() else {
                continue;
            };
            match std::io::stdout().write_all(&data) {
                Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => return Ok(()),
                written => written?,
            }
        }
        Ok(std::io::stdout().flush()?)
    }
}
