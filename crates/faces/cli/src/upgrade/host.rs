//! Sends the requests of `skep upgrade` that concern one host. The requests go to a manager, which forwards them to
//! that host.

use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use http_body_util::BodyExt;
use serde::Serialize;
use skep_api::upkeep::{InstallRequest, RunningProgram, StagedProgram, UpgradeHost};

use super::file::Upload;
use crate::api::{Api, PATIENCE, decode, is_temporary};

pub(super) const POLL_PERIOD: Duration = Duration::from_millis(200);
/// Time limit for a host to receive and check, or to install, a file. Its own limits end sooner, and name the cause.
const WORK_LIMIT: Duration = Duration::from_mins(50);

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    Untouched,
    /// It ran the build already.
    Current,
    Checked,
    Upgraded,
    Failed,
}

/// A row of the result.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Host {
    #[serde(flatten)]
    pub(super) node: UpgradeHost,
    /// Digest of the program that it runs.
    pub(super) digest: String,
    pub(super) outcome: Outcome,
    /// The program that it has checked and not installed.
    #[serde(skip)]
    pub(super) staged: Option<StagedProgram>,
}

pub(super) async fn running(api: &Api, node: &UpgradeHost) -> anyhow::Result<RunningProgram> {
    api.get(&path(node, "")).await
}

fn path(node: &UpgradeHost, rest: &str) -> String {
    format!("/skep/nodes/{}/skep/program{rest}", node.id)
}

impl Host {
    pub(super) async fn stage(&mut self, api: &Api, file: &Upload, state_format: u8) -> anyhow::Result<StagedProgram> {
        let path = path(
            &self.node,
            &format!(
                "/staged?digest={}&state-format={state_format}&signature={}",
                file.digest,
                crate::escaped(&file.signature)
            ),
        );
        let head = api.head("PUT", &path).header("content-type", "application/octet-stream");
        let request = head.body(file.body().await?)?;
        let response =
            tokio::time::timeout(WORK_LIMIT, api.client.send(request)).await.context("it did not answer")??;
        Ok(self.staged.insert(decode(&response.collect().await?.to_bytes())?).clone())
    }

    /// A host that cannot be reached removes the file at its next start or upgrade.
    pub(super) async fn discard(&self, api: &Api) {
        if self.staged.is_some() {
            let _ = api.call("DELETE", &path(&self.node, "/staged"), Vec::new()).await;
        }
    }

    /// Returns once the host runs the staged program. The manager that forwards the requests may be this host.
    pub(super) async fn install(&mut self, api: &Api, timeout_seconds: u64) -> anyhow::Result<RunningProgram> {
        let StagedProgram { digest, version, .. } = self.staged.clone().context("it has not checked the program")?;
        let request = InstallRequest { digest: digest.clone(), timeout_seconds };
        // The restart may cut the response off.
        let unanswered = match api.post(&path(&self.node, "/install"), &request).await {
            Err(error) if !is_temporary(&error) => return Err(error),
            sent => sent.err(),
        };
        let program = self.await_end(api, Duration::from_secs(timeout_seconds)).await?;
        if program.digest != digest {
            return Err(match program.failure.as_str() {
                "" => unanswered.unwrap_or_else(|| anyhow!("it does not run the new program: see its daemon's log")),
                failure => anyhow!("{failure}. Its daemon's log has more"),
            });
        }
        self.staged = None;
        self.digest = digest;
        self.node.version = version;
        Ok(program)
    }

    async fn await_end(&self, api: &Api, timeout: Duration) -> anyhow::Result<RunningProgram> {
        let began = Instant::now();
        let mut last_answer = began;
        while began.elapsed() < timeout + WORK_LIMIT {
            match running(api, &self.node).await {
                Ok(program) if !program.busy => return Ok(program),
                Ok(_) => last_answer = Instant::now(),
                // A manager that is starting may know neither the node nor the token yet, so every error is retried.
                Err(_) if last_answer.elapsed() < timeout + PATIENCE => {}
                Err(error) => return Err(error.context("it has not come back; see its daemon's log")),
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
        bail!("its installation does not end: see its daemon's log")
    }
}
