//! Translates the labels of third-party tools for Docker Swarm, such as schedulers and image updaters, into skep's own
//! automation labels.

use std::collections::BTreeMap;

use super::commands::{MAX_COMMANDS, ScheduledCommand};
use super::{cron, images, rules, scale};
use crate::Labels;
use crate::containers::reference::Reference;
use crate::data::backup::{BackupCommand, BackupCommands, Policy};
use crate::data::volume::mounts::has_mount_with_home;
use crate::error::{Invalid, invalid};
use crate::services::service::ServiceSpec;
use crate::text::parse_go_bool;

pub const BACKUP_TOOL: &str = "docker-volume-backup";
/// The beginnings of the tools' labels.
const PREFIXES: [&str; 12] = [
    "docker-volume-backup.",
    "swarm.cronjob.",
    "ofelia.",
    "shepherd.",
    "gantry.",
    "com.centurylinklabs.watchtower.",
    "io.containers.autoupdate",
    "wud.",
    "diun.",
    "orbiter",
    "swarm.autoscaler",
    "autoscale",
];
/// The last parts of the image names of the tools that would act beside skep.
const IMAGES: [&str; 8] = [
    BACKUP_TOOL,
    "swarm-cronjob",
    "ofelia",
    "shepherd",
    "gantry",
    "watchtower",
    "docker-swarm-autoscaler",
    "swarm-autoscaler",
];
/// Reasons why a label is not carried out, by its beginning. The first that matches counts.
const REASONS: [(&str, &str); 8] = [
    ("orbiter", "Orbiter's labels have neither bounds nor a target, so use skep.scale"),
    ("ofelia.job-run.", NEEDS_A_SERVICE),
    ("ofelia.job-service-run.", NEEDS_A_SERVICE),
    ("ofelia.job-local.", NEEDS_A_SERVICE),
    ("ofelia.job-exec.", "a job needs ofelia.enabled=true, and runs only in the service that has its labels"),
    (
        "docker-volume-backup.stop-",
        "only the writers of a volume with a home are paused, and not for a live backup or a hook",
    ),
    (
        "docker-volume-backup.",
        "only archive-pre, archive-post and copy-post run, in the writers of a volume with a home",
    ),
    ("autoscale.", "one target of CPU decides both directions, and memory does not count"),
];
const NEEDS_A_SERVICE: &str = "a label creates no container, so give the job a service with skep.cron";
/// Use of a core at which both autoscalers add a task by default.
const DEFAULT_CPU_PERCENT: f64 = 85.0;
const MAX_NAME_BYTES: usize = 100;

pub struct Translation<'a> {
    /// The service's labels, with skep's added. One of skep's that the service has goes first.
    pub labels: Labels,
    /// By name.
    pub commands: BTreeMap<&'a str, ScheduledCommand>,
    /// `Some` if the service has labels of docker-volume-backup, and a volume that skep can back up.
    pub backup: Option<BackupCommands>,
    /// The tools' labels that are not carried out.
    pub unused: BTreeMap<&'a str, &'a str>,
}

/// Returns the name of the tool that the service runs, if it is one that skep replaces.
pub fn tool_of(spec: &ServiceSpec) -> Option<&'static str> {
    let image = &spec.task.container.image;
    let is_named =
        |tool: &&str| image.parse::<Reference>().is_ok_and(|name| name.path.rsplit('/').next() == Some(tool));
    IMAGES.into_iter().filter(|tool| image.contains(tool)).find(is_named)
}

/// Returns the tools' labels on a service and on its containers.
pub fn labels_of(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &str)> {
    let all = spec.task.container.labels.iter().chain(&spec.labels);
    let known = all.filter(|(key, _)| PREFIXES.iter().any(|prefix| key.starts_with(prefix)));
    known.map(|(key, value)| (key.as_str(), value.as_str()))
}

pub fn translate(spec: &ServiceSpec) -> Result<Translation<'_>, Invalid> {
    let mut translation = Translation {
        labels: spec.labels.clone(),
        commands: BTreeMap::new(),
        backup: None,
        unused: labels_of(spec).collect(),
    };
    // swarm-cronjob does not know the modes of jobs.
    if !spec.mode.is_job() {
        translation.schedule();
    }
    translation.scale();
    translation.image();
    translation.backup(spec)?;
    // A service that runs only now and then has no task to run a command in.
    if !spec.mode.is_job() && !translation.labels.contains_key(cron::LABEL) {
        translation.commands()?;
    }
    match rules::check(spec, &translation.labels) {
        Ok(()) => Ok(translation),
        Err(Invalid(reason)) => Err(Invalid(format!("the labels of another tool cannot be carried out: {reason}"))),
    }
}

