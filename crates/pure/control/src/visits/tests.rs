//! Tests of the leader's site checks, in the test swarm of [`crate::tests`], with a clock that the test moves.

use skep_model::monitoring::verdict::FaultSeverity::{self, Degraded, Down};
use skep_model::routing::proxy::HTTP_LABEL;
use skep_store::{Batch, Format};

use super::*;
use crate::tests::{World, join, overlay, replicas};

const SECOND: Duration = Duration::from_secs(1);

struct Site {
    world: World,
    service: ServiceId,
    visitor: Visitor,
    /// The answer of each slot's task.
    answers: [PageAnswer; 2],
    /// The visitors' requests in each second, and their totals.
    rates: RequestCounts,
    totals: RequestCounts,
    under_way: Vec<(Timestamp, Report)>,
    writes: usize,
}

impl Site {
    fn new() -> Self {
        let mut world = World::new(1);
        world.try_apply(Batch::new(world.now, vec![Change::Migrate]).needing(Format::THIRD)).unwrap();
        world.apply(vec![overlay("front", "front", "10.9.0.0/24")]);
        let service = world.create("web", |spec| {
            replicas(spec, 2);
            join(spec, "front");
            spec.labels.insert(HTTP_LABEL.to_owned(), "http://shop.test".to_owned());
        });
        let (visitor, rates, totals, under_way, writes) = Default::default();
        let mut site = Self {
            world,
            service,
            visitor,
            answers: [200, 200].map(PageAnswer::Status),
            rates,
            totals,
            under_way,
            writes,
        };
        assert_eq!(site.pass(60), [None]);
        site
    }

    /// Returns the severities in that time, without repetitions.
    fn pass(&mut self, seconds: u32) -> Vec<Option<FaultSeverity>> {
        let mut seen = Vec::new();
        for _ in 0..seconds {
            self.world.pass(SECOND);
            self.totals.add(self.rates);
            let now = self.world.now;
            self.under_way.extract_if(.., |(at, _)| *at <= now).for_each(|(_, report)| self.visitor.take(report));
            let round = self.visitor.step(self.world.view(), now);
            round.orders.into_iter().for_each(|order| self.carry_out(order));
            self.writes += round.changes.len();
            self.world.apply(round.changes);
            seen.push(self.world.view().verdict(&self.service).unwrap().fault.as_ref().map(|fault| fault.severity));
        }
        seen.dedup();
        seen
    }

    fn carry_out(&mut self, order: Order) {
        let (delay, report) = match order {
            Order::Visit { task, mut pages, .. } => {
                let answer = self.answers[self.world.view().task(&task).unwrap().slot.unwrap() as usize - 1].clone();
                let delay = if answer == PageAnswer::TimedOut { PAGE_TIMEOUT } else { Duration::ZERO };
                (delay, Report::Visited { task, answers: vec![(pages.remove(0), answer)] })
            }
            Order::Ask { node, question } => {
                let routers = question.counts.then(|| [("web~1@swarm".to_owned(), self.totals)].into());
                (Duration::ZERO, Report::Asked { node, answer: Some(HostAnswer { routers, ..HostAnswer::default() }) })
            }
        };
        self.under_way.push((self.world.now.plus(delay), report));
    }
}

#[test]
fn a_quiet_site_that_is_down_is_red_within_30_seconds_whenever_it_breaks() {
    for answer in [PageAnswer::TimedOut, PageAnswer::Refused, PageAnswer::Status(500), PageAnswer::Status(404)] {
        for moment in 0..10 {
            let mut site = Site::new();
            site.pass(moment);
            site.answers.fill(answer.clone());
            assert_eq!(site.pass(30), [None, Some(Down)], "{answer:?} after {moment} s");
        }
    }
}

#[test]
fn a_new_leader_keeps_the_verdict_and_a_lasting_state_costs_no_write() {
    let mut site = Site::new();
    site.answers[1] = PageAnswer::Status(503);
    assert_eq!(site.pass(30), [None, Some(Degraded)]);
    (site.visitor, site.writes) = Default::default();
    assert_eq!((site.pass(300), site.writes), (vec![Some(Degraded)], 0));
    site.answers[1] = PageAnswer::Status(302);
    assert_eq!(site.pass(10).pop(), Some(None));
}

#[test]
fn visitors_errors_count_if_they_last_and_a_scanner_neither_raises_nor_hides_them() {
    let mut site = Site::new();
    let scanned = RequestCounts { requests: 102.0, refused: 100.0, ..RequestCounts::default() };
    site.rates = scanned;
    site.totals.add(RequestCounts { requests: 50.0, errors: 50.0, ..RequestCounts::default() });
    assert_eq!(site.pass(120), [None]);
    site.rates.errors = 2.0;
    assert_eq!(site.pass(30).pop(), Some(Some(Down)));
    site.rates = scanned;
    assert_eq!(site.pass(40).pop(), Some(None));
}

#[test]
fn clients_that_give_up_are_errors_unless_the_service_has_long_polls() {
    for (held, expected) in [(0.0, Some(Down)), (1.0, None)] {
        let mut site = Site::new();
        site.rates = RequestCounts { requests: 3.0, errors: 2.0, abandoned: 2.0, held, ..RequestCounts::default() };
        assert_eq!(site.pass(60).pop(), Some(expected));
    }
}
