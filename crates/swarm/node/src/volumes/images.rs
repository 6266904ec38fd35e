//! Pulls a service's image in advance if this host keeps a replica of the service's volume (a standby or a DRBD copy).
//! A failover to this host then needs no registry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skep_agent::spec::PullRequest;
use skep_model::data::volume::{ImagePull, OrderKind};
use tokio_util::task::AbortOnDropHandle;

use super::orders::Orders;
use crate::agent_loop::EngineExecutor;

const FIRST_RETRY: Duration = Duration::from_secs(5);
/// Longest delay after a failure. A pulled image is looked for again at this period, since a user may have removed it.
const PERIOD: Duration = Duration::from_mins(10);

pub(super) struct Images {
    executor: Arc<EngineExecutor>,
    /// By the image's name.
    pulls: BTreeMap<String, (ImagePull, AbortOnDropHandle<()>)>,
}

async fn keep_pulled(executor: Arc<EngineExecutor>, ImagePull { image, auth }: ImagePull) {
    let request = PullRequest { image, auth };
    let mut retry = FIRST_RETRY;
    loop {
        let rest = match Box::pin(executor.pull_image(&request)).await {
            Ok(()) => PERIOD,
            Err(error) => {
                tracing::warn!(image = request.image, error, "cannot pull an image for a volume's standby");
                let doubled = PERIOD.min(retry * 2);
                std::mem::replace(&mut retry, doubled)
            }
        };
        tokio::time::sleep(rest).await;
    }
}

impl Images {
    pub(super) fn new(executor: Arc<EngineExecutor>) -> Self {
        Self { executor, pulls: BTreeMap::new() }
    }

    pub(super) fn follow(&mut self, orders: &Orders) {
        let ordered = orders.values().flat_map(|order| match &order.kind {
            OrderKind::Standby { images, .. } => images.as_slice(),
            OrderKind::Keep { .. } | OrderKind::Fetch { .. } | OrderKind::Release { .. } => &[],
        });
        let of_copies = orders.values().flat_map(|order| &order.replication.copy).flat_map(|copy| &copy.images);
        let wanted: BTreeMap<&String, &ImagePull> = ordered.chain(of_copies).map(|pull| (&pull.image, pull)).collect();
        self.pulls.retain(|image, (pull, _)| wanted.get(image).is_some_and(|wanted| **wanted == *pull));
        for (image, pull) in wanted {
            self.pulls.entry(image.clone()).or_insert_with(|| {
                let pulling = tokio::spawn(keep_pulled(self.executor.clone(), pull.clone()));
                (pull.clone(), AbortOnDropHandle::new(pulling))
            });
        }
    }
}
