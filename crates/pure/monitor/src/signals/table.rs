//! The table of all signals, which are the measurements that can be abnormal.
//!
//! Each signal has a kind of subject, such as a service or a host. For each kind of subject, causes are listed before
//! their symptoms. The manual has the same table.

/// The subject of the signals that belong to no single host.
pub const SWARM: &str = "swarm";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    Host,
    Service,
    Swarm,
    Token,
}

/// The meaning of a signal for the services around it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    /// It can make a service fail.
    Cause,
    /// It may be harmless, so it raises no alert. `explain` reports it after the faults.
    Hint,
    /// The service does not do its work as it used to.
    Symptom,
    /// Nothing fails yet.
    Forecast,
}

#[derive(Debug)]
pub struct Signal {
    /// Its name in alerts and metrics.
    pub kind: &'static str,
    pub subject: Subject,
    pub meaning: Meaning,
    /// Its rule, as the manual has it.
    pub when: &'static str,
}

impl Signal {
    pub fn key(&self, subject: &str) -> String {
        format!("{}/{subject}", self.kind)
    }

    /// Whether a person must act. Such a signal of a service makes it `degraded`, and any other is an alert of its own.
    pub fn needs_action(&self) -> bool {
        self.meaning != Meaning::Hint
    }
}

macro_rules! signals {
    ($($name:ident: $kind:literal, $subject:ident, $meaning:ident, $when:literal;)*) => {
        $(pub const $name: &Signal =
            &Signal { kind: $kind, subject: Subject::$subject, meaning: Meaning::$meaning, when: $when };)*
        pub const SIGNALS: &[&Signal] = &[$($name),*];
    };
}

signals! {
    DISK_FULL: "disk-full", Host, Cause,
        "the data root has less than 2% of its bytes or inodes left, or is read-only. A larger disk counts as 40 GiB";
    MEMORY_FULL: "memory-full", Host, Cause, "95% of its memory have been in use for five minutes";
    KERNEL_LIMIT: "kernel-limit", Host, Cause,
        "90% of the kernel's tracked connections, open files or processes are in use";
    LOOKUPS_FAILING: "lookups-failing", Host, Cause,
        "half of its containers' look-ups fail, of outside names that used to work";
    HOST_BUSY: "host-busy", Host, Hint, "most of its sites are slow, and processes wait for CPU, memory or disk";
    PORT_CLOSED: "port-closed", Host, Symptom, "no other host reaches a port of its proxy, although visitors use it";
    DISK_FILLING: "disk-filling", Host, Forecast,
        "its bytes or inodes have reached `alerts.disk-percent`, or steady growth fills the disk within ten days";
    NETWORK_CLOSED: "network-closed", Swarm, Cause,
        "the overlays' UDP port is closed between two hosts, or their largest packets are lost";
    MEMORY_KILLS: "memory-kills", Service, Cause,
        "a process of a running task was killed for lack of memory within 15 minutes";
    TASK_LIMIT: "task-limit", Service, Cause,
        "a task can open no more files, or was refused a process within 15 minutes";
    FROZEN: "frozen", Service, Cause, "a signal has stopped a process of a task for a minute";
    UNKNOWN_NAME: "unknown-name", Service, Cause,
        "for three minutes, a task keeps looking up a name without a dot that nobody knows";
    THROTTLED: "throttled", Service, Hint, "its limit of CPU holds a task back for a quarter of the time";
    TASK_BUSY: "task-busy", Service, Hint, "it is slow, and a task waits for CPU, memory or disk; needs cgroup v2";
    RESTARTS: "restarts", Service, Symptom, "its tasks have failed three times in an hour, or four times in a day";
    EXITED: "exited", Service, Symptom,
        "a task has exited with 0 after more than two minutes, nothing restarts it, and that is unusual for it";
    LONG_RUN: "long-run", Service, Symptom,
        "a scheduled run takes three minutes, and five times as long as the longest that succeeded";
    ERRORS: "errors", Service, Symptom, "2% of its requests fail, and five times as many as usual";
    SLOW: "slow", Service, Symptom,
        "its checked page takes a second and four times as long as usual, or half of all requests take 1.2 seconds";
    LOG_ERRORS: "log-errors", Service, Symptom, "its log keeps reporting errors, five times as many as usual";
    DOMAIN: "domain", Service, Symptom, "a DNS record of its domain does not lead to the swarm, and all once did";
    DOMAIN_UNKNOWN: "domain-unknown", Service, Hint,
        "a public domain has no DNS record, and has never led to the swarm";
    TOKEN_ENDING: "token-ending", Token, Forecast,
        "a used token of more than a week has under 14 days and a quarter of its life left, or ended within a week";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_every_row() {
        let manual = include_str!("../../../../../docs/reference/signals.md");
        for Signal { kind, subject, meaning, when } in SIGNALS {
            let row = format!("| `{kind}` | {} | {when} |", format!("{subject:?} | {meaning:?}").to_lowercase());
            assert!(manual.contains(&row), "docs/reference/signals.md lacks this row:\n{row}");
        }
    }
}
