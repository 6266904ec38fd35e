//! The leader's loop that tests whether visitors can reach the swarm. [`skep_monitor::signals::way_in`] plans the tests
//! and judges their results.

use futures_util::future::{BoxFuture, join_all};
use skep_control::doctor::{ProbedHost, routine};
use skep_monitor::signals::way_in::STEP;
use skep_os::clock::now;
use skep_os::locked;

use crate::boxed;
use crate::observer::Observer;

/// Never returns. `probe` has all hosts send to each other.
#[boxed]
pub async fn test_way_in(observer: &Observer, probe: &(dyn Fn() -> BoxFuture<'static, Vec<ProbedHost>> + Sync)) {
    loop {
        tokio::time::sleep(STEP).await;
        let Some(view) = observer.node.view().ok().filter(|_| observer.leads()) else { continue };
        let plan = locked(&observer.watch).way_in.plan(&view, now());
        let hosts = async {
            if plan.tests_hosts {
                let results = routine::results(&view, &probe().await);
                locked(&observer.watch).way_in.take_hosts(results, now());
            }
        };
        let sites = plan.sites.iter().map(async |url| {
            let answers = skep_telemetry::domain::check(url).await;
            locked(&observer.watch).way_in.take_site(&view, url, &answers, now());
        });
        tokio::join!(hosts, join_all(sites));
        if plan.tests_hosts || !plan.sites.is_empty() {
            observer.measured.notify_one();
        }
    }
}
