//! Reads the labels that say when and how a volume is backed up, and whether a second node keeps a standby copy of it.
//!
//! Each label may be on the volume or on a service that writes to it. The label on the volume takes precedence.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Retention, exclusions};
use crate::data::volume::database::{self, Database};
use crate::data::volume::mounts::{FOLDERS_LABEL, HomedMount, has_mount_with_home, written_with_home};
use crate::data::volume::replication::labels::COPIES_LABEL;
use crate::error::{Invalid, invalid};
use crate::schedule::Schedule;
use crate::services::service::ServiceSpec;
use crate::services::stop_after::{STOP_AFTER_LABEL, stop_after};
use crate::services::task::Mount;
use crate::time::duration_within;
use crate::{Labels, ServiceId};

pub const SCHEDULE_LABEL: &str = "skep.backup";
pub const KEEP_LABEL: &str = "skep.backup.keep";
pub const CONSISTENCY_LABEL: &str = "skep.backup.consistency";
/// The value of [`CONSISTENCY_LABEL`] with which a known database is dumped. A snapshot of such a dump has it, too.
pub const DUMP: &str = "dump";
pub const HOOK_LABEL: &str = "skep.backup.hook";
pub const HOOK_FILE_LABEL: &str = "skep.backup.hook.file";
pub const LOAD_LABEL: &str = "skep.backup.hook.load";
pub const MAX_PAUSE_LABEL: &str = "skep.volume.max-pause";
pub const STANDBY_LABEL: &str = "skep.volume.standby";
pub const PROMOTE_LABEL: &str = "skep.volume.standby.promote";
pub const LABELS: [&str; 9] = [
    LOAD_LABEL,
    SCHEDULE_LABEL,
    KEEP_LABEL,
    CONSISTENCY_LABEL,
    HOOK_LABEL,
    HOOK_FILE_LABEL,
    MAX_PAUSE_LABEL,
    STANDBY_LABEL,
    PROMOTE_LABEL,
];

pub const DEFAULT_MAX_PAUSE: Duration = Duration::from_secs(30);
const DEFAULT_HOOK_FILE: &str = "dump";
const MAX_HOOK_BYTES: usize = 4096;
const SECOND: Duration = Duration::from_secs(1);

/// The labels of one mount of a volume. `None` stands for a label that is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// True if the volume is left out of scheduled backups, and of those of its group members.
    pub is_off: bool,
    pub schedule: Option<Schedule>,
    pub retention: Option<Retention>,
    pub is_live: bool,
    /// True if `hook` and `load` are skep's own commands for the database.
    pub is_dump: bool,
    pub hook: Option<String>,
    pub hook_file: Option<String>,
    /// The command that reads the hook's dump back.
    pub load: Option<String>,
    pub max_pause: Option<Duration>,
    /// Time between the rounds of a standby.
    pub standby: Option<Duration>,
    pub is_standby_off: bool,
    /// Greatest age of a standby that is promoted without a user.
    pub promote_within: Option<Duration>,
    /// The paths from the volume's root that are left out.
    pub excluded: BTreeSet<String>,
}

/// The way in which a backup is made consistent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Method {
    /// The volume's writers are frozen, for at most this time.
    Paused {
        max_pause: Duration,
    },
    Live,
    /// `sh -c COMMAND` runs in the task of `service` that mounts the volume. Its output is stored as one file.
    Hook {
        service: ServiceId,
        command: String,
        file_name: String,
    },
}

impl Policy {
    pub fn of(volume: &Labels, service: &Labels) -> Result<Self, Invalid> {
        let labels = Layers { volume, service, inherits_hook: !volume.contains_key(CONSISTENCY_LABEL) };
        if labels.get(HOOK_LABEL).is_some() && labels.get(CONSISTENCY_LABEL).is_some() {
            return invalid(format!("the labels {HOOK_LABEL} and {CONSISTENCY_LABEL} exclude each other: remove one"));
        }
        if labels.get(PROMOTE_LABEL).is_some() && labels.get(COPIES_LABEL) == Some("2") {
            return invalid(format!(
                "label {PROMOTE_LABEL} would give up writes that {COPIES_LABEL}=2 keeps: remove one of them"
            ));
        }
        for (key, needed) in [(HOOK_FILE_LABEL, HOOK_LABEL), (LOAD_LABEL, HOOK_LABEL), (PROMOTE_LABEL, STANDBY_LABEL)] {
            if labels.get(key).is_some() && labels.get(needed).is_none() {
                return invalid(format!("label {key} has no effect without {needed}: add that"));
            }
        }
        Self::read(&labels)
    }

