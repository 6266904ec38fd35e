use skep_model::proxy::{HTTP_LABEL, ProxySettings};
use skep_model::resource::ONLY;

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
}

impl Leader {
    fn with_routes(names: &str) -> Self {
        let mut world = World::new(1);
        world.apply(vec![Change::Migrate]);
        world.create("web", |spec| spec.labels = [(HTTP_LABEL.into(), names.into())].into());
        Self { world, keeper: Keeper::default(), has_port: true }
    }

    /// Decides and cleans up. Returns the names that are ordered, and the time until the next decision.
    fn decide(&mut self) -> (Vec<Order>, Option<Duration>) {
        let facts = Facts { now: self.world.now, describe: &describe, lacks_port: &|_| !self.has_port };
        let decision = self.keeper.decide(self.world.view(), facts);
        self.world.apply(decision.cleanup);
        let orders = decision.orders.into_iter().flat_map(|(_, orders)| orders).collect();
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

    fn finish(&mut self, order: &Order, result: Result<String, String>) {
        let facts = Facts { now: self.world.now, describe: &describe, lacks_port: &|_| false };
        let (change, _) = outcome(self.world.view(), order, result, facts);
        self.world.apply(vec![change]);
        let lane = if matches!(order.issuer, Issuer::Acme(_)) { Lane::Acme } else { Lane::Own };
        self.keeper.finished(lane, true, self.world.now);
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
fn a_certificate_is_renewed_after_two_thirds_of_its_life_also_by_another_leader() {
    let mut leader = Leader::with_routes("shop.test");
    let (order, waited) = leader.next_order();
    assert_eq!((&order.issuer, waited), (&Issuer::Local, Duration::ZERO));
    leader.succeed(&order);
    leader.keeper = Keeper::default();
    assert_eq!(leader.next_order(), (order, 60 * DAY));
}

#[test]
fn failed_orders_are_repeated_ever_later_and_the_old_certificate_stays() {
    let mut leader = Leader::with_routes("shop.org");
    let (order, _) = leader.next_order();
    leader.succeed(&order);
    leader.next_order();
    for minutes in [1, 4, 16, 64, 256, 256] {
        leader.finish(&order, Err("no\nanswer".into()));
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
    leader.finish(&order, Err("refused".into()));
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
    assert_eq!(orders, [Order { name: "admin.test".into(), issuer: Issuer::Local }]);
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
