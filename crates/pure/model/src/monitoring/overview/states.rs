//! The enums in the status rows that the CLI and the dashboard show, such as a service's health or a deploy's phase.
//!
//! Each value is one word in JSON. A client that receives an unknown word keeps it in the variant `Other`.

use crate::deploys::automation::Feature;
use crate::deploys::automation::cron::RunState;
use crate::nodes::node::{Availability, NodeState};
use crate::open_enum::open_enum;
use crate::services::service::Mode;
use crate::services::task::TaskState;

open_enum! {
    /// The state of a service, stack or revision. A stack's volume has the word of its [`VolumeState`] here.
    HealthState {
        Asleep = "asleep",
        Behind = "behind",
        Building = "building",
        Canary = "canary",
        Completed = "completed",
        Degraded = "degraded",
        Deployed = "deployed",
        Deploying = "deploying",
        Down = "down",
        Empty = "empty",
        Exited = "exited",
        Failed = "failed",
        Failing = "failing",
        Found = "found",
        Frozen = "frozen",
        Interrupted = "interrupted",
        NeedsAttention = "needs attention",
        NoCertificate = "no certificate",
        NotDeployed = "not deployed",
        PartlyStopped = "partly stopped",
        Paused = "paused",
        Removing = "removing",
        Replaced = "replaced",
        RolledBack = "rolled back",
        RollingBack = "rolling back",
        Running = "running",
        Scheduled = "scheduled",
        Starting = "starting",
        Stopped = "stopped",
        Stopping = "stopping",
        Superseded = "superseded",
        TakenDown = "taken down",
        Template = "template",
        TryFailed = "try failed",
        Unchanged = "unchanged",
        Unconfirmed = "unconfirmed",
        Unhealthy = "unhealthy",
        Unknown = "unknown",
        Updating = "updating",
        Waiting = "waiting",
    }
}

open_enum! {
    /// The phase of a whole deploy.
    DeployPhase {
        Waiting = "waiting",
        Fetching = "fetching",
        Trying = "trying",
        Closing = "closing",
        BackingUp = "backing-up",
        Dumping = "dumping",
        Restoring = "restoring",
        Loading = "loading",
        Applying = "applying",
        Routing = "routing",
        TakingBack = "taking-back",
        Ended = "ended",
    }
}

open_enum! {
    /// The step that one service has reached in a deploy.
    DeployStep {
        Waiting = "waiting",
        Starting = "starting",
        Monitored = "monitored",
        Done = "done",
        Failed = "failed",
        Removing = "removing",
    }
}

open_enum! {
    /// A node's [`NodeState`], as clients get it.
    NodeRowState {
        Unknown = "unknown",
        Down = "down",
        Ready = "ready",
        Disconnected = "disconnected",
    }
}

impl From<NodeState> for NodeRowState {
    fn from(value: NodeState) -> Self {
        match value {
            NodeState::Unknown => Self::Unknown,
            NodeState::Down => Self::Down,
            NodeState::Ready => Self::Ready,
            NodeState::Disconnected => Self::Disconnected,
        }
    }
}

open_enum! {
    /// A node's [`Availability`], as clients get it.
    NodeRowAvailability {
        Active = "active",
        Pause = "pause",
        Drain = "drain",
    }
}

impl From<Availability> for NodeRowAvailability {
    fn from(value: Availability) -> Self {
        match value {
            Availability::Active => Self::Active,
            Availability::Pause => Self::Pause,
            Availability::Drain => Self::Drain,
        }
    }
}

open_enum! {
    /// A service's [`Mode`], or `Scheduled` for a job that has a schedule.
    ServiceRowMode {
        Replicated = "replicated",
        Global = "global",
        ReplicatedJob = "replicated-job",
        GlobalJob = "global-job",
        Scheduled = "scheduled",
    }
}

impl ServiceRowMode {
    /// Whether the service is a job without a schedule.
    pub fn is_job(&self) -> bool {
        matches!(self, Self::ReplicatedJob | Self::GlobalJob)
    }

    pub fn is_global(&self) -> bool {
        matches!(self, Self::Global | Self::GlobalJob)
    }
}

impl From<Mode> for ServiceRowMode {
    fn from(value: Mode) -> Self {
        match value {
            Mode::Replicated { .. } => Self::Replicated,
            Mode::Global => Self::Global,
            Mode::ReplicatedJob { .. } => Self::ReplicatedJob,
            Mode::GlobalJob => Self::GlobalJob,
        }
    }
}

open_enum! {
    /// A task's [`TaskState`], or `Stopping` for a task that is no longer wanted.
    TaskRowState {
        New = "new",
        Pending = "pending",
        Assigned = "assigned",
        Accepted = "accepted",
        Preparing = "preparing",
        Ready = "ready",
        Starting = "starting",
        Running = "running",
        Complete = "complete",
        Shutdown = "shutdown",
        Failed = "failed",
        Rejected = "rejected",
        Remove = "remove",
        Orphaned = "orphaned",
        Stopping = "stopping",
    }
}

