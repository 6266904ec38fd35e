//! Decides whether a service serves its visitors, and whether its new release is good. The verdict is based on the
//! *site checks*, which are the leader's test requests to the service's tasks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skep_model::deploys::validate::update_deadline;
use skep_model::monitoring::explain::{Finding, Topic};
use skep_model::monitoring::verdict::{
    CHECK_LABEL, FaultSeverity, FaultSource, PageAnswer, ProofState, ReleaseProof, SiteFault, SiteVerdict,
};
use skep_model::services::service::{Protocol, Service};
use skep_model::services::task::Task;
use skep_model::{STACK_LABEL, ServiceId, Timestamp};
use skep_routes::previews::PORT_LABEL;
use skep_store::{Format, View};

use super::comeback::last_start;
use super::observations::{FIRST_EPHEMERAL_PORT, Observations, PAGE_TIMEOUT, PERIOD, RELEASE_PERIOD, State, Trouble};
use super::sites::Site;
use super::traffic::{Versions, Window};
use crate::census::{Census, longest_start, start_allowance};
use crate::explain::probes::{Target, unreachable};
use crate::explain::ways;
use crate::explain::words::{hosts, names};
use crate::routing::takings;
use crate::stacks::{
    SILENT_START, dependencies_ready_at, has_good_revision, is_deployed, is_healthy, keeps_new_image,
    restarted_dependencies, rollout_of,
};

/// Time after which a site whose new tasks do not answer is down.
const SLOW_START: Duration = Duration::from_secs(15);
/// Time that a new task gets to start, if giving it up brings an earlier version back.
const PATIENCE: Duration = Duration::from_mins(3);
/// The same if it shows a mistake: by its answer, and by listening on an unknown port.
const WRONG_ANSWER: Duration = Duration::from_secs(10);
const WRONG_PORT: Duration = Duration::from_secs(45);
/// Limit of the ports that a verdict remembers.
const MAX_KNOWN_PORTS: usize = 100;

pub(super) struct Case<'a> {
    pub(super) view: &'a View,
    pub(super) service: &'a Service,
    pub(super) site: &'a Site,
    pub(super) before: &'a SiteVerdict,
    /// The tasks that run.
    pub(super) tasks: Vec<(&'a Arc<Task>, &'a Observations)>,
    /// The ports on which no host's proxy can listen.
    pub(super) closed_ports: &'a [u16],
    pub(super) release: Option<Timestamp>,
    /// The beginning of its rollback, while that is under way.
    pub(super) recovery: Option<Timestamp>,
    /// True if another service waits until this one listens.
    pub(super) is_awaited: bool,
    pub(super) now: Timestamp,
}

fn fault(severity: FaultSeverity, source: FaultSource, finding: &Finding) -> SiteFault {
    SiteFault { severity, source, says: format!("{:.600}", finding.says), advice: finding.advice.clone() }
}

