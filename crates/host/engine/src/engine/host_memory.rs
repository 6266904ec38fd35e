//! Limits the total memory of all containers, so that some is left for the host.
//!
//! Without this limit, a container that leaks memory pushes the code of sshd and of the daemon out of memory. The host
//! then stops answering long before the kernel kills anything.

use std::collections::VecDeque;
use std::time::Duration;

use super::Engine;
use crate::boxed;
use crate::cgroup::Cgroup;

const MIB: u64 = 1 << 20;
const PERIOD: Duration = Duration::from_mins(1);
/// The limit is the highest of this many measurements, so that a short job of the host takes no room from containers.
const KEPT_MEASUREMENTS: usize = 5;
/// The containers may always grow by this much, so that setting the limit kills none.
const LEAST_GROWTH: u64 = 16 * MIB;
/// Memory of the proxy and the supervisor that the kernel does not reclaim. They are inside the limit.
const PROTECTED: u64 = 64 * MIB;

#[derive(Clone, Copy)]
struct Memory {
    total: u64,
    available: u64,
    /// The containers' memory that the kernel cannot drop.
    of_containers: u64,
}

/// The containers get what they have and what is available, less a margin for the host.
fn limit(Memory { total, available, of_containers }: Memory) -> u64 {
    let margin = (total / 10).clamp(64 * MIB, 512 * MIB);
    of_containers + available.saturating_sub(margin).max(LEAST_GROWTH)
}

fn measure(group: &Cgroup) -> Option<Memory> {
    let (usage, droppable): (_, &[_]) = match group.is_v2() {
        true => ("memory.current", &["active_file", "inactive_file", "slab_reclaimable"]),
        false => ("memory.usage_in_bytes", &["total_active_file", "total_inactive_file"]),
    };
    let droppable: u64 = droppable.iter().map(|key| group.field("memory", "memory.stat", key)).sum();
    let of_containers = group.number("memory", usage).saturating_sub(droppable);
    let (total, available) = (skep_os::memory::total_bytes(), skep_os::memory::available_bytes());
    (available > 0).then_some(Memory { total, available, of_containers })
}

fn apply(group: &Cgroup, companions: &Cgroup, limit: u64) -> std::io::Result<()> {
    if !group.is_v2() {
        group.path("memory", "").map(std::fs::create_dir_all).transpose()?;
        return group.write("memory", "memory.limit_in_bytes", &limit.to_string());
    }
    group.write("memory", "memory.max", &limit.to_string())?;
    [group, companions].iter().try_for_each(|it| it.write("memory", "memory.min", &PROTECTED.to_string()))
}

impl Engine {
    /// Limits the memory of all containers together, and follows the host's own use. Never returns.
    #[boxed]
    pub async fn keep_memory_for_host(self) {
        let (features, parent) = (&self.inner.features, self.cgroup_parent());
        let group = Cgroup::new(features, parent);
        let companions = Cgroup::new(features, &format!("{parent}/{}", crate::supervisor::placement::NAME));
        let mut limits = VecDeque::new();
        loop {
            limits.extend(measure(&group).map(limit));
            limits.drain(..limits.len().saturating_sub(KEPT_MEASUREMENTS));
            if let Some(highest) = limits.iter().max().copied() {
                let (group, companions) = (group.clone(), companions.clone());
                // A lower limit makes the kernel drop caches first.
                if let Err(error) = skep_os::blocking(move || apply(&group, &companions, highest)).await {
                    tracing::debug!(%error, "cannot limit the memory of all containers");
                }
            }
            tokio::time::sleep(PERIOD).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_keeps_a_margin_unless_the_containers_have_that_already() {
        let mebibytes = |total: u64, available: u64, of_containers: u64| {
            limit(Memory { total: total * MIB, available: available * MIB, of_containers: of_containers * MIB }) / MIB
        };
        assert_eq!([mebibytes(1000, 750, 0), mebibytes(1000, 250, 500)], [650, 650]);
        assert_eq!(mebibytes(1000, 30, 720), 736);
        assert_eq!(mebibytes(64_000, 60_000, 0), 59_488);
    }
}
