//! Tests of how the proxy chooses a backend, and of what happens to a request when its backend fails.

use std::sync::atomic::Ordering::Relaxed;

use super::*;

#[tokio::test]
async fn serving_tasks_take_turns() {
    let [a, b, mut stopping] = ["a", "b", "x"].map(Server::start);
    stopping.is_serving = false;
    assert_eq!(Host::serving(APP, &[&a, &b, &stopping]).answers("app", 6).await, "aaabbb");
}

#[tokio::test]
async fn weighted_services_get_their_shares_unless_one_has_no_task() {
    let [stable, canary] = ["s", "c"].map(Server::start);
    let weights = format!(
        "{APP} R.app.service=both S.stable.loadbalancer.server.port=80
         S.both.weighted.services[0].name=stable S.both.weighted.services[0].weight=3
         S.both.weighted.services[1].name=canary"
    );
    let canary_labels = "R.canary.rule=Host(`canary`) S.canary.loadbalancer.server.port=80";
    let host = Host::new("");
    host.deploy(&[(&weights, &[&stable]), (canary_labels, &[&canary])]);
    assert_eq!(host.answers("app", 8).await, "ccssssss");
    host.deploy(&[(&weights, &[&stable]), (canary_labels, &[])]);
    assert_eq!(host.answers("app", 4).await, "ssss");
}

#[tokio::test]
async fn a_mirror_gets_a_copy_and_the_client_does_not_wait_for_it() {
    let [main, mirror] = ["main", "mirror"].map(Server::start);
    let mirroring = format!(
        "{APP} R.app.service=both S.main.loadbalancer.server.port=80 S.both.mirroring.service=main
         S.both.mirroring.mirrors[0].name=copy S.both.mirroring.mirrors[0].percent=100"
    );
    let host = Host::new("");
    host.deploy(&[(&mirroring, &[&main]), ("R.copy.rule=Host(`copy`) S.copy.loadbalancer.server.port=80", &[&mirror])]);
    main.state.release.cancel();
    assert_eq!(host.send("POST", "app/hold", &[], "text").await.text(), "main");
    until("the mirror has the request", async || mirror.request_count() == 1).await;
    assert_eq!([main.last_request().body, mirror.last_request().body], ["text", "text"]);
}

#[tokio::test]
async fn a_sticky_client_stays_with_its_task_as_long_as_that_exists() {
    let [a, b] = ["a", "b"].map(Server::start);
    let labels = format!("{APP} S.app.loadbalancer.sticky.cookie.name=task");
    let host = Host::serving(&labels, &[&a, &b]);
    let first = host.get("app").await;
    let cookie = [("cookie", first.header("set-cookie").split(';').next().unwrap())];
    for _ in 0..4 {
        let reply = host.send("GET", "app", &cookie, "").await;
        assert_eq!((reply.text(), reply.header("set-cookie")), (first.text(), ""));
    }
    host.deploy(&[(&labels, &[if first.text() == "a" { &b } else { &a }])]);
    let moved = host.send("GET", "app", &cookie, "").await;
    assert_eq!(moved.status, 200);
    assert!(
        moved.header("set-cookie").starts_with("task=") && moved.header("set-cookie") != first.header("set-cookie")
    );
}

#[tokio::test]
async fn any_request_goes_to_another_task_if_one_refuses_the_connection() {
    let dead = Server::silent("dead");
    let alive = Server::start("alive");
    let host = Host::serving(APP, &[&dead, &alive]);
    for _ in 0..4 {
        assert_eq!(host.send("POST", "app", &[], "order").await.text(), "alive");
        assert_eq!(alive.last_request().body, "order");
    }
}

#[tokio::test]
async fn a_request_that_a_task_has_seen_is_repeated_only_if_it_is_idempotent() {
    for (method, statuses) in [("GET", [200, 200]), ("POST", [200, 502])] {
        let [crashing, sound] = ["crashing", "sound"].map(Server::start);
        crashing.state.crashes.store(true, Relaxed);
        let host = Host::serving(APP, &[&crashing, &sound]);
        let mut seen = [host.send(method, "app", &[], "").await.status, host.send(method, "app", &[], "").await.status];
        seen.sort_unstable();
        assert_eq!(seen, statuses, "{method}");
        assert!(crashing.request_count() > 0);
    }
}

#[tokio::test]
async fn a_request_that_crashes_every_task_is_delivered_a_limited_number_of_times() {
    for (retry, deliveries) in [("", 3), ("R.app.middlewares=again M.again.retry.attempts=5", 5)] {
        let task = Server::start("a");
        task.state.crashes.store(true, Relaxed);
        assert_eq!(Host::serving(&format!("{APP} {retry}"), &[&task]).get("app").await.status, 502);
        assert_eq!(task.request_count(), deliveries);
    }
}

