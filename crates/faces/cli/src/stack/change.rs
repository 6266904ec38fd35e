//! Submits a change of a stack, whether it comes from files, from git or from a rollback: prints its plan, sends the
//! request, and waits until the rollout ends.

use std::time::Instant;

use anyhow::Context as _;
use bytes::Bytes;
use hyper::StatusCode;
use skep_api::stack::{DeployReply, Webhook};
use skep_model::STACK_LABEL;
use skep_model::deploys::stack::plan::{PlannedImport, StackPlan};
use skep_model::monitoring::overview::Tone;
use tokio::time::sleep;

use super::flags::WaitFlags;
use super::last_deploys::{LastDeploy, LastDeploys};
use super::watch::{RETRY_PERIOD, UNKNOWN, Watcher};
use super::{path, words};
use crate::api::{Api, PATIENCE, decode, is_temporary, query, refusal};
use crate::format::Format;
use crate::output::{Line, to_stderr, to_stdout};
use crate::settings::dashboard_url;
use crate::volume::import::{Import, into_new_volume};

/// Exit code of a plan that has changes.
const HAS_CHANGES: u8 = 2;

#[derive(Default)]
pub(super) struct Change {
    pub(super) stack: String,
    /// Paths of the plan and of the change itself, below the stack's.
    pub(super) routes: [&'static str; 2],
    pub(super) parameters: Vec<(&'static str, String)>,
    /// Header with the logins of registries.
    pub(super) logins: String,
    pub(super) body: Bytes,
    /// The same without the files that the daemon has stored.
    pub(super) short_body: Option<Bytes>,
    /// Absolute paths of the project's data, which is not in the body.
    pub(super) local_data: Vec<String>,
    /// See [`super::project::Project::memory`].
    pub(super) memory: Option<(LastDeploys, LastDeploy)>,
    /// True if the user must confirm the plan.
    pub(super) asks: bool,
}

/// The reason why a request has no reply.
enum Miss {
    /// Nothing has changed.
    Refused(anyhow::Error),
    /// The swarm may have accepted the change.
    Unknown(anyhow::Error),
}

impl Change {
    async fn post(&self, api: &Api, route: &str, basis: &str) -> anyhow::Result<Bytes> {
        let mut parameters = Vec::from_iter(self.parameters.iter().map(|(name, value)| (*name, value.as_str())));
        parameters.push(("basis", basis));
        let path = format!("{}/{route}{}", path(&self.stack), query(&parameters));
        if let Some(body) = &self.short_body {
            let answer = api.call_with_logins("POST", &path, &self.logins, body.clone()).await;
            if !answer.as_ref().is_err_and(super::contents::were_lost) {
                return answer;
            }
        }
        api.call_with_logins("POST", &path, &self.logins, self.body.clone()).await
    }

    async fn plan(&self, api: &Api) -> anyhow::Result<StackPlan> {
        let deadline = Instant::now() + PATIENCE;
        let reply = loop {
            match self.post(api, self.routes[0], "").await {
                // A plan writes nothing, so it can be asked for again. A refusal of the daemon has its reasons.
                Err(error) if is_interrupted(&error) && Instant::now() < deadline => sleep(RETRY_PERIOD).await,
                reply => break reply?,
            }
        };
        decode(&reply)
    }

    /// Prints the plan, and returns the exit code.
    pub(super) async fn show_plan(&self, api: &Api, format: &Format) -> anyhow::Result<u8> {
        let plan = self.plan(api).await?;
        warn(&plan.warnings);
        let mut lines = words::data(&plan.data);
        let has_new_images = !plan.data.rebuilds.is_empty();
        let what = if has_new_images { "Nothing else" } else { "Nothing" };
        lines.push(Line::text(&format!("{what} would change in {}.", self.stack)));
        if plan.revision > 0 {
            lines = words::plan(&plan);
            let advice = format!(
                "Nothing was changed. To carry out this plan only if the stack stays as it is: --basis {}",
                plan.basis
            );
            lines.extend([Line::default(), Line::text(&advice)]);
        }
        format.report_lines(&plan, &lines)?;
        Ok(if plan.revision > 0 || has_new_images { HAS_CHANGES } else { 0 })
    }

    /// Prints the plan, makes the change from the plan's state or from `basis`, and returns the exit code.
    pub(super) async fn carry_out(mut self, api: &Api, basis: Option<&str>, flags: WaitFlags) -> anyhow::Result<u8> {
        let plan = self.plan(api).await?;
        warn(&plan.warnings);
        if flags.quiet {
            warn(&plan.data.changes);
        } else if plan.revision == 0 {
            to_stdout(&words::data(&plan.data));
        } else {
            to_stdout(&[vec![Line::default()], words::plan(&plan), vec![Line::default()]].concat());
        }
        let lacks_yes = plan.data.needs_confirmation && self.parameters.iter().all(|(name, _)| *name != "yes");
        if self.asks || lacks_yes {
            crate::consent::ask()?;
            self.parameters.extend(lacks_yes.then(|| ("yes", "1".to_owned())));
        }
        // With another basis the change will be refused.
        if basis.is_none_or(|basis| basis == plan.basis) {
            for planned in &plan.data.imports {
                Box::pin(self.import(api, planned, flags)).await?;
            }
        }
        let mut watcher = Watcher::new(api, flags)?;
        let answer = tokio::select! {
            biased;
            _ = watcher.interrupts.recv() => Err(Miss::Unknown(anyhow::anyhow!("interrupted"))),
            answer = Box::pin(self.submit(api, basis.unwrap_or(&plan.basis))) => answer,
        };
        let reply = match answer {
            Ok(reply) => reply,
            Err(Miss::Refused(error)) => return Err(error),
            Err(Miss::Unknown(error)) => {
                let cause = format!("The swarm's answer did not arrive: {error:#}.");
                let advice = format!("`skep stack history {}` shows whether it has accepted the change.", self.stack);
                to_stderr(&[Line::new(Tone::Warning, &cause, ""), Line::text(&advice)]);
                return Ok(UNKNOWN);
            }
        };
        self.memory.take().into_iter().for_each(|(earlier, deploy)| earlier.add(deploy));
        warn(&Vec::from_iter(reply.warnings.iter().filter(|warning| !plan.warnings.contains(warning)).cloned()));
        // The branch may have moved since the plan.
        if !reply.commit.is_empty() {
            watcher.print(&[Line::text(&format!("The files are those of the commit {:.12}.", reply.commit))]);
        }
        if let Some(webhook) = &reply.webhook {
            to_stdout(&webhook_lines(dashboard_url(api).await, webhook));
        }
        Ok(match &reply.end {
            Some(end) => watcher.finish(end),
            None => watcher.watch(&self.stack, reply.revision).await,
        })
    }

    async fn import(&self, api: &Api, planned: &PlannedImport, flags: WaitFlags) -> anyhow::Result<()> {
        let PlannedImport { volume, node, root, parts } = planned.clone();
        // A daemon must not be able to ask for other files of this machine.
        for part in &parts {
            let asked = skep_compose::path::join(&root, part);
            let is_offered = self.local_data.iter().any(|data| skep_compose::path::inside(data, &asked).is_some());
            let is_plain = !root.split(['/', '\\']).chain(part.split(['/', '\\'])).any(|name| name == "..");
            anyhow::ensure!(is_offered && is_plain, "the daemon asks for {asked}, which is not the project's data");
        }
        anyhow::ensure!(!parts.is_empty(), "the daemon asks for an import into {volume} that names no files");
        let labels = [(STACK_LABEL.to_owned(), self.stack.clone())].into();
        let import =
            Import { volume, node, labels, root: crate::system::to_native(&root), parts, is_quiet: flags.quiet };
        into_new_volume(api, &import).await.context("nothing was deployed")
    }

    /// Sends the change until the swarm answers. The basis makes a repetition safe: it is refused if an earlier attempt
    /// was accepted.
    async fn submit(&self, api: &Api, basis: &str) -> Result<DeployReply, Miss> {
        let deadline = Instant::now() + PATIENCE;
        let mut may_be_accepted = false;
        loop {
            let error = match self.post(api, self.routes[1], basis).await {
                Ok(reply) => return decode(&reply).map_err(Miss::Unknown),
                Err(error) => error,
            };
            let status = refusal(&error);
            if status == Some(StatusCode::CONFLICT) && may_be_accepted {
                return self.rejoin(api).await.map_err(Miss::Unknown);
            }
            // Other errors of the daemon, such as that of a registry, come before the write.
            let is_lost = is_temporary(&error) && status.is_none_or(|status| matches!(status.as_u16(), 502..=504));
            may_be_accepted |= is_lost && !matches!(error.downcast_ref(), Some(skep_client::Error::Connect { .. }));
            if !is_lost || Instant::now() >= deadline {
                return Err(if may_be_accepted { Miss::Unknown(error) } else { Miss::Refused(error) });
            }
            sleep(RETRY_PERIOD).await;
        }
    }

    /// Finds the revision of an attempt whose answer was lost: the stack has moved on, and is as this change asks.
    async fn rejoin(&self, api: &Api) -> anyhow::Result<DeployReply> {
        let plan = self.plan(api).await?;
        anyhow::ensure!(plan.revision == 0, "the connection was lost, and the stack has changed since");
        decode(&self.post(api, self.routes[1], &plan.basis).await?)
    }
}

/// Whether the connection broke, or a proxy before the daemon has given up.
fn is_interrupted(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(skep_client::Error::NoAnswer(_)))
        || matches!(refusal(error), Some(StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT))
}

pub(super) fn explain_old_daemon(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(skep_client::Error::UnknownRequest(host)) => anyhow::anyhow!(
            "the daemon at {host} has no stacks: it is dockerd or an older skep. Upgrade it, or choose another with \
             --host, --context, `skep setup` or `skep login`"
        ),
        _ => error,
    }
}

