//! Constants that give image builds, backups and previews (temporary copies of a stack) a low priority, so that
//! production services get CPU, disk and memory first.

/// A tenth of a container's usual weight. With less, a busy loop in production would hold up the build that mends it.
pub const LOW_CPU_SHARES: i64 = 100;
/// A fifth of the usual weight. Only some schedulers of disks know weights.
pub const LOW_IO_WEIGHT: u16 = 100;
/// The kernel adds this many thousandths of the memory to a process's size, and kills the largest. So builds die first,
/// then previews, and then production.
pub const BUILD_OOM_SCORE: i64 = 1000;
pub const PREVIEW_OOM_SCORE: i64 = 900;