impl<'a> Case<'a> {
    pub(super) fn verdict(&self, window: &mut Window) -> SiteVerdict {
        let mut verdict = self.before.clone();
        self.learn(&mut verdict);

        verdict.fault = self.fault_of_route().or_else(|| self.fault_of_tasks());
        let stored = self.before.fault.as_ref().filter(|fault| fault.source == FaultSource::Traffic);
        window.follow(self.release, stored.is_some() && !self.follows_failure(), self.now);
        let has_other_cause = verdict.fault.is_some() || self.serving().next().is_none();
        let is_unsettled = stored.is_none() && self.release.is_some() && self.stack_settles_at() > self.now;
        let is_needed =
            |id: &ServiceId| restarted_dependencies(self.view, self.service).iter().any(|other| other.id == *id);
        if window.is_outdated(|| self.versions(), is_needed) || has_other_cause || is_unsettled {
            window.discount(if self.release.is_some() { RELEASE_PERIOD * 2 } else { PERIOD }, self.now);
        }
        if !has_other_cause {
            verdict.fault = window.fault(&self.service.spec, stored, self.now);
        }
        let is_in_doubt = window.is_in_doubt(verdict.fault.as_ref(), self.now);
        if let Some(begun) = self.release {
            let known = self.before.release.as_ref().filter(|release| release.begun == begun);
            let was_down = known.map_or_else(|| self.was_down(), |release| release.was_down);
            let state = match known.map(|release| &release.state) {
                Some(failed @ ProofState::Failed { .. }) => failed.clone(),
                Some(ProofState::Pending(_) | ProofState::Passed) | None => self.prove(begun, window),
            };
            let has_failed = matches!(state, ProofState::Failed { .. });
            if has_failed
                && let Some(fault) = &mut verdict.fault
                && !self.serving().any(|(_, observations)| observations.is_well())
            {
                fault.severity = FaultSeverity::Down;
            }
            let state = match state {
                ProofState::Failed { .. } if was_down => ProofState::Passed,
                ProofState::Passed if is_in_doubt => ProofState::Pending(String::new()),
                other => other,
            };
            verdict.release = Some(ReleaseProof { begun, was_down, state });
        }
        if let Some(begun) = self.recovery.or_else(|| self.unproven_start()) {
            verdict.recovery = Some(ReleaseProof { begun, was_down: false, state: self.prove(begun, window) });
        }
        self.withhold_domains(&mut verdict);
        verdict
    }

    /// Returns the time of the last start outside a deploy, until its tasks have served.
    fn unproven_start(&self) -> Option<Timestamp> {
        let is_outside = self.release.is_none() && rollout_of(self.view, self.service).is_none();
        let started_at = last_start(self.view, self.service).filter(|_| is_outside)?;
        match &self.before.recovery {
            Some(known) if known.begun >= started_at => (known.state != ProofState::Passed).then_some(known.begun),
            Some(_) | None => Some(started_at),
        }
    }

    /// A first release that fails is not rolled back. So the domains that it took must return to their owner.
    fn withhold_domains(&self, verdict: &mut SiteVerdict) {
        let Some(giver) = takings::giver(self.view, self.service) else { return };
        let has_failed = matches!(verdict.release, Some(ReleaseProof { state: ProofState::Failed { .. }, .. }));
        let has_old_tasks = self.tasks.iter().any(|(task, _)| !self.service.is_current(task));
        if has_failed && !has_good_revision(self.view, self.service) && is_deployed(self.view, self.service) {
            verdict.has_served = false;
            verdict.fault = Some(SiteFault {
                severity: FaultSeverity::Down,
                source: FaultSource::Route,
                says: format!("Its deploy has failed, so {} keeps the domains.", giver.spec.name),
                advice: format!("`skep stack history {}` has the cause. Mend it, and deploy again.", self.stack()),
            });
        } else if has_old_tasks {
            verdict.has_served &= self.before.has_served;
        }
    }

    /// Whether a task on probation may get visitors.
    pub(super) fn may_serve(&self, task: &Task) -> bool {
        let Some((_, observations)) = self.tasks.iter().find(|(own, _)| own.id == task.id) else { return false };
        let listens = |observations: &Observations| observations.open_ports().next().is_some();
        // A backend has no port that is known to matter. It must listen if its old tasks do.
        let is_behind = !self.before.has_served
            && !listens(observations)
            && self.serving().any(|(_, old)| !old.is_well() || listens(old))
            && self.now.since(task.meta.updated_at) < self.limited(SILENT_START);
        observations.is_well() && !is_behind
    }

    fn versions(&self) -> Versions {
        let of_service = |service: &Service| {
            let running = self.view.tasks_of_service(&service.id).filter(|task| self.view.is_up(task));
            let versions = BTreeSet::from_iter(running.map(|task| task.spec_version));
            (!versions.is_empty()).then(|| (service.id.clone(), versions))
        };
        let others =
            self.view.services_of(self.stack()).map(Arc::as_ref).filter(|other| !self.view.is_scheduled(&other.spec));
        others.chain([self.service]).filter_map(of_service).collect()
    }

