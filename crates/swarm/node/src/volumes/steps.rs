//! Takes the steps on volumes that `agent::volumes` asks for, and retries a failed step after a delay.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use skep_agent::volumes::{Step, is_first_use, is_replaced, next_step};
use skep_engine::volume::{HostFolder, VolumeError, VolumeStore};
use skep_model::data::volume::mounts::FOLDER_LABEL;
use skep_model::data::volume::{HostVolumes, OrderKind, Origin, VolumeOrder};
use skep_model::error::sentence;

use super::orders::Orders;

/// Steps for further volumes wait for the next pass after this time, so that the finished ones are reported.
const PASS_TIME: Duration = Duration::from_millis(50);
const FIRST_RETRY: Duration = Duration::from_millis(500);
const LONGEST_RETRY: Duration = Duration::from_secs(10);
/// Time for which a volume that is to be replaced may stay in use before that is reported. Its tasks are being stopped,
/// and the default grace period is 10 s.
const STOP_TIME: Duration = Duration::from_secs(15);

/// Returns the name of a container that writes to a folder of the host.
type WriterOf<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The last step of a volume. If it is needed again it has failed, or something has undone it.
struct Attempt {
    step: Step,
    delay: Duration,
    retry_at: Instant,
    error: Option<String>,
    /// Time of the first attempt, if the step waits for containers to stop.
    waits_since: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Steps {
    attempts: BTreeMap<String, Attempt>,
}

impl Steps {
    /// Takes the next step of the volumes that have one. Returns false if none was due. Blocks.
    ///
    /// A standby is ended only if its name is in `ready_to_end`.
    pub(super) fn pass(
        &mut self,
        store: &VolumeStore,
        writer_of: WriterOf<'_>,
        orders: &Orders,
        disk: &HostVolumes,
        ready_to_end: &BTreeSet<String>,
    ) -> bool {
        let steps = orders.iter().filter_map(|(name, order)| Some((name, next_step(name, order, disk)?)));
        let needed: BTreeMap<&String, Step> =
            steps.filter(|(name, step)| *step != Step::EndStandby || ready_to_end.contains(*name)).collect();
        self.attempts.retain(|name, attempt| needed.get(name) == Some(&attempt.step));
        let began = Instant::now();
        let mut has_acted = false;
        for (name, step) in needed {
            if has_acted && began.elapsed() > PASS_TIME {
                break;
            }
            let earlier = self.attempts.get(name);
            let waited_since = earlier.and_then(|earlier| earlier.waits_since);
            let is_early = earlier.is_some_and(|earlier| earlier.retry_at > began);
            // A step that waits for a container is tried in each pass, because the container's end causes one.
            if is_early && waited_since.is_none() {
                continue;
            }
            let of_folder = follow_folder(store, writer_of, name, &orders[name], &step);
            // A task that was starting when its folder was set aside shows as a writer only at the next step.
            let may_wait = of_folder.is_err() || step == Step::SetAside;
            let outcome = of_folder.and_then(|()| take(store, name, &orders[name], &step));
            let waits = may_wait && matches!(outcome, Err(VolumeError::Conflict(_)));
            if waits && is_early {
                continue;
            }
            let waits_since = waits.then(|| waited_since.unwrap_or(began));
            let is_overdue = waits_since.is_none_or(|since| since.elapsed() > STOP_TIME);
            let error = outcome.err().filter(|_| is_overdue).map(|error| sentence(&error));
            match &error {
                None if waits => {}
                None => tracing::debug!(volume = name, ?step, "changed a volume for the leader"),
                Some(_) if earlier.is_some_and(|earlier| earlier.error == error) => {}
                Some(error) => tracing::warn!(volume = name, ?step, error, "cannot change a volume for the leader"),
            }
            let delay = earlier.map_or(FIRST_RETRY, |earlier| LONGEST_RETRY.min(earlier.delay * 2));
            let retry_at = Instant::now() + delay;
            self.attempts.insert(name.clone(), Attempt { step, delay, retry_at, error, waits_since });
            has_acted = true;
        }
        has_acted
    }

    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.attempts.values().map(|attempt| attempt.retry_at).min()
    }

    /// Returns the error of each volume whose last step failed.
    pub(super) fn problems(&self) -> BTreeMap<String, String> {
        self.attempts.iter().filter_map(|(name, attempt)| Some((name.clone(), attempt.error.clone()?))).collect()
    }
}

/// Takes the step with the files of the host's folder that the volume stands for. Anybody may label a volume, so the
/// folder changes only if a restore has left a copy beside it.
fn follow_folder(
    store: &VolumeStore,
    writer_of: WriterOf<'_>,
    name: &str,
    order: &VolumeOrder,
    step: &Step,
) -> Result<(), VolumeError> {
    let OrderKind::Keep { labels, origin, .. } = &order.kind else { return Ok(()) };
    let ((Some(path), Step::BringBack { key, .. } | Step::Discard { key }, _)
    | (Some(path), Step::SetAside, Some(Origin::SetAside(key)))) = (labels.get(FOLDER_LABEL), step, origin)
    else {
        return Ok(());
    };
    let folder = HostFolder::at(path)?;
    match step {
        _ if !folder.has_copy(key) => Ok(()),
        Step::Discard { .. } => folder.discard(key),
        _ if let Some(writer) = writer_of(path) => {
            Err(VolumeError::Conflict(format!("the container {writer} still writes to {path}")))
        }
        Step::SetAside => store.marker(name).map_or(Ok(()), |marker| folder.set_aside(&marker.key())),
        _ => folder.bring_back(key),
    }
}

