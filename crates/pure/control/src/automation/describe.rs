//! Describes the state of a service's automatic features, such as schedules and autoscaling. The texts appear in
//! `skep explain`, listings, alerts and the dashboard.

use skep_model::Timestamp;
use skep_model::containers::reference::shortened;
use skep_model::data::backup::BackupTarget;
use skep_model::data::backup::policy::SCHEDULE_LABEL;
use skep_model::deploys::automation::canary::{Canary, TrialVerdict};
use skep_model::deploys::automation::cron::{Cron, Run, RunState};
use skep_model::deploys::automation::images::{ImageStage, ImageUpdates};
use skep_model::deploys::automation::placement::PlacementRules;
use skep_model::deploys::automation::scale::{Obstacle, Scale};
use skep_model::deploys::automation::{AutomationRecord, other_tools};
use skep_model::monitoring::overview::{
    AutomationDetail, AutomationFeature, AutomationRow, DecisionRow, ScheduledRunRow,
};
use skep_model::resource::ONLY;
use skep_model::services::service::Service;
use skep_model::size::format_bytes;
use skep_model::time::in_words;
use skep_store::View;

use super::commands::{commands_of, sentence};
use crate::fit::{Relations, named_service};
use crate::pod_quotas;
use crate::routing::Routing;

/// A tag that has moved this often before an image was old enough will probably always do so.
const OUTRUN_LIMIT: u32 = 3;
/// Number of replaced runs in a row from which the job probably never gets its work done.
const REPLACED_LIMIT: usize = 3;

struct Subject<'a> {
    view: &'a View,
    service: &'a Service,
    record: &'a AutomationRecord,
}

/// Returns a row for each feature that the service has.
pub fn describe(view: &View, service: &Service) -> Vec<AutomationRow> {
    let blank = AutomationRecord::default();
    let subject = Subject { view, service, record: view.automation(&service.id).unwrap_or(&blank) };
    let rows = [
        subject.schedule(),
        subject.scale(),
        subject.placement(),
        subject.image(),
        subject.canary(),
        subject.other_tools(),
    ];
    rows.into_iter().flatten().chain(subject.commands()).collect()
}

pub fn detail(view: &View, service: &Service, now: Timestamp) -> AutomationDetail {
    let notes = view.automation(&service.id).into_iter().flat_map(|record| record.notes.iter().rev());
    let decisions = notes.map(|note| DecisionRow {
        time: note.at.whole_seconds().to_string(),
        feature: note.feature.into(),
        decision: note.text.clone(),
    });
    let runs = view.timetable(&service.id).into_iter().flat_map(|timetable| timetable.runs.iter().rev());
    let commands = view.automation(&service.id).and_then(|record| record.commands.as_ref());
    let of_commands = commands.into_iter().flat_map(|stored| stored.runs.iter().rev());
    let of_commands = of_commands.map(|(name, run)| ScheduledRunRow { command: name.clone(), ..run_row(run) });
    let cron = view.policy::<Cron>(&service.spec);
    AutomationDetail {
        features: describe(view, service),
        decisions: decisions.collect(),
        runs: runs.map(run_row).chain(of_commands).collect(),
        is_scheduled: cron.is_some() || !commands_of(view, service).is_empty(),
        upcoming: cron.and_then(|cron| cron.schedule).map_or_else(Vec::new, |schedule| schedule.upcoming(now)),
        has_canary: view.holding_trial(service).is_some_and(|trial| trial.verdict.is_none()),
    }
}

fn run_row(run: &Run) -> ScheduledRunRow {
    let text = |time: Option<Timestamp>| time.map_or_else(String::new, |time| time.to_string());
    ScheduledRunRow {
        run: run.number,
        command: String::new(),
        due: text(run.due),
        started: text(run.iteration.map(|_| run.started_at)),
        ended: text(run.ended_at),
        duration: run.ended_at.map_or_else(String::new, |end| run.duration_until(end)),
        state: run.state.into(),
        reason: run.reason.clone(),
        task: run.task.as_ref().map_or_else(String::new, ToString::to_string),
        node: run.node.clone(),
        exit_code: run.exit_code,
        output: run.output.clone(),
    }
}

fn join<const N: usize>(parts: [Option<String>; N]) -> String {
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}