    /// The policy of one mount. The service's hook counts only for the mount that has the database.
    pub fn of_mount(spec: &ServiceSpec, mount: &HomedMount) -> Result<Self, Invalid> {
        let has_hook = matches!(hook_candidates(spec)[..], [only] if only.target == mount.target);
        let inherits_hook = has_hook || mount.labels.contains_key(HOOK_LABEL);
        let layers = Layers { volume: &mount.labels, service: &spec.labels, inherits_hook };
        let mut policy = Self::read(&layers)?;
        policy.excluded = exclusions::of_mount(spec, mount);
        if policy.excluded.remove("") {
            (policy.is_off, policy.schedule) = (true, None);
        }
        let container = &spec.task.container;
        if layers.get(CONSISTENCY_LABEL) == Some(DUMP)
            && let Some(database) = Database::of(container)
            && database.data_mount().is_some_and(|index| container.mounts[index].target == mount.target)
        {
            (policy.hook, policy.load) = (Some(database.dump_command()), Some(database.load_command()));
            policy.is_dump = true;
        }
        Ok(policy)
    }

    fn read(labels: &Layers<'_>) -> Result<Self, Invalid> {
        let is_off = labels.get(SCHEDULE_LABEL) == Some("off");
        Ok(Self {
            is_off,
            schedule: if is_off { None } else { labels.read(SCHEDULE_LABEL, str::parse)? },
            retention: labels.read(KEEP_LABEL, str::parse)?,
            is_live: labels.read(CONSISTENCY_LABEL, is_live)?.unwrap_or(false),
            is_dump: false,
            hook: labels.read(HOOK_LABEL, hook)?,
            hook_file: labels.read(HOOK_FILE_LABEL, file_name)?,
            load: labels.read(LOAD_LABEL, hook)?,
            is_standby_off: labels.get(STANDBY_LABEL) == Some("off"),
            max_pause: labels.duration(MAX_PAUSE_LABEL, Duration::from_mins(10), "1s to 10m, such as 30s")?,
            standby: match labels.get(STANDBY_LABEL) {
                Some("off") => None,
                _ => labels.duration(STANDBY_LABEL, Duration::from_hours(24), "1s to 24h, such as 1m, or off")?,
            },
            promote_within: labels.duration(PROMOTE_LABEL, Duration::from_hours(168), "1s to 168h, such as 5m")?,
            excluded: BTreeSet::new(),
        })
    }

    /// `service` is the one whose mount has this policy.
    pub fn method(&self, service: &ServiceId) -> Method {
        match &self.hook {
            Some(command) => Method::Hook {
                service: service.clone(),
                command: command.clone(),
                file_name: self.hook_file.as_deref().unwrap_or(DEFAULT_HOOK_FILE).to_owned(),
            },
            None if self.is_live => Method::Live,
            None => Method::Paused { max_pause: self.max_pause.unwrap_or(DEFAULT_MAX_PAUSE) },
        }
    }
}