#[tokio::test]
async fn a_request_waits_for_the_replacement_of_the_only_task_but_not_for_a_service_without_tasks() {
    let [mut old, new] = ["old", "new"].map(Server::start);
    let host = Host::serving(APP, &[&old]);
    old.is_serving = false;
    host.deploy(&[(APP, &[&old])]);
    let mut held = std::pin::pin!(host.get("app"));
    assert!(tokio::time::timeout(Duration::from_millis(300), &mut held).await.is_err(), "the request is not held");
    host.deploy(&[(APP, &[&new])]);
    assert_eq!(held.await.text(), "new");

    host.deploy(&[(APP, &[])]);
    let refused = tokio::time::timeout(crate::upstream::balancer::HOLD / 2, host.get("app")).await.unwrap();
    assert_eq!((refused.status, refused.text().as_str()), (503, "no available server\n"));
}

#[tokio::test]
async fn a_task_gets_no_requests_while_it_fails_its_health_check() {
    let [a, b] = ["a", "b"].map(Server::start);
    b.state.is_sick.store(true, Relaxed);
    let check = "S.app.loadbalancer.healthcheck.path=/health S.app.loadbalancer.healthcheck.interval=20ms";
    let host = Host::serving(&format!("{APP} {check}"), &[&a, &b]);
    until("only the healthy task answers", async || host.answers("app", 4).await == "aaaa").await;
    b.state.is_sick.store(false, Relaxed);
    until("both tasks answer", async || host.answers("app", 4).await == "aabb").await;
}

#[tokio::test]
async fn a_request_that_a_starting_task_refused_is_repeated_after_another_has_reached_it() {
    let task = Server::start("a");
    let host = Host::serving(APP, &[&task]);
    // A full queue holds the first attempt back. It is refused once the socket is closed.
    let (full, address) = bound_socket();
    rustix::net::listen(&full, 0).unwrap();
    let _queued = TcpStream::connect(address).await.unwrap();
    *locked(&host.network.detour) = Some(address);
    let overtake = async {
        until("the first request connects", async || locked(&host.network.detour).is_none()).await;
        assert_eq!(host.get("app").await.status, 200);
        drop(full);
    };
    let (first, ()) = tokio::join!(host.get("app"), overtake);
    assert_eq!(first.status, 200);
}

#[tokio::test]
async fn a_missing_file_is_asked_of_the_other_release_until_that_has_stopped() {
    let [mut old, mut new, mut unproven] = ["old", "new", "unproven"].map(Server::start);
    (new.release, unproven.release, unproven.is_serving) = (1, 2, false);
    let host = Host::serving(APP, &[&old, &new, &unproven]);
    for folder in ["assets", "application"] {
        assert_eq!(host.answers(&format!("app/{folder}/old.js"), 2).await, "oldold");
        assert_eq!(host.answers(&format!("app/{folder}/new.js"), 2).await, "newnew");
    }
    old.is_serving = false;
    host.deploy(&[(APP, &[&old, &new, &unproven])]);
    assert_eq!(host.get("app/assets/old.js").await.text(), "old");
    assert_eq!(host.send("DELETE", "app/assets/old.js", &[], "").await.status, 404);
    assert_eq!(host.get("app/assets/unproven.js").await.status, 404);

    host.deploy(&[(APP, &[&new, &unproven])]);
    assert_eq!(host.get("app/assets/old.js").await.status, 404);
    assert_eq!(unproven.request_count(), 0);
}

#[tokio::test]
async fn a_missing_file_is_asked_for_once_while_one_release_serves() {
    let [a, b] = ["a", "b"].map(Server::start);
    assert_eq!(Host::serving(APP, &[&a, &b]).get("app/assets/none.js").await.status, 404);
    assert_eq!(a.request_count() + b.request_count(), 1);
}

#[tokio::test]
async fn only_a_request_that_can_be_repeated_takes_a_connection_that_has_been_idle() {
    let task = Server::start("a");
    let host = Host::serving(APP, &[&task]);
    let mut client = Client::over(host.connect().await).await;
    for (method, connections) in [("GET", 1), ("GET", 1), ("POST", 2)] {
        assert_eq!(client.send(method, "app", &[], "").await.unwrap().status, 200);
        assert_eq!(task.state.connections.load(Relaxed), connections, "{method}");
        // The idle time is what is tested.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
