//! Names the stages of a volume's move, backup, restore or copy to a second node, so that the simulator can inject a
//! fault at exactly one stage.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The source has read a round while tasks run, and the data is in transit.
    Copying,
    /// The target waits for the last round.
    CaughtUp,
    /// The leader has decided to stop the tasks.
    Stopping,
    /// The source has read the last round, and the data is in transit.
    LastRound,
    /// The target has made its copy the volume, and has not reported that yet.
    Installed,
    /// The log names the target as the home.
    Switched,
    /// A host has begun a paused backup.
    Preparing,
    /// A host has frozen the writers of a backup, and has not reported that yet.
    Frozen,
    /// The log says that all hosts of a backup are frozen.
    Thawing,
    /// A host has thawed, and uploads its copy.
    Storing,
    /// The target has the snapshot, and its host has not reported that yet.
    Stored,
    /// A host has begun to download a snapshot.
    Restoring,
    /// The restored copy is set aside, and its host has not reported that yet.
    Restored,
    /// The log names a restored copy as the data.
    Swapping,
    /// A host has made a copy that was set aside the volume, and has not reported that yet.
    BroughtBack,
    /// The home has read a round of the standby, and the data is in transit.
    Mirroring,
    /// The standby has applied a round, and has not reported that yet.
    Mirrored,
    /// The log names a standby as the data.
    Promoted,
    /// A host has set its standby aside.
    StandbyEnded,
    /// A block copy has caught up, and its source has not heard of that yet.
    Resynced,
    /// A step of a block copy is between a note and its effect.
    WithinStep,
    /// The log has a new phase of a pair.
    NewPhase,
}

impl Stage {
    /// The moments of a move in their order, with their words in scripts.
    pub(crate) const OF_MOVES: [(Self, &str); 6] = [
        (Self::Copying, "copying"),
        (Self::CaughtUp, "caught-up"),
        (Self::Stopping, "stopping"),
        (Self::LastRound, "last-round"),
        (Self::Installed, "installed"),
        (Self::Switched, "switched"),
    ];

    /// The moments of backups, restores and standbys, with their words in scripts.
    pub(crate) const OF_COPIES: [(Self, &str); 13] = [
        (Self::Preparing, "preparing"),
        (Self::Frozen, "frozen"),
        (Self::Thawing, "thawing"),
        (Self::Storing, "storing"),
        (Self::Stored, "stored"),
        (Self::Restoring, "restoring"),
        (Self::Restored, "restored"),
        (Self::Swapping, "swapping"),
        (Self::BroughtBack, "brought-back"),
        (Self::Mirroring, "mirroring"),
        (Self::Mirrored, "mirrored"),
        (Self::Promoted, "promoted"),
        (Self::StandbyEnded, "standby-ended"),
    ];

    /// The moments of replicated volumes, of their conversions and of their moves.
    pub(crate) const OF_PAIRS: [(Self, &str); 6] = [
        (Self::Resynced, "resynced"),
        (Self::WithinStep, "within-step"),
        (Self::NewPhase, "new-phase"),
        (Self::Stopping, "stopping"),
        (Self::Installed, "installed"),
        (Self::Switched, "switched"),
    ];

    pub(crate) fn named(word: &str) -> Option<Self> {
        Self::OF_MOVES.into_iter().chain(Self::OF_COPIES).find(|(_, known)| *known == word).map(|(stage, _)| stage)
    }
}
