//! Tests of when the leader orders, renews and retries certificates.

use skep_model::SecretId;
use skep_model::containers::secret::Secret;
use skep_model::resource::ONLY;
use skep_model::routing::proxy::{HTTP_LABEL, ProxySettings, Purpose};

use super::*;
use crate::tests::World;

const DAY: Duration = Duration::from_hours(24);

/// A certificate here is the text `NAME START END`, in seconds.
fn describe(bundle: &str) -> Option<Validity> {
    let [name, start, end] = bundle.split(' ').collect::<Vec<_>>().try_into().ok()?;
    let time = |text: &str| text.parse().ok().map(Timestamp::from_secs);
    Some(Validity { names: vec![name.to_owned()], issuer: None, not_before: time(start)?, not_after: time(end)? })
}

struct Leader {
    world: World,
    keeper: Keeper,
    has_port: bool,
    /// The authority's answer to each inquiry.
    suggestion: Suggestion,
    inquiries: usize,
}

impl Leader {
    fn with_routes(names: &str) -> Self {
        let mut world = World::new(1);
        world.apply(vec![Change::Migrate]);
        world.create("web", |spec| spec.labels = [(HTTP_LABEL.into(), names.into())].into());
        Self { world, keeper: Keeper::default(), has_port: true, suggestion: Suggestion::default(), inquiries: 0 }
    }

    /// Decides and cleans up. Returns the names that are ordered, and the time until the next decision.
    fn decide(&mut self) -> (Vec<Order>, Option<Duration>) {
        let facts = Facts { now: self.world.now, describe: &describe, lacks_port: &|_| !self.has_port };
        let decision = self.keeper.decide(self.world.view(), facts);
        self.world.apply(decision.cleanup);
        let orders: Vec<_> = decision.orders.into_iter().flat_map(|(_, orders)| orders).collect();
        if !decision.inquiries.is_empty() {
            self.inquiries += decision.inquiries.len();
            let answers = decision.inquiries.into_iter().map(|inquiry| (inquiry, self.suggestion));
            self.keeper.answered(answers.collect(), self.world.now);
            return (orders, Some(Duration::ZERO));
        }
        (orders, decision.wake_at.map(|at| at.since(self.world.now)))
    }

    /// Lets time pass until there is an order. Returns it with the time that has passed.
    fn next_order(&mut self) -> (Order, Duration) {
        let begun = self.world.now;
        loop {
            let (mut orders, rest) = self.decide();
            match orders.pop() {
                Some(order) => return (order, self.world.now.since(begun)),
                None => self.world.now = self.world.now.plus(rest.unwrap()),
            }
        }
    }

    fn lane(&self, order: &Order) -> Lane {
        self.keeper.acme_orders.iter().find(|(_, other)| *other == order).map_or(Lane::Own, |(lane, _)| *lane)
    }

    /// Returns the orders that start after the usual pause.
    fn due_orders(&mut self) -> Vec<Order> {
        let mut orders = self.decide().0;
        self.world.now = self.world.now.plus(ORDER_PAUSE);
        orders.extend(self.decide().0);
        orders
    }

    fn missing(&self) -> Vec<(String, Option<String>)> {
        missing(self.world.view(), &describe, self.world.now)
    }

    fn finish(&mut self, order: &Order, result: Result<String, &str>) {
        self.end(order, result.map_err(|error| error.to_owned().into()));
    }

    fn end(&mut self, order: &Order, result: Result<String, Refusal>) {
        let facts = Facts { now: self.world.now, describe: &describe, lacks_port: &|_| false };
        let (change, _) = outcome(self.world.view(), order, result, facts);
        self.world.apply(vec![change]);
        self.keeper.finished(self.lane(order), true, self.world.now);
    }

    fn succeed(&mut self, order: &Order) {
        let start = self.world.now.since(Timestamp::ZERO).as_secs();
        self.finish(order, Ok(format!("{} {start} {}", order.name, start + 90 * DAY.as_secs())));
    }

    fn status(&self, name: &str) -> Option<Issuance> {
        self.world.view().get::<Certificate>(name).map(|stored| stored.status.clone())
    }
}

#[test]
fn a_local_certificate_is_renewed_ten_days_before_its_end_also_by_another_leader() {
    let mut leader = Leader::with_routes("shop.test");
    let (order, waited) = leader.next_order();
    assert_eq!((&order.issuer, waited), (&Issuer::Local, Duration::ZERO));
    leader.succeed(&order);
    leader.keeper = Keeper::default();
    assert_eq!(leader.next_order(), (order, 80 * DAY));
}