    /// The tasks that get visitors.
    fn serving(&self) -> impl Iterator<Item = (&'a Arc<Task>, &'a Observations)> {
        self.tasks.iter().copied().filter(|(task, _)| !task.is_on_probation)
    }

    /// Records what tasks that are well do. Later ones are held to it.
    fn learn(&self, verdict: &mut SiteVerdict) {
        let newest = self.tasks.iter().map(|(task, _)| task.meta.created_at).max();
        if self.is_awaited
            && verdict.listens_since < newest
            && self
                .tasks
                .iter()
                .all(|(task, observations)| self.service.is_current(task) && observations.open_ports().next().is_some())
        {
            verdict.listens_since = newest.max(Some(self.now));
        }
        let well = self.tasks.iter().filter(|(_, observations)| observations.is_well());
        let Some((task, observations)) =
            well.max_by_key(|(task, _)| (self.service.is_current(task), task.meta.created_at))
        else {
            return;
        };
        let published = BTreeSet::from_iter(Target::published(self.service).map(|target| target.port));
        verdict.main_port =
            observations.open_ports().chain(verdict.main_port).filter(|port| published.contains(port)).min();
        if self.view.format() >= Format::FOURTH && observations.listeners.is_some() {
            // A published port of passive FTP is open only for a moment.
            let lasting = |port: &u16| !published.contains(port) || observations.has_kept_listening_on(*port);
            let open =
                observations.open_ports().filter(|port| *port < FIRST_EPHEMERAL_PORT || published.contains(port));
            let earlier = self.before.known_ports.iter().copied().filter(|port| published.contains(port));
            let all = BTreeSet::from_iter(open.filter(lasting).chain(earlier));
            verdict.known_ports = all.into_iter().take(MAX_KNOWN_PORTS).collect();
        }
        let ports = self.service.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        verdict.served_ports = ports
            .filter(|port| port.protocol == Protocol::Tcp && port.published_port != 0)
            .filter_map(|port| {
                let known = self.before.served_ports.get(&port.published_port).copied();
                let target = if observations.listens_on(port.target_port) { port.target_port } else { known? };
                Some((port.published_port, target))
            })
            .collect();
        verdict.has_served = verdict.main_port.is_some() || !self.site.routed.is_empty();
        if !self.site.routed.is_empty() {
            verdict.default_port = observations.implied_port;
        }
        // A release that is rolled back must not raise the bar for the old one.
        if self.release.is_none() && self.service.is_current(task) {
            let is_found = |answer: &PageAnswer| matches!(answer, PageAnswer::Status(..400));
            let pages = observations
                .answers
                .iter()
                .filter(|(page, answer)| is_found(answer) || self.before.pages.contains(&page.url()));
            verdict.pages = pages.map(|(page, _)| page.url()).collect();
        }
    }

    fn fault_of_route(&self) -> Option<SiteFault> {
        // The port of a route may come from the first task, and a middleware from a later service.
        self.tasks.first()?;
        let severity = if self.release.is_some() && !self.is_stack_written() {
            FaultSeverity::Starting
        } else {
            FaultSeverity::Down
        };
        if let Some(obstacle) = &self.site.obstacle {
            return Some(fault(severity, FaultSource::Route, obstacle));
        }
        let (closed, open): (Vec<u16>, Vec<u16>) =
            self.site.entry_ports.iter().partition(|port| self.closed_ports.contains(port));
        Some(SiteFault {
            severity: if open.is_empty() { FaultSeverity::Down } else { FaultSeverity::Degraded },
            source: FaultSource::Route,
            says: format!("The proxy cannot listen on port {} of any host.", closed.first()?),
            advice: "`skep proxy ls` names the program that has the port.".to_owned(),
        })
    }

