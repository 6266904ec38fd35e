//! Connection draining: decides how long a task may finish its open requests before it gets its stop signal. Many
//! servers exit at once on that signal.

use std::net::Ipv4Addr;
use std::time::Duration;

use skep_model::services::storage::written_by;
use skep_model::services::task::Task;
use skep_model::worker::assignment::AssignmentSet;

/// Time that any connection gets, also an idle one.
pub const FOR_ANY_CONNECTION: Duration = Duration::from_secs(1);
/// Time for open requests while other tasks serve, so that nobody waits for this one. A task without data gets its
/// grace period if that is longer.
const BESIDE_OTHERS: Duration = Duration::from_secs(30);
/// The same for a site's last task. The proxies hold new requests meanwhile, and for the start of its successor.
const FOR_LAST_TASK: Duration = Duration::from_secs(10);
/// Time for which a replaced release still serves the scripts and styles of the pages that it has sent.
const FOR_ASSETS: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drain {
    /// The signal comes no sooner than this, and no later than `limit`.
    pub least: Duration,
    pub limit: Duration,
    /// True if every connection of a proxy counts as an open request, so also a WebSocket or a slow download.
    pub awaits_streams: bool,
}

impl Drain {
    pub(crate) const SHORT: Self = Self { least: Duration::ZERO, limit: FOR_ANY_CONNECTION, awaits_streams: false };

    pub(crate) fn of(set: &AssignmentSet, task: &Task) -> Self {
        let is_site = set.routed.get(&task.service_id).is_some_and(|service| service.network.is_some());
        let is_of_compose = task.spec.container.extras.as_ref().is_some_and(|extras| extras.resolves_own_names);
        let has_data = written_by(&task.spec).next().is_some();
        // A database's clients may wait for an answer for ever, as those of a queue do.
        if !is_site && (has_data || !is_of_compose) {
            return Self::SHORT;
        }
        let serving = set.endpoints.values().filter(|other| other.service_id == task.service_id && other.serving);
        match Vec::from_iter(serving.map(|other| other.release)).as_slice() {
            [] if is_site => Self { limit: FOR_LAST_TASK, ..Self::SHORT },
            [] => Self::SHORT,
            releases => {
                let is_last_of_release = is_site && !releases.contains(&task.spec_version);
                let least = if is_last_of_release { FOR_ASSETS } else { Duration::ZERO };
                let limit = if has_data { BESIDE_OTHERS } else { BESIDE_OTHERS.max(task.stop_grace_period()) };
                Self { least, limit, awaits_streams: is_site }
            }
        }
    }
}

/// Returns the addresses from which the proxies of all hosts connect to tasks.
pub fn proxy_addresses(set: &AssignmentSet) -> Vec<Ipv4Addr> {
    let of_nodes = set.nodes.values().flat_map(|node| node.proxy_addresses.values().chain(&node.ingress_address));
    of_nodes.copied().collect()
}
