//! The dispatcher's logic, which serves the nodes' sessions on the leader: it computes each node's assignments, detects
//! dead nodes, and rotates network keys.

mod absences;
mod answers;
mod assign;
mod balancers;
mod clock;
mod guards;
mod keys;
mod liveness;
mod pace;
mod pod_inputs;
mod proxy_secrets;
mod records;
mod sessions;
mod task_for_host;
#[cfg(test)]
mod tests;
mod topics;

pub use answers::Answers;
pub use assign::{Affected, Assigner, assignments};
pub use balancers::Balancers;
pub use clock::LiveClock;
pub(crate) use guards::can_tell_isolation;
pub use keys::{KEY_HURRY, KEY_LIFE, due_keys, rotate_overlay_keys, rotate_tunnel_keys};
pub use liveness::{CHECK_PERIOD, Gossip, Liveness, LivenessTimeouts, PROBE_AFTER, PROBE_PERIOD, PortProbe, RECONNECT};
pub use pace::Pace;
pub use sessions::{Confirmation, Due, Heard, Opening, Sessions, Tell, managers};
