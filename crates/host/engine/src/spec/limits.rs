//! cgroup limits and rlimits of a container.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use skep_model::containers::container::{HostConfig, Ulimit};

use super::cpu::{DEFAULT_CPU_PERIOD, cpu_quota, quota_of};
use super::devices::Device;
use super::support::{Limit, discard};
use super::{HostFeatures, unified};
use crate::error::{EngineError, Result};

pub(super) fn resources(host: &HostConfig, features: &HostFeatures, devices: &[Device]) -> Value {
    let mut resources = Map::new();
    resources.insert("devices".into(), device_rules(host, devices));
    let mut possible = host.clone();
    // The user was warned at creation, but the container may have been created on another kernel.
    let _ = discard(&mut possible, &features.limits);
    if features.cgroup_v2 {
        resources.insert("unified".into(), json!(unified::files(&possible, features)));
    } else {
        legacy(&mut resources, &possible, features);
    }
    Value::Object(resources)
}

/// Limits for cgroup v1.
fn legacy(resources: &mut Map<String, Value>, host: &HostConfig, features: &HostFeatures) {
    let mut memory = Map::new();
    put(&mut memory, "limit", host.memory);
    put(&mut memory, "reservation", host.memory_reservation);
    if features.limits.contains(&Limit::Swap) && host.memory > 0 {
        memory.insert("swap".into(), json!(memory_and_swap(host)));
    }
    if let Some(swappiness) = host.memory_swappiness {
        memory.insert("swappiness".into(), json!(swappiness));
    }
    put_all(resources, "memory", memory);

    let mut cpu = Map::new();
    put(&mut cpu, "shares", host.cpu_shares);
    if host.nano_cpus > 0 {
        cpu.insert("period".into(), json!(DEFAULT_CPU_PERIOD));
        cpu.insert("quota".into(), json!(quota_of(host.nano_cpus)));
    } else {
        put(&mut cpu, "period", host.cpu_period);
        put(&mut cpu, "quota", host.cpu_quota);
    }
    if !host.cpuset_cpus.is_empty() {
        cpu.insert("cpus".into(), json!(host.cpuset_cpus));
    }
    if !host.cpuset_mems.is_empty() {
        cpu.insert("mems".into(), json!(host.cpuset_mems));
    }
    put_all(resources, "cpu", cpu);

    if let Some(limit) = host.pids_limit.filter(|limit| *limit != 0) {
        resources.insert("pids".into(), json!({ "limit": limit.max(-1) }));
    }
    if host.blkio_weight > 0 {
        resources.insert("blockIO".into(), json!({ "weight": host.blkio_weight }));
    }
}

/// By default, a container may use as much swap as memory, as in moby.
fn memory_and_swap(host: &HostConfig) -> i64 {
    if host.memory_swap == 0 { host.memory.saturating_mul(2) } else { host.memory_swap }
}

fn put(map: &mut Map<String, Value>, key: &str, value: i64) {
    if value != 0 {
        map.insert(key.to_owned(), json!(value));
    }
}

fn put_all(resources: &mut Map<String, Value>, key: &str, map: Map<String, Value>) {
    if !map.is_empty() {
        resources.insert(key.to_owned(), Value::Object(map));
    }
}

/// Same as moby's `oci.DefaultLinuxSpec`: creating device nodes, and access to the usual few devices.
fn device_rules(host: &HostConfig, devices: &[Device]) -> Value {
    if host.privileged {
        return json!([{ "allow": true, "access": "rwm" }]);
    }
    let node = |kind: &str, major: Option<u32>, minor: Option<u32>, access: &str| {
        let mut rule = json!({ "allow": true, "type": kind, "access": access });
        if let Some(major) = major {
            rule["major"] = json!(major);
        }
        if let Some(minor) = minor {
            rule["minor"] = json!(minor);
        }
        rule
    };
    let mut rules =
        vec![json!({ "allow": false, "access": "rwm" }), node("c", None, None, "m"), node("b", None, None, "m")];
    for (major, minor) in [(1, 3), (1, 5), (1, 7), (1, 8), (1, 9), (5, 0), (5, 1), (5, 2), (10, 200)] {
        rules.push(node("c", Some(major), Some(minor), "rwm"));
    }
    rules.push(node("c", Some(136), None, "rwm"));
    rules.extend(devices.iter().map(Device::rule));
    rules.extend(host.device_cgroup_rules.iter().filter_map(|rule| parse_rule(rule)));
    Value::Array(rules)
}