impl Subject<'_> {
    fn row(
        &self,
        feature: AutomationFeature,
        rule: String,
        state: String,
        problem: Option<String>,
    ) -> Option<AutomationRow> {
        let service = self.service.spec.name.clone();
        Some(AutomationRow { service, feature, rule, state, problem: problem.unwrap_or_default() })
    }

    /// Returns the state of a schedule that `skep stop` has paused.
    fn stopped(&self) -> Option<String> {
        self.view.is_stopped(&self.service.id).then(|| "stopped".to_owned())
    }

    fn schedule(&self) -> Option<AutomationRow> {
        let cron = self.view.policy::<Cron>(&self.service.spec)?;
        let rule = cron.schedule.map_or_else(|| "only on request".to_owned(), |schedule| schedule.to_string());
        let blank = Default::default();
        let timetable = self.record.timetable.as_ref().unwrap_or(&blank);
        let last = timetable.last_started().map(|run| format!("run {} {}", run.number, run.state.as_str()));
        let next = self.stopped().or_else(|| timetable.next_due.map(|due| format!("next at {due}")));
        let state = join([last.or_else(|| Some("no run yet".to_owned())), next]);
        let judged = timetable
            .runs
            .iter()
            .rfind(|run| matches!(run.state, RunState::Succeeded | RunState::Failed | RunState::Missed));
        let is_stuck = |run: &&Run| {
            timetable.runs.last().is_some_and(|last| last.started_at.since(run.started_at) > cron.deadline)
        };
        let ended = timetable.runs.iter().rev().filter(|run| run.ended_at.is_some());
        let is_always_replaced = ended.take_while(|run| run.state == RunState::Replaced).count() >= REPLACED_LIMIT;
        let problem = match (judged, timetable.running().filter(is_stuck)) {
            (Some(Run { state: RunState::Failed, number, reason, .. }), _) => {
                let name = &self.service.spec.name;
                Some(format!("Run {number} failed: {reason}. See `skep schedule logs {name} {number}`."))
            }
            (Some(Run { state: RunState::Missed, number, reason, .. }), _) => {
                Some(format!("Run {number} was missed: {reason}."))
            }
            (_, Some(Run { number, .. })) => {
                Some(format!("Run {number} has not ended, so later ones are skipped. skep.cron.timeout limits a run."))
            }
            _ if is_always_replaced => Some("No recent run has ended before the next one replaced it.".to_owned()),
            _ => timetable
                .was_reset
                .then(|| "A wrong clock has reset the schedule. Check the managers' clocks.".to_owned()),
        };
        self.row(AutomationFeature::Schedule, rule, state, problem)
    }

    fn commands(&self) -> Option<AutomationRow> {
        let commands = commands_of(self.view, self.service);
        commands.first_key_value()?;
        let rules = Vec::from_iter(commands.iter().map(|(name, command)| format!("{name} {}", command.schedule)));
        let runs = || self.record.commands.iter().flat_map(|stored| stored.runs.iter().rev());
        let last = runs().next().map(|(name, run)| format!("run {} of {name} {}", run.number, run.state.as_str()));
        let is_judged = |run: &Run| !matches!(run.state, RunState::Running | RunState::Skipped);
        let mut judged = commands.keys().filter_map(|name| runs().find(|(own, run)| own == name && is_judged(run)));
        let problem = judged.find(|(_, run)| run.state != RunState::Succeeded).map(|(name, run)| sentence(name, run));
        self.row(
            AutomationFeature::Schedule,
            rules.join(", "),
            join([last.or_else(|| Some("no run yet".to_owned())), self.stopped()]),
            problem,
        )
    }

    /// Returns the problem of a feature that needs the proxy's counts.
    fn unrouted(&self) -> Option<String> {
        let is_routed = Routing::of(self.view).services.contains_key(&self.service.id);
        (!is_routed).then(|| "skep's proxy has no route to the service, so it counts none of its requests.".to_owned())
    }

    fn scale(&self) -> Option<AutomationRow> {
        let scale = self.view.policy::<Scale>(&self.service.spec)?;
        let rule = join([
            Some(format!("{} to {} tasks", scale.min, scale.max)),
            scale.cpu.map(|cores| format!("{cores} cores each")),
            scale.memory.map(|bytes| format!("{} of memory each", format_bytes(bytes))),
            scale.requests.map(|requests| format!("{requests} requests each")),
        ]);
        let state = match self.view.scaled_count(self.service)? {
            0 => "asleep".to_owned(),
            count => format!("{count} wanted"),
        };
        let obstacle = self.record.scaling.and_then(|scaling| scaling.obstacle).map(|obstacle| match obstacle {
            Obstacle::AtMaximum if pod_quotas::room(self.view, self.service) == 0 => {
                "The load needs more pods than the ResourceQuota of the namespace allows.".to_owned()
            }
            Obstacle::AtMaximum => format!("The load needs more than the {} tasks that skep.scale allows.", scale.max),
            Obstacle::Unmeasured => "A host or a task reports no load, so the service is not scaled down.".to_owned(),
        });
        let unrouted = if scale.needs_proxy() { self.unrouted() } else { None };
        self.row(AutomationFeature::Scale, rule, state, unrouted.or(obstacle))
    }

    fn placement(&self) -> Option<AutomationRow> {
        let Self { view, service, record } = *self;
        let rules = view.policy::<PlacementRules>(&service.spec)?;
        let names =
            |word: &str, names: &[String]| (!names.is_empty()).then(|| format!("{word} {}", names.join(" and ")));
        let rule = join([
            rules.rebalance.map(|time| format!("rebalance after {}", in_words(time))),
            names("with", &rules.with),
            names("apart from", &rules.apart),
            (rules.priority != 0).then(|| format!("priority {}", rules.priority)),
        ]);
        let host = |id| view.node(id).map(|node| &node.description.hostname);
        let moves = record.moves.as_ref().filter(|moves| moves.spec_version == service.spec_version);
        let target = moves.and_then(|moves| host(&moves.current.as_ref()?.to));
        let state = target.map_or_else(|| "no task moves".to_owned(), |host| format!("a task moves to {host}"));

        let relation = Relations::of(view).get(&service.id)?.clone();
        let has_affinity = !rules.with.is_empty() || !rules.apart.is_empty();
        let mut running = view.tasks_of_service(&service.id).filter(|task| task.is_wanted() && task.is_ready());
        let mut named = rules.with.iter().chain(&rules.apart);
        let problem = if let Some(name) = named.find(|name| named_service(view, service, name).is_none()) {
            Some(format!("Its placement names {name}, which is no service. One outside the stack is written /NAME."))
        } else if let Some(task) =
            running.find(|task| has_affinity && target.is_none() && relation.is_broken_by(view, task))
        {
            let obstacle = "It stays while no other node fits, or if it has data";
            Some(format!("The node of {} breaks skep.place.with or skep.place.apart. {obstacle}.", task.slot_name()))
        } else {
            let failed = moves.and_then(|moves| moves.failed_on.iter().find_map(host));
            failed.map(|host| format!("A move to {host} has failed. The next update of the service allows another."))
        };
        self.row(AutomationFeature::Placement, rule, state, problem)
    }

    fn image(&self) -> Option<AutomationRow> {
        let policy = self.view.policy::<ImageUpdates>(&self.service.spec)?;
        let rule = join([
            Some(policy.schedule.to_string()),
            policy.tags.map(|range| format!("tags {range}")),
            (!policy.min_age.is_zero()).then(|| format!("after {}", in_words(policy.min_age))),
            policy.only_notifies.then(|| "notify only".to_owned()),
        ]);
        let Some(watch) = &self.record.image else {
            return self.row(AutomationFeature::Image, rule, "not checked yet".to_owned(), None);
        };
        let candidate =
            watch.candidate.as_ref().map(|found| (shortened(&found.image), found.first_seen.whole_seconds()));
        let state = match (&watch.stage, &candidate) {
            (_, None) if !watch.error.is_empty() => "unknown".to_owned(),
            (_, None) if watch.newest.is_empty() => "not checked since its image changed".to_owned(),
            (_, None) => format!("nothing to install at {}", watch.checked_at.whole_seconds()),
            (ImageStage::Watching, Some((name, since))) => format!("{name} is known since {since}"),
            (ImageStage::Fetching(_), Some((name, _))) => format!("pulling {name}"),
            (ImageStage::BackingUp(_), Some((name, _))) => format!("backing up before {name}"),
            (ImageStage::Installing(_), Some((name, _))) => format!("installing {name}"),
        };
        let problem = match candidate {
            _ if !watch.error.is_empty() => Some(format!("The registry could not be asked: {}.", watch.error)),
            _ if !watch.failure.is_empty() => Some(watch.failure.clone()),
            Some((name, _)) if policy.only_notifies => Some(format!("The registry has a newer image: {name}.")),
            Some(_) if watch.outrun >= OUTRUN_LIMIT => Some(format!(
                "The tag has moved {} times before an image was old enough. Lower skep.image.min-age.",
                watch.outrun
            )),
            Some(_) | None => None,
        };
        self.row(AutomationFeature::Image, rule, state, problem)
    }

    fn canary(&self) -> Option<AutomationRow> {
        let policy = self.view.policy::<Canary>(&self.service.spec)?;
        let rule = format!("{}% for {}", policy.percent, in_words(policy.duration));
        let (state, failure) = match self.record.trial.as_ref().map(|trial| (&trial.verdict, trial)) {
            None | Some((Some(TrialVerdict::Superseded), _)) => ("waits for an update".to_owned(), None),
            Some((None, trial)) => (format!("on trial: {}", trial.counts), None),
            Some((Some(TrialVerdict::Passed), _)) => ("the last one passed".to_owned(), None),
            Some((Some(TrialVerdict::Failed(reason)), trial)) => {
                // The next change of the spec clears the status: a person has seen to it.
                let stands = self.service.update_status.is_some() && self.service.spec_version <= trial.spec_version;
                ("the last one failed".to_owned(), stands.then(|| format!("The canary failed: {reason}.")))
            }
        };
        self.row(AutomationFeature::Canary, rule, state, failure.or_else(|| self.unrouted()))
    }

    fn other_tools(&self) -> Option<AutomationRow> {
        const FEATURE: AutomationFeature = AutomationFeature::OtherTools;
        let Self { view, service, .. } = *self;
        if let Some(tool) = other_tools::tool_of(&service.spec).filter(|_| view.replaces_other_tools()) {
            view.tasks_of_service(&service.id).find(|task| task.is_live())?;
            let advice = match tool {
                other_tools::BACKUP_TOOL => "Remove this service when `skep volume ls` shows a backup of each volume",
                "ofelia" => "Give each job in its own labels or file a service with skep.cron, then remove this one",
                _ => "Remove this service",
            };
            let problem = format!("{tool} still runs, and skep reads its labels, too, so both act. {advice}.");
            return self.row(FEATURE, tool.to_owned(), "runs beside skep".to_owned(), Some(problem));
        }
        let (first, _) = other_tools::labels_of(&service.spec).next()?;
        if !view.replaces_other_tools() {
            return self.row(FEATURE, first.to_owned(), "not read: automation.other-tools is off".to_owned(), None);
        }
        match other_tools::translate(&service.spec) {
            Err(error) => {
                self.row(FEATURE, first.to_owned(), "invalid".to_owned(), Some(format!("In this service, {error}.")))
            }
            Ok(translation) if translation.backup.is_some() && !self.has_scheduled_backup() => {
                let problem = "It has labels of docker-volume-backup, but skep has no target or no schedule for its \
                               volumes. Run `skep backup target set` with --schedule.";
                self.row(FEATURE, first.to_owned(), "no backup is scheduled".to_owned(), Some(problem.to_owned()))
            }
            Ok(translation) => {
                let unused = translation.unused.keys().next()?;
                self.row(
                    FEATURE,
                    (*unused).to_owned(),
                    format!("not carried out: {}", translation.unused_in_words()?),
                    None,
                )
            }
        }
    }

    /// The value `off` counts, too: the user has decided.
    fn has_scheduled_backup(&self) -> bool {
        let spec = &self.service.spec;
        let of_volumes = spec.task.mounts().filter_map(|mount| Some(&mount.volume.as_ref()?.labels));
        let has_label = of_volumes.chain([&spec.labels]).any(|labels| labels.contains_key(SCHEDULE_LABEL));
        self.view.get::<BackupTarget>(ONLY).is_some_and(|target| has_label || target.spec.schedule.is_some())
    }
}