fn take(store: &VolumeStore, name: &str, order: &VolumeOrder, step: &Step) -> Result<(), VolumeError> {
    match step {
        Step::Create(labels) if is_first_use(order) => store.succeed_or_create(name, labels.clone()),
        Step::Create(labels) => store.create_anew(name, labels.clone()),
        Step::Mark(marker) => store.mark(name, marker),
        Step::SetAside if is_replaced(order) => store.set_aside_unused(name),
        Step::SetAside => store.set_aside(name),
        Step::BringBack { key, marker } => store.bring_back(name, key, marker),
        Step::EndStandby => store.end_standby(name),
        Step::Discard { key } => store.discard(key),
    }
}

#[cfg(test)]
mod tests {
    use skep_engine::volume::Access;
    use skep_model::data::volume::{OrderKind, Origin};
    use skep_model::{Labels, Timestamp, VolumeId};

    use super::*;

    fn keep(epoch: u64, origin: Origin) -> VolumeOrder {
        let kind = OrderKind::Keep { epoch, origin: Some(origin), labels: Labels::new(), grant: None, standby: None };
        VolumeOrder::new(VolumeId::from_bits(1), kind)
    }

    fn settle(steps: &mut Steps, store: &VolumeStore, orders: &Orders, ready_to_end: &[&str]) {
        let ready_to_end = ready_to_end.iter().map(|name| (*name).to_owned()).collect();
        while steps.pass(store, &|_| None, orders, &store.survey(&[].into()).unwrap(), &ready_to_end) {}
    }

    #[tokio::test]
    async fn a_standby_becomes_the_data_once_it_is_recovered_and_the_volume_in_its_way_is_unused() {
        let root = tempfile::tempdir().unwrap();
        let store = VolumeStore::open(root.path(), skep_image::no_events()).await.unwrap();
        let standby = keep(2, Origin::Empty).marker(2);
        store.prepare_standby("data", &standby, Labels::new()).unwrap();
        store.commit_standbys(&[("data".to_owned(), 0)].into(), Timestamp(1), Duration::ZERO).unwrap();
        store.create_anew("data", Labels::new()).unwrap();
        store.mount("data", "container", Access::Write, None).await.unwrap();
        let orders = Orders::from([("data".to_owned(), keep(3, Origin::SetAside(standby.key())))]);

        let mut steps = Steps::default();
        settle(&mut steps, &store, &orders, &[]);
        assert!(store.standby_folder("data").is_ok());
        settle(&mut steps, &store, &orders, &["data"]);
        assert!(store.standby_folder("data").is_err() && steps.problems().is_empty());
        assert_eq!(store.marker("data"), None);

        store.unmount("data", "container").await.unwrap();
        settle(&mut steps, &store, &orders, &[]);
        assert_eq!(store.marker("data"), Some(orders["data"].marker(3)));
    }

    #[tokio::test]
    async fn a_failing_step_is_reported_and_retried_later_and_holds_up_no_other_volume() {
        let root = tempfile::tempdir().unwrap();
        let store = VolumeStore::open(root.path(), skep_image::no_events()).await.unwrap();
        let order = keep(1, Origin::FirstUse);
        let orders = Orders::from(["blocked", "free"].map(|name| (name.to_owned(), order.clone())));
        let obstacle = root.path().join("volumes/blocked");
        std::fs::write(&obstacle, "not a folder").unwrap();

        let mut steps = Steps::default();
        settle(&mut steps, &store, &orders, &[]);
        assert_eq!((store.marker("blocked"), store.marker("free")), (None, Some(order.marker(1))));
        assert_eq!(Vec::from_iter(steps.problems().into_keys()), ["blocked"]);

        std::fs::remove_file(&obstacle).unwrap();
        steps.attempts.get_mut("blocked").unwrap().retry_at = Instant::now();
        settle(&mut steps, &store, &orders, &[]);
        assert_eq!(store.marker("blocked"), Some(order.marker(1)));
        assert_eq!((steps.problems().len(), steps.retry_at()), (0, None));
    }

    #[tokio::test]
    async fn a_writer_that_appears_while_its_folder_is_replaced_is_awaited() {
        let root = tempfile::tempdir().unwrap();
        let store = VolumeStore::open(root.path(), skep_image::no_events()).await.unwrap();
        let (path, old) = (root.path().join("folder").display().to_string(), keep(1, Origin::Empty).marker(1));
        store.create_anew("data", Labels::new()).unwrap();
        store.mark("data", &old).unwrap();
        store.set_aside("data").unwrap();
        std::fs::write(HostFolder::at(&path).unwrap().prepare_copy(&old.key()).unwrap(), "old").unwrap();
        let mut order = keep(2, Origin::SetAside(old.key()));
        let OrderKind::Keep { labels, .. } = &mut order.kind else { unreachable!() };
        labels.insert(FOLDER_LABEL.to_owned(), path.clone());
        let orders = Orders::from([("data".to_owned(), order)]);

        let mut steps = Steps::default();
        steps.pass(&store, &|_| Some("db".to_owned()), &orders, &store.survey(&[].into()).unwrap(), &[].into());
        assert_eq!((store.marker("data"), steps.problems()), (None, [].into()));
        settle(&mut steps, &store, &orders, &[]);
        assert_eq!(std::fs::read_to_string(path).unwrap(), "old");
    }
}
