//! Delays the copying of a volume to another node while a container that should have stopped still writes to the
//! volume. If the container does not stop, the error names the container.

use std::time::Duration;

use skep_agent::spec::LABEL_SERVICE_ID;
use skep_engine::Engine;
use skep_model::data::volume::Grant;
use skep_model::worker::assignment::AssignmentSet;
use skep_model::{ServiceId, TaskId};
use tokio::sync::watch;
use tokio::time::Instant;

use super::orders::FreshOrders;
use crate::agent_loop::Assignments;

/// Time that any other writer gets to end, in case it is about to.
const OTHERS_END_WITHIN: Duration = Duration::from_secs(3);
/// The same for a task that is being stopped, such as one of a removed service. The default grace period is 10 s.
const STOPPING_ENDS_WITHIN: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A task that the leader stops for the last round.
    Movable,
    /// A task of another service that the leader no longer wants.
    Stopping,
    Other,
}

struct Writer {
    /// Subject of a sentence, such as "the container db".
    shown: String,
    kind: Kind,
}

impl Writer {
    fn of(id: &str, engine: &Engine, grant: &Grant, set: Option<&AssignmentSet>) -> Self {
        let Ok(record) = engine.inspect(id) else {
            return Self { shown: "an upload of a file".to_owned(), kind: Kind::Other };
        };
        let main = engine.inspect(record.main_id().as_str()).ok();
        let service_id = main.and_then(|main| main.config.labels.get(LABEL_SERVICE_ID)?.parse::<ServiceId>().ok());
        let is_wanted =
            |task_id: TaskId| set.and_then(|set| set.tasks.get(&task_id)).is_some_and(|task| task.is_wanted());
        let kind = match &record.task {
            None => Kind::Other,
            Some(_) if service_id.is_some_and(|id| grant.services.contains(&id)) => Kind::Movable,
            Some(task) if task.task_id.parse().is_ok_and(is_wanted) => Kind::Other,
            Some(_) => Kind::Stopping,
        };
        Self { shown: format!("the container {}", record.name), kind }
    }

    /// Returns the time in which it must end, or `None` if it may go on. `stop_within` is present in the last round.
    fn deadline(&self, stop_within: Option<Duration>) -> Option<Duration> {
        match self.kind {
            Kind::Movable => stop_within,
            Kind::Stopping => Some(STOPPING_ENDS_WITHIN),
            Kind::Other => Some(OTHERS_END_WITHIN),
        }
    }

    fn refusal(&self, name: &str, waited: Duration, is_conversion: bool) -> String {
        let (shown, seconds) = (&self.shown, waited.as_secs());
        match self.kind {
            _ if is_conversion => format!("{shown} still uses the volume {name}; stop it for the conversion"),
            Kind::Movable | Kind::Stopping => format!(
                "{shown} still writes to the volume {name} after {seconds} s, although it should stop; kill it, and \
                 move the volume again"
            ),
            Kind::Other => format!(
                "{shown} writes to the volume {name} and does not move with it; stop it, and move the volume again"
            ),
        }
    }
}

/// Returns once only the tasks of the grant's services write to the volume; with `stop_within`, once nothing does. The
/// error is for the user.
pub(super) async fn await_end(
    engine: &Engine,
    assignments: &watch::Receiver<Option<Assignments>>,
    name: &str,
    grant: &Grant,
    stop_within: Option<Duration>,
) -> Result<(), String> {
    let began = Instant::now();
    let is_conversion = FreshOrders(assignments.clone()).of(name).is_some_and(|order| order.replication.copy.is_some());
    let mut changes = engine.volumes().changes();
    loop {
        let mut ids = engine.volumes().writers(name);
        if is_conversion {
            // The new form cannot take the volume's place under a container that only reads, either.
            ids.extend(engine.volumes().mounters(name).into_iter().filter(|id| engine.inspect(id).is_ok()));
        }
        let first_due = {
            let set = assignments.borrow().as_ref().map(|assignments| assignments.set.clone());
            let writers = ids.iter().map(|id| Writer::of(id, engine, grant, set.as_deref()));
            writers.filter_map(|writer| Some((writer.deadline(stop_within)?, writer))).min_by_key(|(due, _)| *due)
        };
        let Some((due, writer)) = first_due else { return Ok(()) };
        let Some(rest) = due.checked_sub(began.elapsed()) else { return Err(writer.refusal(name, due, is_conversion)) };
        let _ = tokio::time::timeout(rest, changes.changed()).await;
    }
}