impl From<TaskState> for TaskRowState {
    fn from(value: TaskState) -> Self {
        match value {
            TaskState::New => Self::New,
            TaskState::Pending => Self::Pending,
            TaskState::Assigned => Self::Assigned,
            TaskState::Accepted => Self::Accepted,
            TaskState::Preparing => Self::Preparing,
            TaskState::Ready => Self::Ready,
            TaskState::Starting => Self::Starting,
            TaskState::Running => Self::Running,
            TaskState::Complete => Self::Complete,
            TaskState::Shutdown => Self::Shutdown,
            TaskState::Failed => Self::Failed,
            TaskState::Rejected => Self::Rejected,
            TaskState::Remove => Self::Remove,
            TaskState::Orphaned => Self::Orphaned,
        }
    }
}

open_enum! {
    /// A [`Feature`] of automation, or `OtherTools` for the labels of other tools.
    AutomationFeature {
        Schedule = "schedule",
        Scale = "scale",
        Placement = "placement",
        Image = "image",
        Canary = "canary",
        OtherTools = "other-tools",
    }
}

impl From<Feature> for AutomationFeature {
    fn from(value: Feature) -> Self {
        match value {
            Feature::Schedule => Self::Schedule,
            Feature::Scale => Self::Scale,
            Feature::Placement => Self::Placement,
            Feature::Image => Self::Image,
            Feature::Canary => Self::Canary,
        }
    }
}

open_enum! {
    /// The [`RunState`] of a scheduled run, as clients get it.
    ScheduledRunState {
        Running = "running",
        Succeeded = "succeeded",
        Failed = "failed",
        Replaced = "replaced",
        Skipped = "skipped",
        Missed = "missed",
    }
}

impl From<RunState> for ScheduledRunState {
    fn from(value: RunState) -> Self {
        match value {
            RunState::Running => Self::Running,
            RunState::Succeeded => Self::Succeeded,
            RunState::Failed => Self::Failed,
            RunState::Replaced => Self::Replaced,
            RunState::Skipped => Self::Skipped,
            RunState::Missed => Self::Missed,
        }
    }
}

open_enum! {
    /// The state of a volume's data.
    VolumeState {
        Ready = "ready",
        Moving = "moving",
        Preparing = "preparing",
        Unused = "unused",
        Removed = "removed",
        Forgotten = "forgotten",
        EveryHost = "every-host",
        Ambiguous = "ambiguous",
        Unreachable = "unreachable",
        Missing = "missing",
        Lost = "lost",
        Failed = "failed",
    }
}

impl VolumeState {
    /// Whether the state needs somebody's attention.
    pub fn is_failing(&self) -> bool {
        matches!(self, Self::Ambiguous | Self::Unreachable | Self::Missing | Self::Lost | Self::Failed)
    }
}

open_enum! {
    /// The state of a volume that has two copies, or is to get them.
    ReplicationState {
        Pending = "pending",
        Converting = "converting",
        Alone = "alone",
        CatchingUp = "catching-up",
        InSync = "in-sync",
        Growing = "growing",
        Deciding = "deciding",
        Waiting = "waiting",
        Unknown = "unknown",
    }
}

open_enum! {
    /// The state of one of the two copies of a replicated volume.
    BlockCopyState {
        UpToDate = "up-to-date",
        Frozen = "frozen",
        Converting = "converting",
        CatchingUp = "catching-up",
        Behind = "behind",
        Unconfirmed = "unconfirmed",
        Failed = "failed",
        Absent = "absent",
        Unreachable = "unreachable",
    }
}

open_enum! {
    /// The state of a copy outside the volume's home. A copy that could not be removed has `Other`, with the reason.
    CopyState {
        Volume = "volume",
        EmptyVolume = "empty volume",
        BlockCopy = "block copy",
        OutdatedBlockCopy = "outdated block copy",
        SetAside = "set aside",
        BeingRemoved = "being removed",
    }
}

open_enum! {
    /// The kind of an earlier state to which a volume can return.
    EarlierStateKind {
        Copy = "copy",
        Standby = "standby",
        Snapshot = "snapshot",
    }
}

open_enum! {
    /// The state of the backups of one volume, or of the swarm's state.
    BackupState {
        Ok = "ok",
        None = "none",
        NoTarget = "no-target",
        Unscheduled = "unscheduled",
        Overdue = "overdue",
        Failed = "failed",
        UpkeepFailed = "upkeep-failed",
    }
}

open_enum! {
    /// The state of a backup, restore or upkeep.
    RunRowState {
        Waiting = "waiting",
        Running = "running",
        Done = "done",
        Failed = "failed",
        Cancelled = "cancelled",
    }
}

open_enum! {
    /// The state of one volume's part in a backup, restore or upkeep.
    JobRowState {
        Waiting = "waiting",
        Preparing = "preparing",
        Frozen = "frozen",
        Working = "working",
        Done = "done",
        Failed = "failed",
    }
}

open_enum! {
    /// The kind of data in a row of `skep backup status`.
    DataKind {
        Volume = "volume",
        Folder = "folder",
        Claim = "claim",
        State = "state",
        Image = "image",
    }
}

open_enum! {
    /// How well backups protect some data.
    ProtectionLevel {
        Unprotected = "unprotected",
        Failing = "failing",
        Pending = "pending",
        Off = "off",
        Protected = "protected",
    }
}
