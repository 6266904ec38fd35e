//! The host's memory, from `/proc/meminfo`, and this process's share of it.

use std::time::{Duration, Instant};

/// Installed memory in bytes; 0 if the kernel does not report it.
pub fn total_bytes() -> u64 {
    parse(&std::fs::read_to_string("/proc/meminfo").unwrap_or_default(), "MemTotal:")
}

/// Memory that is free, or has caches that the kernel can drop; 0 if the kernel does not report it.
pub fn available_bytes() -> u64 {
    parse(&std::fs::read_to_string("/proc/meminfo").unwrap_or_default(), "MemAvailable:")
}

fn parse(meminfo: &str, key: &str) -> u64 {
    let kibibytes = meminfo.lines().find_map(|line| line.strip_prefix(key)?.split_whitespace().next());
    kibibytes.and_then(|number| number.parse::<u64>().ok()).unwrap_or(0) * 1024
}

/// Returns the allocator's free pages to the kernel.
pub fn release_unused() {
    #[cfg(target_env = "gnu")]
    crate::sys::trim_heap();
}

/// Makes the allocator return large blocks to the kernel when they are freed. By default glibc learns their size and
/// keeps them, such as the 19 MiB of a password's hash, once for each thread.
pub fn release_large_blocks() {
    #[cfg(target_env = "gnu")]
    crate::sys::set_heap_thresholds(2 << 20);
}

/// Keeps a long-running process as small as its live data. By default glibc has up to eight heaps for each processor,
/// and each stays as large as it ever was. Call it before other threads start.
pub fn stay_small() -> std::io::Result<()> {
    const SHORTEST_PAUSE: Duration = Duration::from_secs(15);
    /// A large heap takes long to go through, and gets a pause that is this many times as long.
    const PAUSE_FACTOR: u32 = 200;
    release_large_blocks();
    #[cfg(target_env = "gnu")]
    crate::sys::limit_arenas(4);
    let trim = || loop {
        let begun = Instant::now();
        release_unused();
        std::thread::sleep((begun.elapsed() * PAUSE_FACTOR).clamp(SHORTEST_PAUSE, SHORTEST_PAUSE * 4));
    };
    std::thread::Builder::new().name("skep-trim".into()).spawn::<_, ()>(trim).map(drop)
}

#[cfg(test)]
mod tests {
    #[test]
    fn memory_is_read() {
        assert_eq!(super::parse("MemTotal:       24606000 kB\nMemFree: 1 kB\n", "MemTotal:"), 24_606_000 * 1024);
        assert_eq!(super::parse("", "MemTotal:"), 0);
    }
}