    fn fault_of_tasks(&self) -> Option<SiteFault> {
        let before = self.before.fault.as_ref().filter(|fault| fault.source == FaultSource::Tasks);
        let unwell = Vec::from_iter(
            self.serving().filter(|(_, observations)| !observations.is_well()).map(|(_, observations)| observations),
        );
        unwell.first()?;
        let is_total = unwell.len() == self.serving().count();
        // A site has no visitors to lose before its first start.
        let is_outage = is_total && (self.before.has_served || self.release.is_none());
        let settled = unwell.iter().find_map(|observations| match observations.has_started {
            true => observations.confirmed_trouble(),
            false if matches!(observations.trouble_for(Duration::ZERO), Some(Trouble::NotYetListening(_))) => None,
            false if is_outage => observations.trouble_for(SLOW_START),
            false => observations.trouble_for(self.allowance(observations)),
        });
        if let Some(trouble) = settled {
            let severity = if is_total { FaultSeverity::Down } else { FaultSeverity::Degraded };
            return Some(fault(severity, FaultSource::Tasks, &self.describe(trouble)));
        }
        let early = unwell
            .iter()
            .filter(|observations| !observations.has_started)
            .find_map(|observations| observations.trouble_for(RELEASE_PERIOD));
        let severity = self.before.fault.as_ref().map_or(FaultSeverity::Starting, |fault| fault.severity);
        early.map(|trouble| fault(severity, FaultSource::Tasks, &self.describe(trouble))).or_else(|| before.cloned())
    }

    fn describe(&self, trouble: &Trouble) -> Finding {
        let alike =
            || self.tasks.iter().filter(|(_, observations)| observations.trouble_for(Duration::ZERO) == Some(trouble));
        let tasks = Vec::from_iter(alike().map(|(task, _)| Arc::clone(task)));
        let (view, logs) = (self.view, self.service.spec.logs_command());
        let who = names(view, &tasks);
        let say = |says: String, advice: String| Finding { about: Topic::Route, says, advice };
        let (url, answer) = match trouble {
            Trouble::Answer { url, answer } => (url, answer),
            Trouble::NotYetListening(port) => {
                return say(format!("Nothing listens on {port} in {who} yet."), String::new());
            }
            Trouble::RouteClosed(port) | Trouble::PortClosed(port) => {
                let published =
                    Target::published(self.service).find(|target| *trouble == Trouble::PortClosed(target.port));
                let listeners =
                    Vec::from_iter(alike().filter_map(|(task, observations)| {
                        Some((Arc::clone(task), observations.listeners.as_deref()?))
                    }));
                let found =
                    unreachable(view, &published.unwrap_or(Target::routed(*port)), &listeners).into_iter().next();
                return found
                    .unwrap_or_else(|| say(format!("Port {port} in {who} refuses connections."), String::new()));
            }
        };
        let says = match answer {
            PageAnswer::Status(status @ ..500) => {
                format!("{url} gets the status {status} from {who}, and was served before.")
            }
            PageAnswer::Status(status) => format!("{url} gets the status {status} from {who}."),
            PageAnswer::TimedOut => {
                format!("{url} gets no answer from {who} within {} seconds.", PAGE_TIMEOUT.as_secs())
            }
            PageAnswer::Broken(reason) => {
                let says = format!("{url} gets no valid HTTP answer from {who}: {reason:.200}.");
                let ports =
                    alike().flat_map(|(_, observations)| &observations.answers).filter(|(page, _)| page.url() == *url);
                let port = ports.map(|(page, _)| page.server.port).next().unwrap_or_default();
                return say(
                    says,
                    format!(
                        "Its port {port} may speak another protocol: the label {PORT_LABEL} names the site's port."
                    ),
                );
            }
            PageAnswer::Refused | PageAnswer::Unreachable => {
                let says =
                    format!("Connections from the leader's host to {who} on {} get no answer.", hosts(view, &tasks));
                return say(
                    says,
                    format!("The program may have stopped accepting them. {}", ways::advice(view, &tasks)),
                );
            }
        };
        say(says, format!("See its output with `{logs}`. The label {CHECK_LABEL}=/PATH names another page to check."))
    }

