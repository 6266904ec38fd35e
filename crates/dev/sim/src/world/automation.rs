//! Simulates the inputs of autoscaling and automatic image updates. Only the runs in `automation_run` use this module.
//!
//! For autoscaling, clients put load on services, and the hosts measure that load (modelled on `agent_loop/load.rs`).
//! For image updates, the leader polls a simulated registry (modelled on `deployer/src/image_updates.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use skep_access::{Caller, Facts, Intent, admit};
use skep_agent::load::{is_measuring, measured_tasks};
use skep_control::automation::images::{Found, Step, after_look, is_news, next, postponed};
use skep_control::dispatch::Heard;
use skep_model::routing::load::{CanaryShare, Comparison, LoadReport, READING_PERIOD, Reading, RequestLoad};
use skep_model::services::service::Service;
use skep_model::worker::assignment::AssignmentSet;
use skep_model::{ServiceId, TaskId, Timestamp};
use skep_store::{Batch, View};

use crate::HostId;
use crate::dice::Dice;
use crate::trace::Detail;
use crate::world::engine::BROKEN_DIGEST;
use crate::world::wire::Up;
use crate::world::{Asker, Event, World};

const IMAGE_ROUND: Duration = Duration::from_millis(500);
/// A request takes 200 ms, so one in flight makes this many between two readings.
const REQUESTS_PER_READING: f64 = 10.0;
const CORES_PER_REQUEST: f64 = 0.05;

/// A timer of a host's daemon.
#[derive(Clone, Copy)]
pub(crate) enum AutomationDue {
    Reading,
    Images,
}

pub(crate) struct Automation {
    is_on: bool,
    dice: Dice,
    /// Requests in flight, by the service's name. Clients spread them over the hosts that have power.
    demand: BTreeMap<String, f64>,
    /// The digest of each tag.
    registry: BTreeMap<String, String>,
    pushes: u64,
    /// Number of requests that a registry counts against its rate limit.
    pub(crate) manifest_reads: u64,
}

impl Automation {
    pub(crate) fn new(dice: Dice) -> Self {
        Self { is_on: false, dice, demand: BTreeMap::new(), registry: BTreeMap::new(), pushes: 0, manifest_reads: 0 }
    }

    /// Moves a tag to a new image, and returns that with its digest.
    pub(crate) fn push(&mut self, tag: &str, is_broken: bool) -> String {
        self.pushes += 1;
        let digest = format!("sha256:{:04x}{:0>60}", self.pushes, if is_broken { BROKEN_DIGEST } else { "" });
        self.registry.insert(tag.to_owned(), digest.clone());
        format!("{tag}@{digest}")
    }

    fn look(&mut self, view: &View, service: &Service) -> Result<Found, String> {
        let running = service.spec.task.container.image.as_str();
        let (tag, own) = running.split_once('@').unwrap_or((running, ""));
        let digest = self.registry.get(tag).ok_or("manifest unknown")?;
        let image = format!("{tag}@{digest}");
        let contents = is_news(view, service, &image).then(|| [digest.clone(), own.to_owned()]);
        self.manifest_reads += u64::from(contents.is_some());
        Ok(Found { image, contents })
    }

    fn demand_of(&self, set: &AssignmentSet, service: &ServiceId) -> f64 {
        set.routed.get(service).and_then(|routed| self.demand.get(&routed.name)).copied().unwrap_or(0.0)
    }
}

/// Returns the batch of an admin's request, if admission control admits it.
pub(crate) fn admitted(view: &View, intent: &Intent, now: Timestamp) -> Option<Batch> {
    Some(admit(view, &Caller::OWNER, intent, &Facts { now, ..Facts::default() }).ok()?.batch)
}

/// Returns the tasks to which this host's proxy sends requests.
fn serving<'a>(set: &'a AssignmentSet, service: &ServiceId) -> Vec<&'a TaskId> {
    let endpoints = set.endpoints.iter().filter(|(_, endpoint)| endpoint.serving && endpoint.service_id == *service);
    endpoints.map(|((_, task), _)| task).collect()
}

impl World {
    pub(crate) fn switch_automation_on(&mut self) {
        self.automation.is_on = true;
        self.all_hosts().into_iter().for_each(|host| self.begin_automation(host));
    }

    /// Sets the timers of a daemon that has just started.
    pub(crate) fn begin_automation(&mut self, host: HostId) {
        if self.automation.is_on {
            for what in [AutomationDue::Reading, AutomationDue::Images] {
                let delay = self.automation.dice.between(Duration::ZERO, READING_PERIOD);
                self.after(delay, Event::Automation { host, life: self.hosts[host.0].life, what });
            }
        }
    }