#[test]
fn failed_orders_are_repeated_ever_later_and_the_old_certificate_stays() {
    let mut leader = Leader::with_routes("shop.org");
    let (order, _) = leader.next_order();
    leader.succeed(&order);
    leader.next_order();
    for minutes in [1, 4, 16, 64, 256, 1024, 1440, 1440] {
        leader.finish(&order, Err("no\nanswer"));
        leader.keeper = Keeper::default();
        assert_eq!(leader.next_order().1, Duration::from_mins(minutes) + ORDER_PAUSE);
    }
    let status = leader.status("shop.org").unwrap();
    assert_eq!((status.issued.is_some(), status.failure.unwrap().error), (true, "no answer".to_owned()));
    leader.succeed(&order);
    assert_eq!(leader.status("shop.org").unwrap().failure, None);
}

#[test]
fn a_failure_at_one_authority_does_not_delay_the_order_at_another() {
    let mut leader = Leader::with_routes("shop.org");
    let (order, _) = leader.next_order();
    leader.finish(&order, Err("refused"));
    let key = "certificatesresolvers.default.acme.caserver";
    let settings = ProxySettings([(key.into(), "https://ca.test/directory".into())].into());
    leader.world.apply(vec![leader.world.view().put(Resource::new(ONLY, settings))]);
    let (order, waited) = leader.next_order();
    assert_eq!((order.issuer.name(), waited), ("https://ca.test/directory", ORDER_PAUSE));
}

#[test]
fn a_slow_acme_order_holds_up_neither_the_local_authority_nor_loses_its_challenge() {
    let mut leader = Leader::with_routes("shop.org");
    let (slow, _) = leader.next_order();
    let challenge = Resource::new("token", Challenge { answer: "answer".into() });
    leader.world.apply(vec![leader.world.view().put(challenge)]);
    leader.world.create("admin", |spec| spec.labels = [(HTTP_LABEL.into(), "admin.test".into())].into());
    let (orders, _) = leader.decide();
    assert_eq!(orders, [Order { name: "admin.test".into(), issuer: Issuer::Local, job: None }]);
    assert!(leader.world.view().get::<Challenge>("token").is_some());
    leader.succeed(&slow);
    leader.decide();
    assert!(leader.world.view().get::<Challenge>("token").is_none());
}

#[test]
fn nothing_is_ordered_while_another_program_has_the_port() {
    let mut leader = Leader::with_routes("shop.org");
    leader.has_port = false;
    assert_eq!(leader.decide(), (Vec::new(), Some(PORT_PAUSE)));
    leader.has_port = true;
    assert_eq!(leader.next_order().1, ORDER_PAUSE);
}

#[test]
fn a_wrong_certificate_and_a_lost_outcome_cause_no_flood_of_orders() {
    let mut leader = Leader::with_routes("shop.test");
    let (order, _) = leader.next_order();
    leader.finish(&order, Ok("other.test 0 99999999".into()));
    assert!(leader.status("shop.test").unwrap().failure.unwrap().error.contains("another name"));
    assert_eq!(leader.next_order().1, retry_delay(1));
    leader.keeper.finished(Lane::Own, false, leader.world.now);
    assert_eq!(leader.next_order().1, retry_delay(1));
}

#[test]
fn a_certificate_without_a_route_stays_until_it_expires() {
    let mut leader = Leader::with_routes("shop.org");
    let (order, _) = leader.next_order();
    leader.succeed(&order);
    let service_id = leader.world.view().find_service("web").unwrap().id.clone();
    leader.world.apply(vec![Change::RemoveService { service_id }]);
    for (days, is_kept) in [(89, true), (2, false)] {
        leader.world.now = leader.world.now.plus(days * DAY);
        assert_eq!(leader.decide().0, []);
        assert_eq!(leader.status("shop.org").is_some(), is_kept);
    }
}

#[test]
fn a_certificate_for_under_ten_days_is_renewed_at_half() {
    let mut leader = Leader::with_routes("shop.test");
    let (order, _) = leader.next_order();
    let start = leader.world.now.since(Timestamp::ZERO).as_secs();
    leader.finish(&order, Ok(format!("shop.test {start} {}", start + 6 * DAY.as_secs())));
    assert_eq!(leader.next_order().1, 3 * DAY);
}

fn names(count: usize, name: impl Fn(usize) -> String) -> String {
    (0..count).map(name).collect::<Vec<_>>().join(",")
}

