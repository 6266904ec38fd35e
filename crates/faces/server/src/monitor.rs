//! Starts the monitoring loops of the crate `observer`, and lets them call the API of other nodes.

use futures_util::FutureExt;

use crate::remote::calls;
use crate::routes::{doctor, task_commands};
use crate::state::ServerState;

pub(crate) fn start(state: &ServerState) {
    let sampling = state.clone();
    state.work().spawn(async move {
        let (observer, stop, call) = (sampling.observer(), sampling.stop(), calls(&sampling));
        tokio::join!(
            skep_observer::take_samples(observer, &*call, stop),
            skep_observer::keep_timeline(observer, &*call, stop),
            stop.run_until_cancelled(skep_observer::share_timeline(observer, &*call))
        );
    });
    tokio::spawn(
        state
            .stop()
            .clone()
            .run_until_cancelled_owned(skep_observer::visit_sites(state.observer().clone(), calls(state))),
    );
    let measuring = skep_observer::measure_room(state.observer().clone(), calls(state));
    tokio::spawn(state.stop().clone().run_until_cancelled_owned(measuring));
    tokio::spawn(state.stop().clone().run_until_cancelled_owned(skep_observer::send_heartbeats(state.node().clone())));
    tokio::spawn(state.stop().clone().run_until_cancelled_owned(skep_observer::keep_run_output(state.node().clone())));
    let caller = state.clone();
    let execute =
        std::sync::Arc::new(move |node_id, command| task_commands::on_node(caller.clone(), node_id, command).boxed());
    let checking = skep_observer::run_check_commands(state.node().clone(), execute.clone());
    tokio::spawn(state.stop().clone().run_until_cancelled_owned(checking));
    tokio::spawn(
        state.stop().clone().run_until_cancelled_owned(skep_observer::run_commands(state.node().clone(), execute)),
    );
    let probing = state.clone();
    tokio::spawn(state.stop().clone().run_until_cancelled_owned(async move {
        let probe = || doctor::probe_routinely(probing.clone()).boxed();
        skep_observer::test_way_in(probing.observer(), &probe).await;
    }));
    let alerting = state.clone();
    tokio::spawn(
        async move { alerting.stop().run_until_cancelled(skep_observer::send_alerts(alerting.observer())).await },
    );
}