    pub(crate) fn automation_due(&mut self, host: HostId, what: AutomationDue) {
        let period = match what {
            AutomationDue::Reading => {
                self.send_reading(host);
                READING_PERIOD
            }
            AutomationDue::Images => {
                self.follow_registry(host);
                IMAGE_ROUND
            }
        };
        self.after(period, Event::Automation { host, life: self.hosts[host.0].life, what });
    }

    /// Each proxy that has no task for the requests calls for one.
    pub(crate) fn set_demand(&mut self, name: &str, in_flight: f64) {
        self.tell(Detail::Story, format!("{name} has {in_flight} requests in flight"));
        self.automation.demand.insert(name.to_owned(), in_flight);
        for host in self.all_hosts() {
            let Some(set) = &self.hosts[host.0].saved else { continue };
            let sleepers = set.meters.iter().filter(|(id, meter)| meter.may_sleep && serving(set, id).is_empty());
            let called = sleepers.map(|(id, _)| id.clone()).filter(|id| self.automation.demand_of(set, id) > 0.0);
            for service in Vec::from_iter(called) {
                self.send_load(host, LoadReport::Wake(service));
            }
        }
    }

    fn send_load(&mut self, host: HostId, report: LoadReport) {
        if let Some(stream) = self.open_stream(host) {
            self.send_up(stream, Up::Said(Heard::Load(report)));
        }
    }

    fn send_reading(&mut self, host: HostId) {
        let Some(set) = self.hosts[host.0].saved.clone().filter(is_measuring) else { return };
        let mut reading = Reading::default();
        for (task, _) in measured_tasks(&set, self.hosts[host.0].clock(self.now)) {
            let service = &set.tasks[task].service_id;
            let in_flight = self.automation.demand_of(&set, service) / serving(&set, service).len().max(1) as f64;
            reading.cores.insert(task.clone(), in_flight * CORES_PER_REQUEST);
        }
        let proxies = self.hosts.iter().filter(|host| host.has_power).count() as f64;
        for (service, meter) in set.meters.iter().filter(|(_, meter)| meter.counts_requests) {
            let in_flight = self.automation.demand_of(&set, service) / proxies;
            let canary = meter
                .canary
                .as_ref()
                .and_then(|share| Some((share.spec_version, self.compare(share, &serving(&set, service), in_flight)?)));
            reading.requests.insert(service.clone(), RequestLoad { in_flight, was_used: in_flight > 0.0, canary });
        }
        self.send_load(host, LoadReport::Reading(reading));
    }

    /// Of 1,000 requests, 50 fail in an image named `faulty`, and 5 in any other.
    fn compare(&mut self, share: &CanaryShare, tasks: &[&TaskId], in_flight: f64) -> Option<Comparison> {
        let error_rate = |is_canary: bool| {
            let task = tasks.iter().find(|task| share.tasks.contains(**task) == is_canary)?;
            let container = self.hosts.iter().find_map(|host| host.engine.containers.get(*task))?;
            Some(if container.image.starts_with("faulty") { 50 } else { 5 })
        };
        let (new_rate, old_rate) = (error_rate(true)?, error_rate(false)?);
        let dice = &mut self.automation.dice;
        let mut counts = Comparison::default();
        for _ in 0..(in_flight * REQUESTS_PER_READING) as u64 {
            let is_canary = dice.percent(share.percent.into());
            let (attempts, rate) = if is_canary { (&mut counts.new, new_rate) } else { (&mut counts.old, old_rate) };
            attempts.requests += 1;
            attempts.errors += u64::from(dice.below(1000) < rate);
        }
        Some(counts)
    }

    fn follow_registry(&mut self, host: HostId) {
        let Some(term) = self.leader(host).map(|leader| leader.term) else { return };
        let (view, now) = (self.log.view(host), self.hosts[host.0].clock(self.now));
        let alone = |change| Batch::new(now, vec![change]);
        for service in view.services() {
            let batch = match next(&view, service, now) {
                // These worlds have no backup target.
                Step::Wait(_) | Step::BackUp(_) => continue,
                Step::Write(change) => alone(change),
                Step::Look { due } => {
                    alone(after_look(&view, service, due, &self.automation.look(&view, service), now))
                }
                Step::Install => admitted(&view, &Intent::InstallImage { service_id: service.id.clone() }, now)
                    .unwrap_or_else(|| alone(postponed(&view, service, "admission control refused it", now))),
            };
            let ticket = self.log.propose(host, Some(term), batch);
            self.asked.insert(ticket, Asker::Chore);
        }
    }
}