#[test]
fn slow_orders_hold_up_no_other_name_and_none_is_ordered_twice() {
    let mut leader = Leader::with_routes(&names(10, |number| format!("shop{number}.org")));
    let slow = leader.due_orders();
    assert_eq!((slow.len(), leader.due_orders()), (usize::from(ACME_LANES), Vec::new()));
    leader.succeed(&slow[3]);
    for name in ["shop8.org", "shop9.org"] {
        let (order, waited) = leader.next_order();
        assert_eq!((order.name.as_str(), waited), (name, ORDER_PAUSE));
        leader.succeed(&order);
    }
    assert_eq!(leader.due_orders(), []);
}

#[test]
fn retry_after_holds_back_its_name_also_at_another_leader_and_an_outage_all_names() {
    let mut leader = Leader::with_routes("shop.org");
    let (order, _) = leader.next_order();
    leader.end(&order, Err(Refusal { error: "API error: too many".into(), retry_after: Some(2 * DAY) }));
    leader.keeper = Keeper::default();
    assert_eq!(leader.next_order().1, 2 * DAY + ORDER_PAUSE);
    leader.keeper.unavailable(leader.lane(&order), Duration::from_mins(30), leader.world.now);
    leader.world.create("blog", |spec| spec.labels = [(HTTP_LABEL.into(), "blog.org".into())].into());
    assert_eq!(leader.next_order().1, Duration::from_mins(30) + ORDER_PAUSE);
}

#[test]
fn the_authority_can_move_a_renewal_but_causes_neither_a_flood_nor_an_expiry() {
    let hour = Duration::from_hours(1);
    for (start, earliest, latest) in
        [(10 * DAY, 10 * DAY, 11 * DAY), (Duration::ZERO, 3 * hour, DAY), (200 * DAY, 67 * DAY, 68 * DAY)]
    {
        let mut leader = Leader::with_routes("shop.org");
        let (order, _) = leader.next_order();
        leader.succeed(&order);
        let length = if start.is_zero() { ORDER_PAUSE } else { DAY };
        let start = leader.world.now.plus(start);
        leader.suggestion = Suggestion { window: Some((start, start.plus(length))), retry_after: Some(12 * hour) };
        let (_, waited) = leader.next_order();
        assert!((earliest..=latest).contains(&waited), "{waited:?}");
        assert_eq!(leader.inquiries as u64, 1 + waited.as_secs() / (12 * 3600));
        // The next leader keeps the failure until it has asked, too.
        leader.finish(&order, Err("refused"));
        leader.keeper = Keeper::default();
        assert_eq!(leader.next_order().1, retry_delay(1) + ORDER_PAUSE);
    }
}

/// Carries out all orders that are due, at an authority that dates certificates back by an hour. Returns their number.
fn order_all(leader: &mut Leader) -> usize {
    let mut count = 0;
    loop {
        let orders = leader.due_orders();
        if orders.is_empty() {
            return count;
        }
        for order in &orders {
            let start = leader.world.now.since(Timestamp::ZERO).as_secs() - 3600;
            leader.finish(order, Ok(format!("{} {start} {}", order.name, start + 90 * DAY.as_secs())));
        }
        count += orders.len();
    }
}

#[test]
fn the_51st_new_name_of_a_domain_waits_and_says_so_but_renewals_and_other_domains_do_not() {
    let mut leader = Leader::with_routes(&(names(52, |number| format!("n{number}.shop.org")) + ",www.blog.org"));
    leader.world.now = leader.world.now.plus(DAY);
    assert_eq!(order_all(&mut leader), 51);
    let missing = leader.missing();
    assert_eq!(missing.len(), 2);
    assert!(missing[0].1.as_ref().unwrap().contains("50 new names a week below shop.org"), "{missing:?}");
    leader.keeper = Keeper::default();
    for (minutes, count) in [(200, 0), (2, 1), (202, 1), (61 * 24 * 60, 53)] {
        leader.world.now = leader.world.now.plus(Duration::from_mins(minutes));
        assert_eq!(order_all(&mut leader), count);
    }
}

#[test]
fn new_orders_beyond_300_are_paced() {
    let mut leader = Leader::with_routes(&names(310, |number| format!("shop{number}.org")));
    leader.world.now = leader.world.now.plus(DAY);
    // The orders take over 36 seconds, in which the limit allows another.
    assert_eq!(order_all(&mut leader), 301);
    assert!(leader.missing()[0].1.as_ref().unwrap().contains("300 new orders"));
}

#[test]
fn a_name_that_never_got_a_certificate_is_missing_without_the_output_of_a_hook() {
    let mut leader = Leader::with_routes("shop.org");
    for (error, shown) in [("the hook ended with PRIVATE", None), ("API error: no A", Some("API error: no A".into()))] {
        let (order, _) = leader.next_order();
        leader.finish(&order, Err(error));
        assert_eq!(leader.missing(), [("shop.org".to_owned(), shown)]);
    }
    let (order, _) = leader.next_order();
    leader.succeed(&order);
    leader.next_order();
    leader.finish(&order, Err("refused"));
    assert_eq!(leader.missing(), []);
}

