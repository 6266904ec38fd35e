//! The leader's loop that measures the nodes' free memory and disk space before a sealed copy of a stack starts.
//!
//! The loop takes new samples, because those of the metrics may be old, and the owner may have switched them off.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use skep_control::stacks::sealed::{awaiting_measurement, measured};
use skep_model::Timestamp;
use skep_node::{LeaderLoop, LoopHandle, LoopSpec, NodeError};
use skep_store::View;

use crate::boxed;
use crate::hosts::{Call, PARALLEL_NODES};
use crate::observer::Observer;
use crate::sampler::sample_of;

/// Never returns.
#[boxed]
pub async fn measure_room(observer: Arc<Observer>, call: Arc<Call>) {
    let loops = observer.node.loops().clone();
    let make = move || Box::new(FreeRoom { observer: observer.clone(), call: call.clone() }) as Box<dyn LeaderLoop>;
    loops.drive(LoopSpec::named("free-room"), Box::new(make)).await;
}

struct FreeRoom {
    observer: Arc<Observer>,
    call: Arc<Call>,
}

#[boxed]
impl LeaderLoop for FreeRoom {
    async fn step(&mut self, view: View, _: &LoopHandle) -> Result<Option<Timestamp>, NodeError> {
        if awaiting_measurement(&view).is_none() {
            return Ok(None);
        }
        let (observer, call) = (&*self.observer, &*self.call);
        let nodes = Vec::from_iter(view.nodes().map(|node| node.id.clone()).filter(|id| !view.is_down(id)));
        let asked =
            stream::iter(nodes).map(|id| async move { Some((id.clone(), sample_of(observer, call, &id).await?)) });
        let samples: BTreeMap<_, _> =
            asked.buffer_unordered(PARALLEL_NODES).filter_map(std::future::ready).collect().await;
        if let Some(change) = measured(&observer.node.view()?, &samples) {
            observer.node.write_status(change).await?;
        }
        Ok(None)
    }
}