    /// Time for which a new task may show its trouble. Silence is no sign of a mistake: the task may be migrating.
    fn allowance(&self, observations: &Observations) -> Duration {
        let (served, known) = (&self.before.served_ports, &self.before.known_ports);
        let is_expected = |port: u16| {
            port >= FIRST_EPHEMERAL_PORT
                || Target::published(self.service).any(|target| target.port == port)
                || self.site.routed.contains_key(&port)
                || (known.contains(&port) && self.before.default_port != Some(port))
        };
        let of_mistake = match observations.trouble_for(Duration::ZERO) {
            // A gateway waits for its backend with these.
            Some(Trouble::Answer { answer: PageAnswer::Status(502 | 504), .. }) => None,
            Some(Trouble::Answer { answer: PageAnswer::Status(..502), .. }) => Some(WRONG_ANSWER),
            _ if observations.has_started => Some(WRONG_ANSWER),
            Some(Trouble::PortClosed(_))
                if !served.is_empty() && served.values().all(|port| observations.listens_on(*port)) =>
            {
                Some(WRONG_ANSWER)
            }
            Some(Trouble::Answer { answer: PageAnswer::Broken(_), .. }) => Some(WRONG_PORT),
            // Without an earlier task no port is unknown. RabbitMQ opens two others long before that of its site.
            Some(Trouble::RouteClosed(port) | Trouble::PortClosed(port)) if self.before.has_served => {
                observations.listens_in_place_of(*port, is_expected).then_some(WRONG_PORT)
            }
            Some(_) | None => None,
        };
        match of_mistake {
            // The `start_period` of a health check is no excuse: the task has passed that check.
            Some(usual) => update_deadline(&self.service.spec.labels)
                .ok()
                .flatten()
                .unwrap_or(usual)
                .min(longest_start(self.service)),
            None => self.limited(self.patience()),
        }
    }

    /// Outside a release, and after a new image has run on the data, giving up would take nothing back.
    fn patience(&self) -> Duration {
        let is_release = self.release.is_some() && !keeps_new_image(self.view, self.service);
        if is_release || !self.before.has_served { PATIENCE } else { Duration::MAX }
    }

    fn limited(&self, usual: Duration) -> Duration {
        start_allowance(&self.service.spec, usual).min(longest_start(self.service))
    }

    fn stack(&self) -> &str {
        self.service.spec.labels.get(STACK_LABEL).map_or("", String::as_str)
    }

    /// Whether a release has just failed. A present fault may then be that one's, and excuses no other.
    fn follows_failure(&self) -> bool {
        const AFTERMATH: Duration = Duration::from_mins(10);
        self.before.release.as_ref().is_some_and(|last| {
            matches!(last.state, ProofState::Failed { .. }) && self.now.since(last.begun) < AFTERMATH
        })
    }

    fn was_down(&self) -> bool {
        self.before.outage().is_some() && !self.follows_failure() && has_good_revision(self.view, self.service)
    }

    fn is_stack_written(&self) -> bool {
        let Some(rollout) = rollout_of(self.view, self.service) else { return true };
        let wanted = self.view.revision(self.stack(), rollout.revision);
        wanted.is_none_or(|wanted| wanted.content.services.len() == rollout.begun.len())
    }

    /// Time from which errors cannot be blamed on other services of the deploy that are still starting.
    fn stack_settles_at(&self) -> Timestamp {
        let Some(rollout) = rollout_of(self.view, self.service) else { return Timestamp::ZERO };
        let others = self
            .view
            .services_of(self.stack())
            .filter(|other| other.id != self.service.id && !self.view.is_scheduled(&other.spec));
        let is_absent = |other: &Arc<Service>| {
            let census = Census::of(self.view, other);
            !other.spec.mode.is_job()
                && rollout.begun.contains_key(&other.spec.name)
                && census.running == 0
                && census.missing > 0
        };
        if others.into_iter().any(is_absent) {
            return self.now.plus(RELEASE_PERIOD);
        }
        dependencies_ready_at(self.view, self.service).unwrap_or_default()
    }