/// Checks the labels of a service and of its volumes.
pub fn check(spec: &ServiceSpec) -> Result<(), Invalid> {
    exclusions::check(spec)?;
    let none = Labels::new();
    let of_volumes = spec.task.mounts().filter_map(|mount| Some(&mount.volume.as_ref()?.labels));
    for volume in of_volumes.chain([&none]) {
        crate::labels::check(crate::labels::Object::Volume, volume)?;
        check_promotion(&Policy::of(volume, &spec.labels)?, stop_after(&spec.labels)?)?;
    }
    let has_database = Database::of(&spec.task.container).and_then(Database::data_mount).is_some();
    if spec.labels.get(CONSISTENCY_LABEL).is_some_and(|value| value == DUMP) && !has_database {
        return invalid(format!(
            "label {CONSISTENCY_LABEL}={DUMP}: the service runs no PostgreSQL, MariaDB, MySQL, MongoDB or Redis with a \
             mount for its data; {HOOK_LABEL} names the command for any other program"
        ));
    }
    if let Some(variable) = Database::of(&spec.task.container).and_then(Database::random_password_variable)
        && asks_for_dump(spec)
    {
        return invalid(format!(
            "label {CONSISTENCY_LABEL}={DUMP}: a dump needs root's password, which {variable} keeps unknown; set a root \
             password in its place, or remove the label"
        ));
    }
    if let [one, other, ..] = hook_candidates(spec)[..] {
        return invalid(format!(
            "label {HOOK_LABEL}: the service writes to {} and {}, and a dump replaces the backup of only one; put the \
             label on the database's volume",
            one.source, other.source
        ));
    }
    match LABELS.into_iter().find(|key| spec.labels.get(*key).is_some_and(|value| value != "off")) {
        Some(key) if written_with_home(spec).next().is_none() => invalid(format!(
            "label {key} has no effect, because the service writes to no volume that has a home: mount a named local \
             volume, or list a folder of the host in the label {FOLDERS_LABEL}"
        )),
        Some(key) if !has_mount_with_home(spec) => invalid(format!(
            "several replicas would write to one volume, or to a copy of it on each node, which the label {key} cannot \
             back up: keep one replica, or give each its own volume with {{{{.Task.Slot}}}} in the name"
        )),
        Some(_) | None => Ok(()),
    }
}

/// Whether the service or one of its volumes asks for skep's own dump, which an older manager does not know.
pub fn asks_for_dump(spec: &ServiceSpec) -> bool {
    let of_volumes = spec.task.mounts().filter_map(|mount| Some(&mount.volume.as_ref()?.labels));
    of_volumes.chain([&spec.labels]).any(|labels| labels.get(CONSISTENCY_LABEL).is_some_and(|value| value == DUMP))
}

/// The mounts whose data a hook on the service may dump: one for each volume or folder, and of a known database only
/// those with its data.
fn hook_candidates(spec: &ServiceSpec) -> Vec<&Mount> {
    if !spec.labels.contains_key(HOOK_LABEL) {
        return Vec::new();
    }
    let has_own_method = |labels: &Labels| {
        labels.contains_key(HOOK_LABEL)
            || labels.contains_key(CONSISTENCY_LABEL)
            || labels.get(SCHEDULE_LABEL).is_some_and(|value| value == "off")
    };
    let mut mounts = Vec::from_iter(written_with_home(spec));
    let of_database = BTreeSet::from_iter(spec.task.containers().flat_map(database::mounts).map(|mount| &mount.source));
    mounts.retain(|mount| of_database.is_empty() || of_database.contains(&mount.source));
    // The `VOLUME` of PostgreSQL 18 lies around the mount of earlier versions, and then stays empty.
    let container = &spec.task.container;
    let data = Database::of(container).and_then(Database::data_mount).map(|index| &container.mounts[index]);
    mounts.retain(|mount| {
        data.is_none_or(|data| data == *mount) || !crate::services::extras::volumes::is_of_image(spec, mount)
    });
    let mut seen = BTreeSet::new();
    mounts.retain(|mount| seen.insert(&mount.source));
    mounts.retain(|mount| !mount.volume.as_ref().is_some_and(|volume| has_own_method(&volume.labels)));
    mounts
}

/// The old task may write until `stop_after` has passed, so that time counts towards the standby's age.
fn check_promotion(policy: &Policy, stop_after: Option<Duration>) -> Result<(), Invalid> {
    match (policy.promote_within.zip(policy.standby), stop_after) {
        (Some(_), None) => invalid(format!(
            "label {PROMOTE_LABEL} needs {STOP_AFTER_LABEL} on the service, so that the old task has surely stopped"
        )),
        (Some((age, every)), Some(stop_after)) if age <= every + stop_after => invalid(format!(
            "label {PROMOTE_LABEL}: no standby would be that young; give more than {STANDBY_LABEL} and \
             {STOP_AFTER_LABEL} together"
        )),
        (Some(_), Some(_)) | (None, _) => Ok(()),
    }
}

/// Labels in the order in which they count.
struct Layers<'a> {
    volume: &'a Labels,
    service: &'a Labels,
    /// False if the service's labels about a hook do not count.
    inherits_hook: bool,
}