/// Parses `c 42:* rmw`.
fn parse_rule(text: &str) -> Option<Value> {
    let mut words = text.split_whitespace();
    let kind = words.next().filter(|k| matches!(*k, "a" | "b" | "c"))?;
    let (major, minor) = words.next()?.split_once(':')?;
    let access = words.next()?;
    let mut rule = json!({ "allow": true, "type": kind, "access": access });
    for (name, number) in [("major", major), ("minor", minor)] {
        // Only a star means any number. A number that cannot be parsed must not allow more than was meant.
        if number != "*" {
            rule[name] = json!(number.parse::<u32>().ok()?);
        }
    }
    Some(rule)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rlimit {
    /// `RLIMIT_*` number.
    pub resource: u32,
    pub soft: u64,
    pub hard: u64,
}

/// Converts `--ulimit` to numbers.
pub(crate) fn rlimits(ulimits: &[Ulimit]) -> Result<Vec<Rlimit>> {
    ulimits.iter().map(rlimit).collect()
}

fn rlimit(ulimit: &Ulimit) -> Result<Rlimit> {
    const NAMES: &[(&str, u32)] = &[
        ("cpu", libc::RLIMIT_CPU),
        ("fsize", libc::RLIMIT_FSIZE),
        ("data", libc::RLIMIT_DATA),
        ("stack", libc::RLIMIT_STACK),
        ("core", libc::RLIMIT_CORE),
        ("rss", libc::RLIMIT_RSS),
        ("nproc", libc::RLIMIT_NPROC),
        ("nofile", libc::RLIMIT_NOFILE),
        ("memlock", libc::RLIMIT_MEMLOCK),
        ("as", libc::RLIMIT_AS),
        ("locks", libc::RLIMIT_LOCKS),
        ("sigpending", libc::RLIMIT_SIGPENDING),
        ("msgqueue", libc::RLIMIT_MSGQUEUE),
        ("nice", libc::RLIMIT_NICE),
        ("rtprio", libc::RLIMIT_RTPRIO),
        ("rttime", libc::RLIMIT_RTTIME),
    ];
    let resource = NAMES
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(&ulimit.name))
        .map(|(_, number)| *number)
        .ok_or_else(|| EngineError::Invalid(format!("invalid ulimit type: {}", ulimit.name)))?;
    ulimit.check().map_err(|reason| EngineError::Invalid(format!("invalid ulimit {}: {reason}", ulimit.name)))?;
    // -1 means unlimited, which it also does as an unsigned number.
    let number = |n: i64| u64::from_ne_bytes(n.to_ne_bytes());
    Ok(Rlimit { resource, soft: number(ulimit.soft), hard: number(ulimit.hard) })
}

/// Refuses device rules and ulimits that no start could apply.
pub(crate) fn validate(host: &HostConfig) -> Result<()> {
    if let Some(rule) = host.device_cgroup_rules.iter().find(|rule| parse_rule(rule).is_none()) {
        return Err(EngineError::Invalid(format!("invalid device cgroup rule format: '{rule}'")));
    }
    rlimits(&host.ulimits).map(|_| ())
}

/// Applies changed limits to a running container, for `docker update`. `write` takes controller, file and value.
pub(crate) fn apply(
    write: &dyn Fn(&str, &str, &str) -> std::io::Result<()>,
    host: &HostConfig,
    features: &HostFeatures,
) -> Result<()> {
    let set = |controller: &str, file: &str, value: &str| {
        write(controller, file, value)
            .map_err(|e| EngineError::Internal(format!("Cannot update container: failed to write {file}: {e}")))
    };
    if features.cgroup_v2 {
        return unified::files(host, features).iter().try_for_each(|(file, value)| set("", file, value));
    }
    if let Some(limit) = host.pids_limit {
        set("pids", "pids.max", &if limit <= 0 { "max".to_owned() } else { limit.to_string() })?;
    }
    if host.memory > 0 {
        let limit = host.memory.to_string();
        let both = memory_and_swap(host).to_string();
        // The memory limit must not exceed the limit for memory and swap. If one order of the writes is refused, the
        // other works.
        if features.limits.contains(&Limit::Swap) && set("memory", "memory.memsw.limit_in_bytes", &both).is_err() {
            set("memory", "memory.limit_in_bytes", &limit)?;
            set("memory", "memory.memsw.limit_in_bytes", &both)?;
        } else {
            set("memory", "memory.limit_in_bytes", &limit)?;
        }
    }
    if host.memory_reservation > 0 {
        set("memory", "memory.soft_limit_in_bytes", &host.memory_reservation.to_string())?;
    }
    if let Some((quota, period)) = cpu_quota(host) {
        set("cpu", "cpu.cfs_period_us", &period.to_string())?;
        set("cpu", "cpu.cfs_quota_us", &quota.to_string())?;
    }
    if host.cpu_shares > 0 {
        set("cpu", "cpu.shares", &host.cpu_shares.to_string())?;
    }
    if host.blkio_weight > 0 {
        let file = if features.limits.contains(&Limit::IoWeight) { "blkio.weight" } else { "blkio.bfq.weight" };
        set("blkio", file, &host.blkio_weight.to_string())?;
    }
    for (file, value) in [("cpuset.cpus", &host.cpuset_cpus), ("cpuset.mems", &host.cpuset_mems)] {
        if !value.is_empty() {
            set("cpuset", file, value)?;
        }
    }
    Ok(())
}
