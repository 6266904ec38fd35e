//! Takes the steps that `agent::volumes` asks for, and spaces out those that fail.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use skep_agent::volumes::{Step, next_step};
use skep_engine::volume::{VolumeError, VolumeStore};
use skep_model::error::sentence;
use skep_model::volume::HostVolumes;

use super::orders::Orders;

/// Steps for further volumes wait for the next pass after this time, so that the finished ones are reported.
const PASS_TIME: Duration = Duration::from_millis(50);
const FIRST_RETRY: Duration = Duration::from_millis(500);
const LONGEST_RETRY: Duration = Duration::from_secs(10);

/// The last step of a volume. If it is needed again it has failed, or something has undone it.
struct Attempt {
    step: Step,
    delay: Duration,
    retry_at: Instant,
    error: Option<String>,
}

#[derive(Default)]
pub(super) struct Steps {
    attempts: BTreeMap<String, Attempt>,
}

impl Steps {
    /// Takes the next step of the volumes that have one. Returns false if none was due. Blocks.
    pub(super) fn pass(&mut self, store: &VolumeStore, orders: &Orders, disk: &HostVolumes) -> bool {
        let needed: BTreeMap<&String, Step> =
            orders.iter().filter_map(|(name, order)| Some((name, next_step(name, order, disk)?))).collect();
        self.attempts.retain(|name, attempt| needed.get(name) == Some(&attempt.step));
        let began = Instant::now();
        let mut has_acted = false;
        for (name, step) in needed {
            if has_acted && began.elapsed() > PASS_TIME {
                break;
            }
            let earlier = self.attempts.get(name);
            if earlier.is_some_and(|earlier| earlier.retry_at > began) {
                continue;
            }
            let error = take(store, name, &step).err().map(|error| sentence(&error));
            match &error {
                None => tracing::debug!(volume = name, ?step, "changed a volume for the leader"),
                Some(_) if earlier.is_some_and(|earlier| earlier.error == error) => {}
                Some(error) => tracing::warn!(volume = name, ?step, error, "cannot change a volume for the leader"),
            }
            let delay = earlier.map_or(FIRST_RETRY, |earlier| LONGEST_RETRY.min(earlier.delay * 2));
            self.attempts.insert(name.clone(), Attempt { step, delay, retry_at: Instant::now() + delay, error });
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

fn take(store: &VolumeStore, name: &str, step: &Step) -> Result<(), VolumeError> {
    match step {
        Step::Create(labels) => store.create_anew(name, labels.clone()),
        Step::Mark(marker) => store.mark(name, marker),
        Step::SetAside => store.set_aside(name),
        Step::BringBack { key, marker } => store.bring_back(name, key, marker),
        Step::Discard { key } => store.discard(key),
    }
}

#[cfg(test)]
mod tests {
    use skep_model::volume::{Duty, Origin, VolumeOrder};
    use skep_model::{Labels, VolumeId};

    use super::*;

    #[tokio::test]
    async fn a_failing_step_is_reported_and_retried_later_and_holds_up_no_other_volume() {
        let root = tempfile::tempdir().unwrap();
        let store = VolumeStore::open(root.path(), skep_image::no_events()).await.unwrap();
        let duty = Duty::Keep { epoch: 1, origin: Some(Origin::FirstUse), labels: Labels::new(), grant: None };
        let order = VolumeOrder { id: VolumeId::from_bits(1), duty, discard: [].into() };
        let orders = Orders::from(["blocked", "free"].map(|name| (name.to_owned(), order.clone())));
        let obstacle = root.path().join("volumes/blocked");
        std::fs::write(&obstacle, "not a folder").unwrap();
        let settle = |steps: &mut Steps| while steps.pass(&store, &orders, &store.survey(&[].into()).unwrap()) {};

        let mut steps = Steps::default();
        settle(&mut steps);
        assert_eq!((store.marker("blocked"), store.marker("free")), (None, Some(order.marker(1))));
        assert_eq!(Vec::from_iter(steps.problems().into_keys()), ["blocked"]);

        std::fs::remove_file(&obstacle).unwrap();
        steps.attempts.get_mut("blocked").unwrap().retry_at = Instant::now();
        settle(&mut steps);
        assert_eq!(store.marker("blocked"), Some(order.marker(1)));
        assert_eq!((steps.problems().len(), steps.retry_at()), (0, None));
    }
}
