//! Checks which settings a container may have when it runs in its own user namespace (ADR 0046).

use crate::error::{Invalid, invalid};

pub const LABEL: &str = "skep.userns";
/// The value of `userns_mode` that asks for one.
pub const PRIVATE: &str = "private";
/// The capabilities that count there: those over files and processes. Low ports need none.
const CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
    "SYS_PTRACE",
];

/// Refuses what would have no effect, or undo the namespace. `modes` are those of the container's other namespaces.
pub fn check<'a>(
    is_privileged: bool,
    modes: impl IntoIterator<Item = &'a String>,
    added_capabilities: &[String],
) -> Result<(), Invalid> {
    let is_void = |name: &&String| !CAPABILITIES.contains(&name.to_uppercase().trim_start_matches("CAP_"));
    let other = match added_capabilities.iter().find(is_void) {
        _ if is_privileged => "privileged".to_owned(),
        Some(name) => format!("the capability {name}"),
        None if modes.into_iter().any(|mode| mode == "host") => "a namespace of the host".to_owned(),
        None => return Ok(()),
    };
    invalid(format!("a user namespace ({LABEL}, hostUsers: false) and {other} exclude each other: remove one of them"))
}
