//! Tells the machine's CPU architecture, and whether this process runs in a user namespace.

use std::sync::LazyLock;

/// The processor's architecture as `uname -m` has it, such as `x86_64`.
pub fn architecture() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(|| rustix::system::uname().machine().to_string_lossy().into_owned());
    &NAME
}

/// Whether root is only the root of a user namespace, as in an unprivileged LXC guest. It can then make no devices,
/// and set no `trusted.*` attributes.
pub fn is_in_user_namespace() -> bool {
    const WHOLE_RANGE: [&str; 3] = ["0", "0", "4294967295"];
    static IS_INSIDE: LazyLock<bool> = LazyLock::new(|| {
        std::fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| map.split_whitespace().ne(WHOLE_RANGE))
    });
    *IS_INSIDE
}
