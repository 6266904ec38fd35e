//! Removes stacks, for `skep stack rm` and `skep down`.

use bytes::Bytes;
use skep_model::deploys::stack::previews::split;
use skep_model::monitoring::overview::PreviewList;

use super::change::explain_old_daemon;
use super::path;
use crate::api::Api;
use crate::consent;
use crate::output::{Line, to_stdout};

/// Asks on a terminal. A script is not asked, as with docker.
pub(super) async fn confirm(api: &Api, stacks: &[String], is_forced: bool) -> anyhow::Result<()> {
    if is_forced || !consent::has_terminal() {
        return Ok(());
    }
    let mut sentences = Vec::new();
    for stack in stacks {
        sentences.push(match is_preview(api, stack).await {
            true => format!("This removes the preview {stack} with its variables and volumes."),
            false => format!(
                "This removes the services, networks and branch previews of {stack}. Its volumes and the variables of \
                 `skep env` stay. Its history, secrets and env files stay only if it has volumes."
            ),
        });
    }
    sentences.push("`skep stop` would keep everything.".to_owned());
    consent::explain(&sentences);
    consent::ask()
}

/// Prints each name that was removed. As with docker, a failure does not stop the others.
pub(super) async fn remove(api: &Api, stacks: &[String], detach: bool) -> anyhow::Result<()> {
    let mut errors = Vec::new();
    for stack in stacks {
        let path = path(stack) + if detach { "" } else { "?wait=1" };
        match api.call_with_logins("DELETE", &path, "", Bytes::new()).await {
            Ok(_) => to_stdout(&[Line::text(stack)]),
            Err(error) => errors.push(format!("{:#}", explain_old_daemon(error))),
        }
    }
    anyhow::ensure!(errors.is_empty(), errors.join("\n"));
    Ok(())
}

pub(super) async fn is_preview(api: &Api, stack: &str) -> bool {
    let Some((production, _)) = split(stack) else { return false };
    let list = api.get::<PreviewList>(&format!("{}/previews", path(production))).await;
    list.is_ok_and(|list| list.previews.iter().any(|row| row.stack.name == stack))
}