#[test]
fn no_proxy_is_sent_the_credentials_of_a_dns_provider() {
    let mut leader = Leader::with_routes("shop.org");
    for name in ["token", "users"] {
        let secret = Secret::for_proxy(SecretId::derived_from(name), Purpose::File, "", "text");
        leader.world.apply(vec![Change::CreateSecret(Box::new(Secret { name: name.into(), ..secret }))]);
    }
    let key = "certificatesresolvers.default.acme.dnschallenge.cloudflare.tokenfile";
    let settings = ProxySettings([(key.into(), "/run/secrets/token".into())].into());
    leader.world.apply(vec![leader.world.view().put(Resource::new(ONLY, settings))]);
    let view = leader.world.view();
    let sent = crate::dispatch::assignments(view, &view.nodes().next().unwrap().id);
    assert_eq!(Vec::from_iter(sent.secrets.values().map(|secret| &secret.name)), ["users"]);
    assert!(sent.proxy_settings.is_empty());
}

#[test]
fn of_two_certificates_for_one_name_the_list_marks_the_one_that_is_not_served() {
    let mut leader = Leader::with_routes("shop.test");
    let (order, _) = leader.next_order();
    leader.succeed(&order);
    let now = leader.world.now;
    let end = now.plus(5 * DAY);
    let bundle = format!("shop.test 0 {}", end.since(Timestamp::ZERO).as_secs());
    let secret = Secret::for_proxy(SecretId::derived_from("own"), Purpose::Certificate, "shop.test", &bundle);
    leader.world.apply(vec![Change::CreateSecret(Box::new(Secret { name: "own".into(), ..secret }))]);
    let issuers = |at| {
        let listed = rows(leader.world.view(), BTreeMap::new(), &describe, at);
        Vec::from_iter(listed.into_iter().map(|row| row.issuer))
    };
    assert_eq!(issuers(now), ["secret own", "local (not served)"]);
    assert_eq!(issuers(end), ["secret own (not served)", "local"]);
}

const RIGHT_TIME: Timestamp = Timestamp::from_secs(1_800_000_000);
const HALF_A_YEAR: Duration = Duration::from_hours(182 * 24);

#[test]
fn a_certificate_that_has_not_begun_is_reported_and_renewed() {
    for name in ["shop.test", "shop.org"] {
        let mut leader = Leader::with_routes(name);
        leader.world.now = RIGHT_TIME.plus(HALF_A_YEAR);
        let (order, _) = leader.next_order();
        leader.succeed(&order);
        leader.world.now = RIGHT_TIME;
        let errors = |leader: &Leader| {
            let rows = rows(leader.world.view(), BTreeMap::new(), &describe, RIGHT_TIME);
            (rows[0].error.clone(), in_use(leader.world.view(), &describe, RIGHT_TIME).len())
        };
        let (error, alerting) = errors(&leader);
        assert!(error.starts_with("it is not valid before 2027-07") && alerting == 1, "{error}");
        assert!(leader.next_order().1 <= ORDER_PAUSE, "{name}");
        leader.succeed(&order);
        assert_eq!(errors(&leader), (String::new(), 0));
    }
}

#[test]
fn a_clock_that_is_behind_keeps_a_good_acme_certificate_and_causes_no_flood_of_orders() {
    let mut leader = Leader::with_routes("shop.org");
    leader.world.now = RIGHT_TIME;
    let (order, _) = leader.next_order();
    leader.succeed(&order);
    let good = leader.status("shop.org").unwrap().issued;
    leader.world.now = RIGHT_TIME.minus(HALF_A_YEAR);
    leader.next_order();
    leader.finish(&order, Err("the server's certificate is not valid yet"));
    assert!(leader.status("shop.org").unwrap().issued == good);
    leader.next_order();
    leader.finish(&order, Ok(good.unwrap().bundle));
    assert!(leader.next_order().1 > HALF_A_YEAR);
}

#[test]
fn failures_under_a_clock_that_was_ahead_hold_back_no_order() {
    let mut leader = Leader::with_routes("shop.org");
    leader.world.now = RIGHT_TIME.plus(HALF_A_YEAR);
    let (order, _) = leader.next_order();
    leader.finish(&order, Err("the server's certificate has expired"));
    leader.world.now = RIGHT_TIME;
    assert_eq!(leader.next_order(), (order, ORDER_PAUSE));
}