pub(crate) fn warn(warnings: &[String]) {
    to_stderr(&Vec::from_iter(warnings.iter().flat_map(|warning| Line::warning(warning))));
}

/// These lines are printed with `--quiet`, too, because the secret is never shown again.
fn webhook_lines(dashboard: anyhow::Result<String>, webhook: &Webhook) -> Vec<Line> {
    let origin = dashboard.as_deref().map_or("https://DASHBOARD", |url| url.trim_end_matches('/'));
    let mut lines = vec![
        Line::text("The stack follows the branch. For a deploy at each push, give the repository this webhook:"),
        Line::text(&format!("  URL      {origin}{}", webhook.path)),
        Line::text(&format!("  Secret   {}", webhook.secret)),
        Line::text("The secret is not shown again."),
    ];
    lines
        .extend(dashboard.err().map(|error| Line::text(&format!("The webhook needs the dashboard's port: {error:#}"))));
    lines.push(Line::default());
    lines
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::UnixListener;

    use super::*;

    /// The daemon closes the connection without an answer.
    const LOST: (u16, &str) = (0, "");
    /// The answer to the question that follows a lost connection.
    const NO_CRASHES: (u16, &str) = (200, "[]");
    const CHANGED_SINCE: (u16, &str) = (409, r#"{"message":"the stack has changed"}"#);

    /// Submits a change to a daemon that gives these answers in turn. Returns the result, and the paths that it asked.
    async fn submit(answers: Vec<(u16, &'static str)>) -> (Result<DeployReply, Miss>, Vec<String>) {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("socket");
        let listener = UnixListener::bind(&socket).unwrap();
        let asked = Arc::new(Mutex::new(Vec::new()));
        let paths = asked.clone();
        tokio::spawn(async move {
            for (status, body) in answers {
                let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
                let first = lines.next_line().await.unwrap().unwrap();
                paths.lock().unwrap().push(first.split(' ').nth(1).unwrap().replace("/skep/stacks/shop/", ""));
                while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
                if status != LOST.0 {
                    let response = format!("HTTP/1.1 {status} -\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                    lines.get_mut().write_all(response.as_bytes()).await.unwrap();
                }
            }
        });
        let api = Api::new(skep_client::Client::new(format!("unix://{}", socket.display()))).unwrap();
        let change = Change { stack: "shop".into(), routes: ["plan", "deploy"], ..Change::default() };
        let result = Box::pin(change.submit(&api, "old")).await;
        (result, asked.lock().unwrap().clone())
    }

    #[tokio::test]
    async fn a_deploy_whose_answer_was_lost_is_found_again_and_never_called_refused() {
        let unchanged = (200, r#"{"Revision":0,"Basis":"new"}"#);
        let (result, asked) =
            submit(vec![LOST, NO_CRASHES, CHANGED_SINCE, unchanged, (200, r#"{"Revision":7}"#)]).await;
        assert!(matches!(result, Ok(DeployReply { revision: 7, .. })));
        assert_eq!(asked, ["deploy?basis=old", "/skep/crashes", "deploy?basis=old", "plan", "deploy?basis=new"]);

        // It may have failed and been rolled back meanwhile, so it must not be deployed again.
        let changed = (200, r#"{"Revision":8}"#);
        let (result, asked) = submit(vec![LOST, NO_CRASHES, CHANGED_SINCE, changed, changed]).await;
        assert!(matches!(result, Err(Miss::Unknown(_))) && asked.len() == 4);

        assert!(matches!(submit(vec![CHANGED_SINCE]).await.0, Err(Miss::Refused(_))));
    }
}
