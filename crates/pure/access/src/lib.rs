//! Authorization and admission control. Every write that a user requests passes this crate, which checks that the
//! caller may make the write and turns it into a batch of changes (ADR 0025).
//!
//! The crate does no I/O, so that all rules can be tested without a daemon. It must not know HTTP types, passwords, or
//! how a batch is committed.
//!
//! In the diagram, the `View` is a snapshot of the state and the `Intent` is the requested write. The `Facts` are
//! inputs from outside the state, such as the time and random bytes. An admitted write has the batch, the lines for the
//! audit log, and the reply to the caller.
//!
//! ```text
//!   View, Caller, Intent, Facts --admit--> Admitted { batch, audit, reply }
//!                                     \--> Denied
//! ```
//!
//! Read first: [`admit()`], and `kinds` for the rules of each kind of object. Then `privilege`, the list of settings
//! that need an admin, and [`Need`], the role that an API route requires.

#![forbid(unsafe_code)]

mod admit;
mod admitted;
mod aliases;
mod allowance;
mod audit;
pub mod block_copies;
mod caller;
mod denied;
mod facts;
mod homeless;
mod host_access;
mod images;
mod intent;
mod kinds;
pub mod kubernetes;
pub mod logs;
mod operator;
mod plain_copies;
mod ports;
mod privilege;
pub mod protected_ports;
pub mod redact;
mod request;
mod routes;
mod selection;
mod snapshots;
mod target_address;
pub mod token;
mod transfer;
mod volume_use;

#[cfg(test)]
mod tests;

pub use admit::{admit, guard_rollbacks};
pub use admitted::{Admitted, Reply, WantedRevision};
pub use aliases::private_aliases;
pub use allowance::AuditAllowance;
pub use audit::AuditLine;
pub use caller::{Caller, CallerSession};
pub use denied::Denied;
pub use facts::{
    FactRequest, Facts, FoundImage, ImageLookup, ImageOnNodes, ImageQuery, Listing, Meaning, MissingImage, NameQuery,
    NewJoinToken, NodeImageQuery, SwarmKeys, TargetContent,
};
pub use homeless::{HomelessData, data_without_home};
pub use images::{ImageRights, stack_of};
pub use intent::{
    BlobKind, Chore, ChoreRequest, Consent, Deployment, Intent, ObjectWrite, ProtectionRequest, RegistryAuthFrom,
    RollbackKeys, RotateTokens, SigningRoot, StackRollback, TargetRequest, VolumeRestoreRequest,
};
pub use kinds::cluster::proxy::with_credentials as proxy_settings_with_credentials;
pub use kinds::cluster::quotas::quota_rows;
pub use kinds::recovery::backup_target::{NO_BACKUP_TARGET, REHEARSAL};
pub use kinds::recovery::key_change::{KeyResult, KeyWork};
pub use kinds::recovery::restores::lagging_state::ahead_of_state;
pub use kinds::recovery::restores::recovery::{OtherTarget, RecoveryChoice, StateChoice};
pub use kinds::recovery::restores::{database_test, snapshot_path, snapshot_to_read, why_not_loadable};
pub use kinds::recovery::transfers::former_names::former_names;
pub use kinds::recovery::transfers::plan::{plan_export, plan_transfer};
pub use kinds::recovery::transfers::swap_outcome;
pub use kinds::sources::git;
pub use kinds::sources::registries::{check_login, stack_of_service, stored_login};
pub use kinds::stacks::image_update::volumes_to_back_up;
pub use kinds::stacks::local_snapshots::LocalSnapshots;
pub use kinds::stacks::present::{may_change_stack, stack_basis};
pub use kinds::stacks::removal::{changes as stack_removal, forget_stack};
pub use kinds::stacks::rollback_target::rollback_target;
pub use kinds::stacks::sealed::{SealedStack, seal};
pub use kinds::stacks::sleep::{put_to_sleep, wake_up};
pub use kinds::stacks::variables::origin_of_change;
pub use kinds::stacks::with_data::revision_with_backup_of;
pub use kinds::storage::earlier_states::{EarlierState, STANDBY, StateKind, earlier_states};
pub use kinds::storage::volumes::check_has_homes;
pub use kinds::workloads::automation::next_runs;
pub use kinds::workloads::pods::users_of_template;
pub use operator::Operator;
pub use plain_copies::{PlainCopy, plain_copies};
pub use ports::{KUBELET_PORT, kubernetes_port, reserved_port, swarm_ports};
pub use routes::Need;
pub use selection::Selection;
pub use snapshots::{SnapshotQuery, VisibleSnapshots};
pub use target_address::TargetAddress;
pub use transfer::{Destination, Reading, Transfer, TransferPlan};
pub use volume_use::written_by_stack;