    /// The time at which the newest task of the stack's lasting services came up.
    fn last_start(&self) -> Timestamp {
        let services = self.view.services_of(self.stack()).filter(|other| !self.view.is_scheduled(&other.spec));
        let tasks = services.flat_map(|other| self.view.tasks_of_service(&other.id));
        tasks.filter(|task| self.view.is_up(task)).map(|task| task.meta.updated_at).max().unwrap_or_default()
    }

    fn prove(&self, begun: Timestamp, window: &Window) -> ProofState {
        let failed = |says: &str, advice: &str, task: Option<&Task>| {
            // A rollback makes the advice to look at the service wrong.
            let is_wrong = |text: &str| text.contains("`docker ") || text.contains("`skep logs ");
            let advice = String::from_iter(advice.split_inclusive(". ").filter(|text| !is_wrong(text)));
            ProofState::Failed {
                reason: format!("{says} {advice}").trim_end().to_owned(),
                task: task.map(|task| task.id.clone()),
            }
        };
        let new = Vec::from_iter(self.tasks.iter().filter(|(task, _)| self.service.is_current(task)));
        if let Some(fault) = self.fault_of_route().filter(|fault| fault.severity != FaultSeverity::Degraded)
            && !self.is_replacing_a_service()
        {
            let is_final =
                fault.severity == FaultSeverity::Down && !new.is_empty() && self.now.since(begun) > RELEASE_PERIOD * 2;
            return if is_final { failed(&fault.says, &fault.advice, None) } else { ProofState::Pending(fault.says) };
        }
        for (task, observations) in &new {
            let State::Troubled { trouble, since, until } = &observations.state else { continue };
            let Finding { says, advice, .. } = self.describe(trouble);
            // A service that is yet to come may be the missing one, unless it waits for this task.
            let may_fail = self.is_stack_written() || task.is_on_probation || self.recovery.is_some();
            // The release may be the cure of an older fault, and gets the whole time to show that.
            let is_inherited = *since < begun && self.release.is_some() && !self.was_down();
            let since = if is_inherited { self.last_start().max(begun) } else { *since };
            let since = since.max(self.recovery.unwrap_or_default());
            let waited = until.since(self.stack_settles_at().max(since));
            if let Some(limit) = self.wait_for_optional_port(trouble, observations) {
                if waited >= limit {
                    continue;
                }
            } else if may_fail && waited >= self.allowance(observations) {
                return failed(
                    &says,
                    &format!("{advice} The label skep.update-deadline gives a slow start more time."),
                    Some(task),
                );
            }
            return ProofState::Pending(if until.since(since) >= RELEASE_PERIOD { says } else { String::new() });
        }
        // A canary's trial has its own comparison.
        if self.view.holding_trial(self.service).is_none()
            && let Some(says) = window.regression()
        {
            return failed(&says, "", new.first().map(|(task, _)| task.as_ref()));
        }
        let is_known = new.iter().all(|(_, observations)| observations.state != State::Unknown);
        if is_known && is_healthy(self.view, self.service) {
            ProofState::Passed
        } else {
            ProofState::Pending(String::new())
        }
    }

    /// Returns how long the proof waits for a port that has served no visitor. Such a port fails no release, because
    /// Compose does not mind it either.
    fn wait_for_optional_port(&self, trouble: &Trouble, observations: &Observations) -> Option<Duration> {
        let is_optional = matches!(trouble, Trouble::PortClosed(_) | Trouble::NotYetListening(_));
        // A port that the last tasks have never opened must not slow every deploy down.
        let limit = if self.before.outage().is_some() { WRONG_ANSWER } else { self.limited(SILENT_START) };
        (is_optional && !self.before.has_served).then(|| limit.min(self.allowance(observations)))
    }

    /// Whether the deploy will remove a service with routes at its end. A renamed one has the same until then.
    fn is_replacing_a_service(&self) -> bool {
        let Some(wanted) = self.view.coming_revision(self.stack()) else { return false };
        self.view.services_of(self.stack()).any(|other| {
            !wanted.content.services.contains_key(&other.spec.name)
                && skep_routes::selection::may_have_routes(&other.spec)
        })
    }
}
