//! Versioning of the stored state for rolling upgrades: which release reads which format, and when a new field may be
//! written.
//!
//! Hosts of one swarm may run different releases. An older release would skip a field that it does not know, and its
//! copy of the state would lack the field for good. Three rules prevent this:
//!
//! - Every added field names the [`Format`] that introduced it (`ADDITIONS`).
//! - Every batch and snapshot begins with the format that is needed to read it (`needed`).
//! - A format is written only once all hosts that must read it support it ([`may_write`]).
//!
//! How to add a field: `docs/contributing/adding-a-field.md`.

mod scan;
#[cfg(test)]
mod schema;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use skep_model::nodes::node::Role;
use skep_model::resource::KIND_FORMATS;

pub(crate) use scan::needed;

use crate::refused::Refused;

/// Number of a state format. A program reads its own format and all older ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Format(pub u8);

impl Format {
    /// Format of the first release. A host that reports no format reads this one.
    pub const FIRST: Self = Self(1);
    /// Format that introduced the table of resources.
    pub const RESOURCES: Self = Self(2);
    /// Format of release 0.3.0.
    pub const THIRD: Self = Self(3);
    /// Format of release 0.4.0.
    pub const FOURTH: Self = Self(4);
    /// Format of release 0.5.0.
    pub const FIFTH: Self = Self(5);
    /// Newest format that this program reads and writes.
    pub const NEWEST: Self = Self::FIFTH;

    pub(crate) fn is_first(&self) -> bool {
        *self == Self::FIRST
    }
}

/// The formats that hosts must read. Managers read everything, workers only what their assignments depend on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    pub managers: Format,
    pub workers: Format,
}

impl Needs {
    pub fn of_all(format: Format) -> Self {
        Self { managers: format, workers: format }
    }

    pub fn of_managers(format: Format) -> Self {
        Self { managers: format, workers: Format::FIRST }
    }

    pub fn of(self, role: Role) -> Format {
        match role {
            Role::Manager => self.managers,
            Role::Worker => self.workers,
        }
    }

    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self { managers: self.managers.max(other.managers), workers: self.workers.max(other.workers) }
    }
}

/// A host, and the newest format that it has reported to read.
#[derive(Clone, Debug)]
pub struct Reader {
    pub name: String,
    pub role: Role,
    pub reads: Format,
    /// False for a worker that has had no session with this leader, and may read more.
    pub has_reported: bool,
}