fn command_words(label: &str, command: &str) -> Result<Vec<String>, Invalid> {
    let words = shlex::split(command).filter(|words| !words.is_empty());
    words.ok_or_else(|| Invalid(format!("label {label}: must be a command, with all its quotes closed")))
}

/// Ofelia takes one variable, or a JSON list of them.
fn variables(label: &str, text: &str) -> Result<Vec<String>, Invalid> {
    let list = if text.starts_with('[') { serde_json::from_str(text).ok() } else { Some(vec![text.to_owned()]) };
    list.filter(|list| list.iter().all(|variable| variable.find('=') > Some(0)))
        .ok_or_else(|| Invalid(format!(r#"label {label}: must be NAME=value, or a list such as ["A=1", "B=2"]"#)))
}

impl<'a> Translation<'a> {
    /// Names the labels that are not carried out, with the reasons. Returns `None` if there are none.
    pub fn unused_in_words(&self) -> Option<String> {
        let mut by_reason = BTreeMap::<&str, Vec<&str>>::new();
        for key in self.unused.keys() {
            let known = REASONS.iter().find(|(beginning, _)| key.starts_with(beginning));
            let reason = known.map_or("see docs/reference/other-tools.md", |(_, reason)| reason);
            by_reason.entry(reason).or_default().push(key);
        }
        let groups = by_reason.iter().map(|(reason, keys)| format!("{:.300} ({reason})", keys.join(", ")));
        (!by_reason.is_empty()).then(|| Vec::from_iter(groups).join("; "))
    }

    fn take(&mut self, key: &str) -> Option<&'a str> {
        self.unused.remove(key)
    }

    /// A value that is no boolean stays among the unused labels.
    fn switch(&mut self, key: &str) -> Option<bool> {
        let is_on = parse_go_bool(self.unused.get(key)?)?;
        self.unused.remove(key);
        Some(is_on)
    }

    fn is_on(&mut self, key: &str) -> bool {
        self.switch(key) == Some(true)
    }

    fn set(&mut self, key: &str, value: &str) {
        self.labels.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }

    fn schedule(&mut self) {
        if !self.is_on("swarm.cronjob.enable") {
            return;
        }
        let schedule = self.take("swarm.cronjob.schedule").unwrap_or_default();
        self.set(cron::LABEL, schedule);
        let overlap = if self.is_on("swarm.cronjob.skip-running") { "skip" } else { "replace" };
        self.set(cron::OVERLAP_LABEL, overlap);
        if let Some(replicas) = self.take("swarm.cronjob.replicas").filter(|replicas| *replicas != "1") {
            self.set(cron::TASKS_LABEL, replicas);
        }
        if self.is_on("swarm.cronjob.query-registry") {
            self.set(images::LABEL, "@every 5m");
        }
        // Tasks always get the service's credentials, and the tool writes the other label itself.
        self.take("swarm.cronjob.registry-auth");
        self.take("swarm.cronjob.scaledown");
    }

    fn commands(&mut self) -> Result<(), Invalid> {
        if !self.is_on("ofelia.enabled") {
            return Ok(());
        }
        let names =
            self.unused.keys().filter_map(|key| key.strip_prefix("ofelia.job-exec.")?.strip_suffix(".schedule"));
        for name in Vec::from_iter(names) {
            if self.commands.len() == MAX_COMMANDS || name.len() > MAX_NAME_BYTES {
                return invalid(format!(
                    "ofelia.job-exec takes {MAX_COMMANDS} jobs, with names of up to {MAX_NAME_BYTES} bytes"
                ));
            }
            let key = |part: &str| format!("ofelia.job-exec.{name}.{part}");
            // The command would run in the wrong place.
            if self.unused.contains_key(key("container").as_str()) {
                continue;
            }
            let [schedule, command, user] = ["schedule", "command", "user"].map(|part| self.take(&key(part)));
            let schedule = schedule.unwrap_or_default().parse();
            let schedule =
                schedule.map_err(|Invalid(reason)| Invalid(format!("label {}: {reason}", key("schedule"))))?;
            let words = command_words(&key("command"), command.unwrap_or_default())?;
            let env =
                self.take(&key("environment")).map_or(Ok(Vec::new()), |text| variables(&key("environment"), text))?;
            let tty = self.is_on(&key("tty"));
            // Runs of one command never overlap.
            self.unused.retain(|label, value| *label != key("no-overlap") || parse_go_bool(value) != Some(true));
            self.commands
                .insert(name, ScheduledCommand { schedule, words, user: user.unwrap_or("root").to_owned(), env, tty });
        }
        Ok(())
    }

    fn backup(&mut self, spec: &ServiceSpec) -> Result<(), Invalid> {
        if !self.unused.keys().any(|key| key.starts_with(BACKUP_TOOL)) || !has_mount_with_home(spec) {
            return Ok(());
        }
        let none = Labels::new();
        let of_volumes = spec.task.mounts().filter_map(|mount| Some(&mount.volume.as_ref()?.labels));
        let mut policies = of_volumes.chain([&none]).flat_map(|volume| Policy::of(volume, &spec.labels));
        if policies.all(|policy| !policy.is_live && policy.hook.is_none()) {
            self.take("docker-volume-backup.stop-during-backup");
        }
        // It chooses among several instances of the tool. Here the service's volumes choose the backup.
        self.take("docker-volume-backup.exec-label");
        self.backup = Some(BackupCommands {
            before: self.backup_command("archive-pre")?,
            after: self.backup_command("archive-post")?,
            after_success: self.backup_command("copy-post")?,
        });
        Ok(())
    }

    fn backup_command(&mut self, step: &str) -> Result<Option<BackupCommand>, Invalid> {
        let label = format!("{BACKUP_TOOL}.{step}");
        let Some(command) = self.take(&label) else { return Ok(None) };
        let user = self.take(&format!("{label}.user")).unwrap_or_default().to_owned();
        Ok(Some(BackupCommand { words: command_words(&label, command)?, user, label }))
    }

    fn scale(&mut self) {
        let bounds = if self.is_on("swarm.autoscaler") {
            ["swarm.autoscaler.minimum", "swarm.autoscaler.maximum"]
        } else if self.is_on("autoscale") {
            ["autoscale.minimum_replicas", "autoscale.maximum_replicas"]
        } else {
            return;
        };
        let [min, max] = bounds.map(|key| self.take(key));
        // Nothing would wake such a service.
        let min = min.filter(|min| *min != "0").unwrap_or("1");
        self.set(scale::LABEL, &format!("{min}..{}", max.unwrap_or_default()));
        let threshold = self.take("autoscale.cpu_upscale_threshold");
        let percent =
            threshold.map_or(Ok(DEFAULT_CPU_PERCENT), |text| text.trim_end_matches('%').parse().or(Err(text)));
        self.set(scale::CPU_LABEL, &percent.map_or_else(str::to_owned, |percent| (percent / 100.0).to_string()));
    }

    fn image(&mut self) {
        let is_shepherds = self.is_on("shepherd.enable");
        // Gantry takes every service that is not excluded. skep takes none that has not asked.
        let is_gantrys = self.switch("gantry.services.excluded") == Some(false);
        let may_pull = !self.is_on("com.centurylinklabs.watchtower.no-pull");
        let is_watchtowers = self.is_on("com.centurylinklabs.watchtower.enable") && may_pull;
        let is_only_monitored = self.is_on("com.centurylinklabs.watchtower.monitor-only") && may_pull;
        let is_podmans = self.unused.get("io.containers.autoupdate") == Some(&"registry");
        if is_podmans {
            self.take("io.containers.autoupdate");
        }
        let is_watched = [self.is_on("wud.watch"), self.is_on("diun.enable")].contains(&true);
        let updates = is_shepherds || is_gantrys || is_podmans || (is_watchtowers && !is_only_monitored);
        if self.labels.contains_key(images::LABEL) || !(updates || is_watched || is_only_monitored) {
            return;
        }
        // skep always compares digests.
        self.unused.retain(|key, value| *key != "wud.watch.digest" || parse_go_bool(value) != Some(true));
        self.set(images::LABEL, if is_shepherds { "@every 5m" } else { "@daily" });
        self.set(images::ACTION_LABEL, if updates { "update" } else { "notify" });
    }
}
