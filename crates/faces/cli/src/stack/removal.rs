//! Removes stacks, for `skep stack rm` and `skep down`.

use bytes::Bytes;

use super::change::explain_old_daemon;
use super::path;
use crate::api::Api;
use crate::consent;
use crate::output::{Line, to_stdout};

/// Asks on a terminal. A script is not asked, as with docker.
pub(super) fn confirm(stacks: &str, is_forced: bool) -> anyhow::Result<()> {
    if is_forced || !consent::has_terminal() {
        return Ok(());
    }
    consent::explain(&[
        format!("This removes the services, networks, secrets, configs and history of {stacks}."),
        "The volumes and the variables of `skep env` stay.".to_owned(),
        "`skep stop` would keep everything.".to_owned(),
    ]);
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
