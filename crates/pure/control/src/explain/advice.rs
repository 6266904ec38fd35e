//! Chooses the advice that `skep explain` gives about a task that has ended. The advice depends on the task's error
//! message.

use skep_model::containers::reference::Reference;
use skep_model::monitoring::explain::Topic;
use skep_model::services::task_error::{INVALID_MOUNT, NODE_CHANGED, OOM_KILLED, START_FAILED, UNHEALTHY};
use skep_model::size::format_bytes;

use super::ServiceContext;
use super::place::FREE_SPACE;
use crate::logins::{LOGIN_REFUSED, Logins};

/// Stands in for the error of a task whose program has ended well.
pub(super) const EXIT_0: &str = "exit code 0";

impl ServiceContext<'_> {
    pub(super) fn failure_advice(&self, topic: Topic, error: &str) -> String {
        let name = self.name();
        let image = &self.service.spec.task.container.image;
        if skep_model::nodes::disk::is_named_in(error) {
            format!("The disk is full. {FREE_SPACE}")
        } else if error == EXIT_0 {
            "Its program ends without an error, and a service starts it again. Run a one-off command as a job \
             (`--mode replicated-job`), and keep a server in the foreground."
                .to_owned()
        } else if error.contains(OOM_KILLED) {
            self.memory_advice()
        } else if error.contains(INVALID_MOUNT) {
            "Keep the service to hosts that have the mount's source with a constraint. If it holds no data yet, create \
             it on that host."
                .to_owned()
        } else if error.starts_with("invalid mount") {
            format!("Correct the mount, which `docker service inspect --pretty {name}` shows.")
        } else if error.contains(START_FAILED) {
            format!("It never ran. Check its command, user and ports in `docker service inspect --pretty {name}`.")
        } else if let Some(advice) = self.login_advice(error) {
            advice
        } else if topic == Topic::Image {
            format!(
                "Check that {image} exists and can be pulled (`docker pull {image}` on that host). If it needs a login, \
                 store one with `skep registry login`, or send yours with `docker service update --with-registry-auth \
                 --image {image} {name}`."
            )
        } else if error.contains(UNHEALTHY) {
            "Its health check fails: see `docker inspect` of the container on that host, under State.Health.".to_owned()
        } else if error.starts_with("unhealthy") {
            format!("Mend the check or its cause. `skep timeline {name}` has the task's last lines.")
        } else if error.contains(NODE_CHANGED) {
            format!(
                "The node changed and no longer fits. See the constraints and reservations in `docker service inspect \
                 --pretty {name}`."
            )
        } else {
            let logs = self.service.spec.logs_command();
            format!("See its output with `{logs}`, and its first crash with `skep timeline {name}`.")
        }
    }

    /// Returns `None` unless the error is a registry's refusal of a login.
    pub(super) fn login_advice(&self, error: &str) -> Option<String> {
        let spec = &self.service.spec;
        let mut images = spec.task.named_images().filter_map(|image| image.parse::<Reference>().ok());
        let image = images.find(|image| error.contains(&format!("{} {LOGIN_REFUSED}", image.domain)))?;
        let command = Logins::of_service(self.view, spec, &image).command(&image);
        Some(format!(
            "The login has expired, or does not open {}. Store a new one with `{command}`. The next pull uses it, \
             without a deploy.",
            image.familiar_name()
        ))
    }

    fn memory_advice(&self) -> String {
        let name = self.name();
        let limits = self.service.spec.task.resources.as_ref().and_then(|resources| resources.limits);
        match limits.map(|limits| limits.memory_bytes).filter(|bytes| *bytes > 0) {
            Some(bytes) => format!(
                "Its memory is limited to {}. Raise that with `docker service update --limit-memory SIZE {name}`.",
                format_bytes(bytes.unsigned_abs())
            ),
            None if self.view.preview_with(&self.service.spec).is_some() => {
                "Its host ran out of memory, and previews are killed before production. Remove another preview, or add \
                 memory."
                    .to_owned()
            }
            None => format!(
                "Its host ran out of memory. Reserve what it needs with `docker service update --reserve-memory SIZE \
                 {name}`."
            ),
        }
    }
}