/// A name as serde has it (`Type.field`, `Enum::Value` or `Enum::Value.field`), and the formats that it needs.
pub(crate) type Addition = (&'static str, Needs);

/// Additions since the first format. The parts of a new type need no line of their own, and kinds of resources name
/// their format in their own table.
pub(crate) static ADDITIONS: LazyLock<Vec<Addition>> = LazyLock::new(|| {
    let additions = [
        ("Account.second_factor", Needs::of_managers(Format::THIRD)),
        ("Account.signed_out_at", Needs::of_managers(Format::THIRD)),
        ("BackupHistory.database_tests", Needs::of_managers(Format::FIFTH)),
        ("BackupHistory.dump_bytes", Needs::of_managers(Format::THIRD)),
        ("BackupHistory.gives_up_broken", Needs::of_managers(Format::FOURTH)),
        ("BackupHistory.is_append_only", Needs::of_managers(Format::THIRD)),
        ("BackupHistory.unscheduled_at", Needs::of_managers(Format::THIRD)),
        ("BackupRun.accepts_smaller", Needs::of_managers(Format::THIRD)),
        ("BackupRun.is_extra", Needs::of_managers(Format::THIRD)),
        ("BackupRun.is_local", Needs::of_managers(Format::FIFTH)),
        ("BackupRun.is_of_operator", Needs::of_managers(Format::FIFTH)),
        ("BackupRun.slot", Needs::of_managers(Format::THIRD)),
        ("BackupTarget.is_schedule_off", Needs::of_managers(Format::FIFTH)),
        ("BackupTarget.was_empty", Needs::of_managers(Format::FIFTH)),
        ("Batch.worker_format", Needs::of_managers(Format(2))),
        ("Blob.version", Needs::of_managers(Format(2))),
        ("Change::AttachTask", Needs::of_all(Format(2))),
        ("Change::Delete", Needs::of_managers(Format(2))),
        ("Change::EndProbation", Needs::of_managers(Format::THIRD)),
        ("Change::Migrate", Needs::of_managers(Format(2))),
        ("Change::Put", Needs::of_managers(Format(2))),
        ("Change::SetTaskGrace", Needs::of_all(Format(2))),
        ("CheckHistory.doubt", Needs::of_managers(Format::FIFTH)),
        ("ClusterService.affinity_seconds", Needs::of_managers(Format::THIRD)),
        ("ClusterService.external_addresses", Needs::of_all(Format::THIRD)),
        ("ClusterService.source_ranges", Needs::of_all(Format::THIRD)),
        ("ContainerReport.image_id", Needs::of_managers(Format::THIRD)),
        ("ContainerSetup.rules", Needs::of_managers(Format::THIRD)),
        ("ContainerSpec.extras", Needs::of_all(Format(2))),
        ("ContainerSpec.shipped", Needs::of_all(Format(2))),
        ("ContainerStatus.anonymous_volumes", Needs::of_managers(Format::THIRD)),
        ("ContainerStatus.exposed_port", Needs::of_managers(Format(2))),
        ("ContainerStatus.hidden_files", Needs::of_managers(Format::FOURTH)),
        ("ContainerStatus.unpublished_image", Needs::of_managers(Format::FIFTH)),
        ("Contents.migrated", Needs::of_managers(Format(2))),
        ("Contents.resources", Needs::of_managers(Format(2))),
        ("Contents.worker_format", Needs::of_managers(Format(2))),
        ("Conversion.needs", Needs::of_managers(Format::FIFTH)),
        ("DataHistory.host_names", Needs::of_managers(Format::FOURTH)),
        ("DataHistory.passwords", Needs::of_managers(Format::FOURTH)),
        ("DataStep::Convert", Needs::of_managers(Format::FOURTH)),
        ("Details.ancestors", Needs::of_managers(Format::THIRD)),
        ("Details.began_at", Needs::of_managers(Format::THIRD)),
        ("Details.excluded", Needs::of_managers(Format::FIFTH)),
        ("Details.folder", Needs::of_managers(Format::THIRD)),
        ("Details.images", Needs::of_managers(Format::THIRD)),
        ("Details.is_extra", Needs::of_managers(Format::THIRD)),
        ("Details.is_file", Needs::of_managers(Format::THIRD)),
        ("Details.is_on_own_disk", Needs::of_managers(Format::FIFTH)),
        ("Details.is_set_aside", Needs::of_managers(Format::FIFTH)),
        ("Details.release", Needs::of_managers(Format::FOURTH)),
        ("Details.supersedes", Needs::of_managers(Format::THIRD)),
        ("Details.unsaved_images", Needs::of_managers(Format::THIRD)),
        ("Extras.ApparmorProfile", Needs::of_all(Format::THIRD)),
        ("Extras.Builds", Needs::of_managers(Format::THIRD)),
        ("Extras.Database", Needs::of_managers(Format::FIFTH)),
        ("Extras.IsAttached", Needs::of_all(Format::THIRD)),
        ("GitSource.waits_for_ci", Needs::of_managers(Format::FOURTH)),
        ("GitStatus.building", Needs::of_managers(Format::FOURTH)),
        ("GitStatus.files", Needs::of_managers(Format::FOURTH)),
        ("GitStatus.hold", Needs::of_managers(Format::FOURTH)),
        ("GitStatus.send_error", Needs::of_managers(Format::FOURTH)),
        ("GitStatus.sent", Needs::of_managers(Format::FOURTH)),
        ("GitStatus.trying", Needs::of_managers(Format::FOURTH)),
        ("HostRoute.hash_by", Needs::of_all(Format::THIRD)),
        ("HostRoute.priority", Needs::of_all(Format::THIRD)),
        ("HostRoute.tls_options", Needs::of_all(Format::THIRD)),
        ("HostVolumes.block_copies", Needs::of_managers(Format::THIRD)),
        ("HostVolumes.compose_folders", Needs::of_managers(Format::THIRD)),
        ("HostVolumes.drbd", Needs::of_managers(Format::THIRD)),
        ("HostVolumes.found", Needs::of_managers(Format::THIRD)),
        ("HostVolumes.knows_new_jobs", Needs::of_managers(Format::FIFTH)),
        ("HostVolumes.replaced", Needs::of_managers(Format(3))),
        ("HostVolumes.room_bytes", Needs::of_managers(Format::FIFTH)),
        ("HostVolumes.servers", Needs::of_managers(Format(3))),
        ("Job::DatabaseTest", Needs::of_managers(Format::FIFTH)),
        ("Job::Restore.folder", Needs::of_all(Format::THIRD)),
        ("Job::Restore.load", Needs::of_all(Format::THIRD)),
        ("Job::Restore.private_files", Needs::of_all(Format::THIRD)),
        ("Job::Restore.spares_folder", Needs::of_all(Format::THIRD)),
        ("Job::RestoreImages", Needs::of_managers(Format::THIRD)),
        ("Job::RestorePath", Needs::of_all(Format::THIRD)),
        ("Job::Save.dump_bytes", Needs::of_managers(Format::THIRD)),
        ("Job::Save.had_files", Needs::of_managers(Format::THIRD)),
        ("Job::Save.is_plain", Needs::of_managers(Format::FIFTH)),
        ("Job::SaveSetAside", Needs::of_managers(Format::FIFTH)),
        ("Job::Upkeep.gives_up_broken", Needs::of_managers(Format::FOURTH)),
        ("JobOutcome::FailedByRule", Needs::of_managers(Format::THIRD)),
        ("JobProgress.awaits_target", Needs::of_managers(Format::THIRD)),
        ("JobRecord.deleted_at", Needs::of_managers(Format::THIRD)),
        ("JobResult::NotOpened", Needs::of_managers(Format::FIFTH)),
        ("JobResult::Opened", Needs::of_managers(Format::FIFTH)),
        ("JobResult::Postponed", Needs::of_managers(Format::FIFTH)),
        ("JobResult::Tidied.is_append_only", Needs::of_managers(Format::THIRD)),
        ("JobRules.is_indexed", Needs::of_all(Format::THIRD)),
        ("LocalVolume.plain", Needs::of_managers(Format::FIFTH)),
        ("Meter.reads_memory", Needs::of_all(Format::THIRD)),
        ("LocalVolume.is_replicated", Needs::of_managers(Format::THIRD)),
        ("Mount.image_subpath", Needs::of_all(Format(2))),
        ("MountKind::Image", Needs::of_all(Format(2))),
        ("NetworkAttachmentConfig.address", Needs::of_all(Format(2))),
        ("NetworkSpec.ipam_options", Needs::of_managers(Format(2))),
        ("NewTask.is_on_probation", Needs::of_managers(Format::THIRD)),
        ("NewTask.job_iteration", Needs::of_managers(Format(2))),
        ("NodeDescription.containers", Needs::of_managers(Format(2))),
        ("NodeDescription.crashes", Needs::of_managers(Format::FOURTH)),
        ("NodeDescription.inventory", Needs::of_managers(Format(2))),
        ("NodeMarks.resources", Needs::of_managers(Format::THIRD)),
        ("NodeSpec.marks", Needs::of_managers(Format(2))),
        ("NodeStatus.host_answers", Needs::of_managers(Format::FIFTH)),
        ("Origin::Variables", Needs::of_managers(Format::THIRD)),
        ("Phase::BackingUp", Needs::of_managers(Format::THIRD)),
        ("Phase::Closing", Needs::of_managers(Format::FOURTH)),
        ("Phase::Restoring", Needs::of_managers(Format::THIRD)),
        ("Phase::Trying", Needs::of_managers(Format::FOURTH)),
        ("PodEdit.deadline", Needs::of_all(Format::THIRD)),
        ("PodEdit.finalizers", Needs::of_managers(Format::THIRD)),
        ("PodEdit.is_released", Needs::of_managers(Format::THIRD)),
        ("PodEdit.open_gates", Needs::of_managers(Format::THIRD)),
        ("PodEdit.status", Needs::of_managers(Format::THIRD)),
        ("PodInput.deadline", Needs::of_all(Format::THIRD)),
        ("PodInput.is_gated", Needs::of_all(Format::THIRD)),
        ("PodInput.tokens_by_audience", Needs::of_all(Format::THIRD)),
        ("PodSetup.deadline", Needs::of_all(Format::THIRD)),
        ("PodSetup.has_full_hostname", Needs::of_all(Format::THIRD)),
        ("PodSetup.readiness_gates", Needs::of_all(Format::THIRD)),
        ("PortConfig.host_ip", Needs::of_all(Format(2))),
        ("Preview.sealed_copy_of", Needs::of_managers(Format::FOURTH)),
        ("Protection.excluded", Needs::of_managers(Format::FIFTH)),
        ("ReleaseBackup.nodes", Needs::of_managers(Format::FIFTH)),
        ("RestartPolicy.has_zero_window", Needs::of_managers(Format(2))),
        ("Restoration.folder", Needs::of_all(Format::THIRD)),
        ("Restoration.kept_on", Needs::of_managers(Format::FIFTH)),
        ("Restoration.loader", Needs::of_all(Format::THIRD)),
        ("Restoration.private_files", Needs::of_all(Format::THIRD)),
        ("Revision.data_step", Needs::of_managers(Format::THIRD)),
        ("Revision.is_tried", Needs::of_managers(Format::FOURTH)),
        ("RouteBackend.external_host", Needs::of_all(Format::THIRD)),
        ("RouteFilter::DenyList", Needs::of_all(Format::THIRD)),
        ("RouteFilter::ExternalAuth.has_variables", Needs::of_all(Format::THIRD)),
        ("RouteSet.called", Needs::of_all(Format::THIRD)),
        ("RouteSet.default_certificate", Needs::of_all(Format::THIRD)),
        ("RouteSet.definitions", Needs::of_all(Format::THIRD)),
        ("RouteSet.files", Needs::of_all(Format::THIRD)),
        ("RunEnd.message", Needs::of_managers(Format::THIRD)),
        ("ServiceSpec.followed_images", Needs::of_managers(Format(2))),
        ("ServiceSpec.rollback_chosen_by", Needs::of_managers(Format(2))),
        ("ServiceSpec.version_before_templates", Needs::of_managers(Format(2))),
        ("ServiceSpec.workload", Needs::of_managers(Format(2))),
        ("Shipped.rules", Needs::of_all(Format::THIRD)),
        ("SiteVerdict.known_ports", Needs::of_managers(Format::FOURTH)),
        ("Source.builds", Needs::of_managers(Format::FIFTH)),
        ("Source.commit", Needs::of_managers(Format::FIFTH)),
        ("Source.variables", Needs::of_managers(Format::THIRD)),
        ("Source.waiting", Needs::of_managers(Format::FIFTH)),
        ("SpentCopy.is_only_copy", Needs::of_managers(Format::FIFTH)),
        ("Stack.is_down", Needs::of_managers(Format::FIFTH)),
        ("StackService.declared_labels", Needs::of_managers(Format::THIRD)),
        ("StackService.has_no_restart", Needs::of_managers(Format::THIRD)),
        ("StackService.open_ports", Needs::of_managers(Format::FIFTH)),
        ("StackStatus.has_data_of", Needs::of_managers(Format::THIRD)),
        ("Task.deletion_grace", Needs::of_all(Format(2))),
        ("Task.is_on_probation", Needs::of_managers(Format::THIRD)),
        ("TaskSpec.pod", Needs::of_all(Format(2))),
        ("TaskStatus.check", Needs::of_managers(Format::THIRD)),
        ("TaskStatus.pod", Needs::of_all(Format(2))),
        ("Token.made_by", Needs::of_managers(Format::FOURTH)),
        ("Token.used_at", Needs::of_managers(Format::FOURTH)),
        ("ValueSource::TokenFor", Needs::of_all(Format::THIRD)),
        ("VolumeClaim.labels", Needs::of_all(Format::THIRD)),
        ("VolumeOrder.replication", Needs::of_managers(Format::THIRD)),
        ("VolumeStatus.copy_of", Needs::of_managers(Format::FOURTH)),
        ("VolumeStatus.evicted_from", Needs::of_managers(Format::THIRD)),
        ("VolumeStatus.has_foreign_data", Needs::of_managers(Format::FIFTH)),
        ("VolumeStatus.is_provisional", Needs::of_managers(Format::THIRD)),
        ("VolumeStatus.lost_home", Needs::of_managers(Format::FOURTH)),
        ("VolumeStatus.replication", Needs::of_managers(Format::THIRD)),
        ("Work::DatabaseTest", Needs::of_managers(Format::FIFTH)),
        ("Work::RestoreImages", Needs::of_managers(Format::THIRD)),
        ("Work::RestorePath", Needs::of_all(Format::THIRD)),
        ("Work::SaveSetAside", Needs::of_managers(Format::FIFTH)),
        ("Workload.adopted_pods", Needs::of_managers(Format::THIRD)),
        ("Workload.failure_rules", Needs::of_managers(Format::THIRD)),
        ("Workload.first_uid", Needs::of_managers(Format::THIRD)),
        ("Workload.remains", Needs::of_managers(Format::THIRD)),
        ("WorkloadProgress.is_evicted", Needs::of_managers(Format::THIRD)),
        ("WorkloadProgress.rollout_size", Needs::of_managers(Format::THIRD)),
    ];
    let kinds = KIND_FORMATS.iter().map(|(name, format)| (*name, Needs::of_managers(Format(*format))));
    // A kind that is as old as the table needs nothing more than the table does.
    additions.into_iter().chain(kinds.filter(|(_, needs)| needs.managers > Format::RESOURCES)).collect()
});

impl Default for Format {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Checks that data may be written: each host reads the format that the data needs of its role, or has been kept out
/// since such data was first `written`.
pub fn may_write(needed: Needs, written: Needs, hosts: impl IntoIterator<Item = Reader>) -> Result<(), Refused> {
    let is_too_old = |host: &Reader| needed.of(host.role) > host.reads.max(written.of(host.role));
    let older = Vec::from_iter(hosts.into_iter().filter(is_too_old));
    if older.is_empty() {
        return Ok(());
    }
    let hosts = if needed.workers > written.workers { "host" } else { "manager" };
    let names = Vec::from_iter(older.iter().map(|host| host.name.as_str())).join(", ");
    let advice = if older.iter().any(|host| host.has_reported) {
        format!("upgrade {names} first")
    } else {
        format!("the leader has yet to hear from {names}. Try again in a moment, or else upgrade {names} first")
    };
    Err(Refused::Precondition(format!(
        "this needs a newer release of skep on every {hosts} of the swarm: {advice} (state format {})",
        needed.managers
    )))
}

/// Checks that a host that reads formats up to `reads` may join a swarm in which its role needs the format `written`.
pub fn may_join(reads: Format, written: Format) -> Result<(), String> {
    if reads >= written {
        return Ok(());
    }
    Err(format!(
        "this host's release of skep is too old for the swarm: it reads state format {reads}, and the swarm uses {written}. Upgrade skep on this host"
    ))
}
