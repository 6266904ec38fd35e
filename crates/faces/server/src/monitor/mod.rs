//! The loops with which every manager watches the swarm. The crate `monitor` makes their decisions.

mod alerts;
pub(crate) mod sampler;

use crate::state::ServerState;

pub(crate) fn start(state: &ServerState) {
    state.work().spawn(sampler::run(state.clone()));
    tokio::spawn(state.stop().clone().run_until_cancelled_owned(alerts::run(state.clone())));
}
