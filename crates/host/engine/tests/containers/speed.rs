//! Tests that creating, running and removing a container is not grossly slow. The strict time limits are checked by
//! `cargo xtask bench`, with a release build on an idle machine.

use skep_engine::bench::{cycles, median};

use crate::host::Host;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_containers_life_is_short_enough() {
    let host = Host::new().await;
    cycles(&host.engine, "busybox", &["true"], 2).await.unwrap();
    let lives = cycles(&host.engine, "busybox", &["true"], 20).await.unwrap();
    let of = |phase: fn(&skep_engine::bench::Cycle) -> std::time::Duration| median(lives.iter().map(phase));
    let total = of(|c| c.total());
    eprintln!(
        "create {:?}, start {:?}, wait {:?}, remove {:?}, all {total:?}",
        of(|c| c.create),
        of(|c| c.start),
        of(|c| c.wait),
        of(|c| c.remove)
    );
    // An unoptimised build runs next to other tests, so only a forgotten timeout or sync is noticed here.
    assert!(total < std::time::Duration::from_millis(500), "{total:?}");
}