impl Layers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        let inherited = self.service.get(key).filter(|_| self.inherits_hook || !key.starts_with(HOOK_LABEL));
        self.volume.get(key).or(inherited).map(String::as_str)
    }

    fn read<T>(&self, key: &str, parse: impl Fn(&str) -> Result<T, Invalid>) -> Result<Option<T>, Invalid> {
        let Some(text) = self.get(key) else { return Ok(None) };
        parse(text).map(Some).map_err(|problem| Invalid(format!("label {key}={text:.200}: {problem}")))
    }

    fn duration(&self, key: &str, longest: Duration, range: &str) -> Result<Option<Duration>, Invalid> {
        let refusal = || Invalid(format!("must be a duration from {range}"));
        self.read(key, |text| duration_within(text, SECOND..=longest).ok_or_else(refusal))
    }
}

fn is_live(text: &str) -> Result<bool, Invalid> {
    match text {
        "live" => Ok(true),
        "paused" | DUMP => Ok(false),
        _ => invalid(format!("must be paused, live or {DUMP}; {HOOK_LABEL} names a command of your own")),
    }
}

/// Checks a hook or a load command.
pub fn hook(text: &str) -> Result<String, Invalid> {
    if text.trim().is_empty() || text.len() > MAX_HOOK_BYTES || text.contains('\0') {
        return invalid(format!(
            "must be a command of at most {MAX_HOOK_BYTES} bytes, such as `pg_dumpall -U postgres`"
        ));
    }
    Ok(text.to_owned())
}

fn file_name(text: &str) -> Result<String, Invalid> {
    super::check_word("file name", text, "._-").map(|()| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::service::Mode;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn database(pairs: &[(&str, &str)]) -> ServiceSpec {
        let mut spec = ServiceSpec { labels: labels(pairs), ..ServiceSpec::default() };
        spec.task.container.mounts.push(Mount { source: "data".into(), target: "/data".into(), ..Mount::default() });
        spec
    }

    #[test]
    fn a_volumes_label_goes_before_its_services() {
        let service = labels(&[(SCHEDULE_LABEL, "@daily"), (STANDBY_LABEL, "1m"), (KEEP_LABEL, "last=3")]);
        let policy = Policy::of(&labels(&[(SCHEDULE_LABEL, "off"), (STANDBY_LABEL, "off")]), &service).unwrap();
        assert!(policy.is_off && policy.schedule.is_none() && policy.standby.is_none());
        assert_eq!(policy.retention, Some(Retention { last: 3, ..Retention::default() }));
    }

    #[test]
    fn a_label_that_is_wrong_or_would_do_nothing_is_refused_by_name() {
        let wrong: [&[(&str, &str)]; 9] = [
            &[(SCHEDULE_LABEL, "true")],
            &[(KEEP_LABEL, "7")],
            &[(CONSISTENCY_LABEL, "hook")],
            &[(CONSISTENCY_LABEL, "live"), (HOOK_LABEL, "dump")],
            &[(HOOK_FILE_LABEL, "../dump"), (HOOK_LABEL, "dump")],
            &[(HOOK_FILE_LABEL, "dump")],
            &[(MAX_PAUSE_LABEL, "1h")],
            &[(PROMOTE_LABEL, "5m"), (STANDBY_LABEL, "1m")],
            &[(PROMOTE_LABEL, "65s"), (STANDBY_LABEL, "1m"), (STOP_AFTER_LABEL, "5s")],
        ];
        for pairs in wrong {
            assert!(check(&database(pairs)).unwrap_err().0.contains(pairs[0].0), "{pairs:?}");
        }
        assert_eq!(check(&database(&[(PROMOTE_LABEL, "5m"), (STANDBY_LABEL, "1m"), (STOP_AFTER_LABEL, "5s")])), Ok(()));
    }

    #[test]
    fn a_service_whose_volumes_have_no_home_cannot_ask_for_backups() {
        let mut spec = database(&[(SCHEDULE_LABEL, "@daily")]);
        assert_eq!(check(&spec), Ok(()));
        spec.mode = Mode::Replicated { replicas: 2 };
        assert!(check(&spec).unwrap_err().0.contains("{{.Task.Slot}}"));
    }

    #[test]
    fn a_replicated_volume_does_not_fall_back_to_its_standby_by_itself() {
        let pairs = [(STANDBY_LABEL, "1m"), (PROMOTE_LABEL, "5m"), (COPIES_LABEL, "2")];
        let labels = Labels::from(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
        assert!(Policy::of(&labels, &Labels::new()).unwrap_err().0.contains("would give up writes"));
    }
}
