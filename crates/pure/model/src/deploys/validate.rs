//! Validation of specs before they are stored, with Docker's own error texts (swarmkit `manager/controlapi`, moby
//! `api/server`).

use std::time::Duration;

use crate::Labels;
use crate::containers::container::HealthConfig;
use crate::data::volume::mounts::check_scope;
pub use crate::error::Invalid;
use crate::error::invalid;
use crate::labels::{self, Object};
pub use crate::names::name;
use crate::networking::traffic;
use crate::nodes::cluster::ClusterSpec;
use crate::nodes::constraint::Constraint;
use crate::nodes::node::BUILDER_LABEL;
use crate::services::service::{EndpointSpec, Mode, ServiceSpec, UpdateConfig};
pub use crate::services::stop_after::{STOP_AFTER_LABEL, stop_after};
use crate::services::storage::{FAILOVER_DELAY_LABEL, failover_delay};
use crate::services::task::{ContainerSpec, CredentialSpec, FileTarget, Resources, RestartPolicy, TaskSpec};

/// Names of secrets and configs: 1 to 64 of `[a-zA-Z0-9-_.]`, beginning and ending with a letter or digit.
pub fn blob_name(text: &str) -> Result<(), Invalid> {
    if text.is_empty() {
        return invalid("name must be provided");
    }
    let alnum = |b: &u8| b.is_ascii_alphanumeric();
    let fine = text.len() <= 64
        && text.as_bytes().first().is_some_and(alnum)
        && text.as_bytes().last().is_some_and(alnum)
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'));
    if fine {
        Ok(())
    } else {
        invalid(
            "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]",
        )
    }
}

/// Smallest limits that the kernel accepts (swarmkit `validateResources`).
const MIN_NANO_CPUS: i64 = 1_000_000;
const MIN_MEMORY_BYTES: i64 = 4 * 1024 * 1024;

fn resources(r: &Resources) -> Result<(), Invalid> {
    if r.nano_cpus != 0 && r.nano_cpus < MIN_NANO_CPUS {
        return invalid(format!("invalid cpu value {}: Must be at least 0.001", go_float(r.nano_cpus as f64 / 1e9)));
    }
    if r.memory_bytes != 0 && r.memory_bytes < MIN_MEMORY_BYTES {
        return invalid(format!("invalid memory value {}: Must be at least 4MiB", r.memory_bytes));
    }
    Ok(())
}

/// Go's `%g`: small numbers have an exponent of two digits.
fn go_float(number: f64) -> String {
    if number.abs() >= 1e-4 {
        return number.to_string();
    }
    let text = format!("{number:e}");
    match text.split_once("e-") {
        Some((digits, exponent)) => format!("{digits}e-{exponent:0>2}"),
        None => text,
    }
}

fn restart(_: &RestartPolicy) -> Result<(), Invalid> {
    Ok(()) // durations are unsigned by type; the api layer refuses negative ones
}

/// Service label: how long an update waits for a new task to run before the task counts as failed (a duration as Go
/// writes it).
pub const UPDATE_DEADLINE_LABEL: &str = "skep.update-deadline";
/// Longer than any image should take to pull.
pub const DEFAULT_UPDATE_DEADLINE: Duration = Duration::from_secs(10 * 60);
const UPDATE_DEADLINE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Value of [`UPDATE_DEADLINE_LABEL`], if it is present.
pub fn update_deadline(labels: &Labels) -> Result<Option<Duration>, Invalid> {
    let Some(text) = labels.get(UPDATE_DEADLINE_LABEL) else { return Ok(None) };
    let nanos = crate::time::parse_go_duration(text).and_then(|nanos| u64::try_from(nanos).ok());
    match nanos.map(Duration::from_nanos) {
        Some(deadline) if (Duration::from_secs(1)..=UPDATE_DEADLINE_MAX).contains(&deadline) => Ok(Some(deadline)),
        Some(_) | None => invalid(format!(
            "label {UPDATE_DEADLINE_LABEL}={text}: must be a duration from 1s to 168h, such as 90s or 1h"
        )),
    }
}

/// Checks a node's labels.
pub fn node_labels(labels: &Labels) -> Result<(), Invalid> {
    labels::check(Object::Node, labels)?;
    if let Some(value) = labels.get(BUILDER_LABEL).filter(|value| value.parse::<bool>().is_err()) {
        return invalid(format!("label {BUILDER_LABEL}={value}: must be true or false"));
    }
    traffic::weight(labels).map(drop)
}

fn update(config: &UpdateConfig) -> Result<(), Invalid> {
    if !(0.0..=1.0).contains(&config.max_failure_ratio) {
        return invalid("TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1");
    }
    Ok(())
}

fn task(spec: &TaskSpec) -> Result<(), Invalid> {
    if spec.container.image.is_empty() {
        return invalid("ContainerSpec: image reference must be provided");
    }
    if let Err(error) = spec.container.image.parse::<crate::containers::reference::Reference>() {
        let _ = error;
        return invalid(format!("ContainerSpec: {:?} is not a valid repository/tag", spec.container.image));
    }
    if let Some(requirements) = &spec.resources {
        requirements.limits.iter().chain(&requirements.reservations).try_for_each(resources)?;
    }
    spec.restart.iter().try_for_each(restart)?;
    let mut targets = std::collections::BTreeSet::new();
    for mount in &spec.container.mounts {
        if !targets.insert(&mount.target) {
            return invalid(format!("ContainerSpec: duplicate mount point: {}", mount.target));
        }
        if mount.kind == crate::services::task::MountKind::Image {
            image_mount(mount)?;
        }
    }
    let secrets = spec.container.secrets.iter().map(|s| (s.secret_name.as_str(), &s.file));
    references("secret", secrets)?;
    let configs = spec.container.configs.iter().map(|c| (c.config_name.as_str(), &c.file));
    references("config", configs)?;
    privileges(&spec.container)?;
    spec.container.healthcheck.iter().try_for_each(health)
}

fn image_mount(mount: &crate::services::task::Mount) -> Result<(), Invalid> {
    let crate::services::task::Mount { source, target, image_subpath, .. } = mount;
    if !target.starts_with('/') {
        return invalid(format!("invalid mount target, must be an absolute path: {target}"));
    }
    if source.parse::<crate::containers::reference::Reference>().is_err() {
        return invalid(format!("ContainerSpec: the image {source:?} at {target} is not a valid repository/tag"));
    }
    if image_subpath.starts_with('/') || image_subpath.split('/').any(|part| part == "..") {
        return invalid(format!("ContainerSpec: the subpath at {target} must be a relative path within the image"));
    }
    if mount.bind.is_some() || mount.volume.is_some() || mount.tmpfs.is_some() {
        return invalid(format!("ContainerSpec: the image mount at {target} has options of another type of mount"));
    }
    Ok(())
}

/// Checks references to secrets or configs: each needs a name and a file of its own.
fn references<'a>(kind: &str, list: impl Iterator<Item = (&'a str, &'a FileTarget)>) -> Result<(), Invalid> {
    let mut targets = std::collections::BTreeMap::new();
    for (name, file) in list {
        if name.is_empty() {
            return invalid(format!("malformed {kind} reference"));
        }
        if file.name.is_empty() {
            return invalid(format!("malformed file {kind} reference, invalid target file name provided"));
        }
        if let Some(other) = targets.insert(&file.name, name) {
            return invalid(format!(
                "{kind} references '{other}' and '{name}' have a conflicting target: '{}'",
                file.name
            ));
        }
    }
    Ok(())
}

/// A credential spec's config must be among the configs for the runtime. On Linux no config is, so all are refused.
fn privileges(spec: &ContainerSpec) -> Result<(), Invalid> {
    match spec.privileges.as_ref().and_then(|p| p.credential_spec.as_ref()) {
        Some(CredentialSpec::Config(id)) => invalid(format!(
            "CredentialSpec references config '{id}', but that config isn't in config references with RuntimeTarget"
        )),
        Some(CredentialSpec::File(_) | CredentialSpec::Registry(_)) | None => Ok(()),
    }
}

/// Checks a health check's times: each is 0 or at least a millisecond.
fn health(config: &HealthConfig) -> Result<(), Invalid> {
    let times = [
        ("Interval", config.interval),
        ("Timeout", config.timeout),
        ("StartPeriod", config.start_period),
        ("StartInterval", config.start_interval),
    ];
    if let Some((name, _)) = times.iter().find(|(_, nanos)| *nanos != 0 && *nanos < 1_000_000) {
        return invalid(format!("ContainerSpec: {name} in HealthConfig cannot be less than 1ms"));
    }
    if config.retries < 0 {
        return invalid("ContainerSpec: Retries in HealthConfig cannot be negative");
    }
    Ok(())
}

fn endpoint(spec: &EndpointSpec) -> Result<(), Invalid> {
    let mut published = std::collections::BTreeMap::<_, Vec<_>>::new();
    for port in &spec.ports {
        if port.target_port == 0 {
            return invalid("EndpointSpec: invalid target port 0");
        }
        let address = port.bound_address();
        let others = published.entry((port.published_port, port.protocol)).or_default();
        let overlaps = |other: &Option<_>| address.is_none() || other.is_none() || *other == address;
        if port.published_port != 0 && others.iter().any(overlaps) {
            return invalid("EndpointSpec: duplicate published ports provided");
        }
        others.push(address);
    }
    Ok(())
}

/// Checks that constraints can be parsed. Separate from [`service`], because Docker answers with another status.
pub fn constraints(spec: &ServiceSpec) -> Result<(), Invalid> {
    let constraints = spec.task.placement.iter().flat_map(|p| &p.constraints);
    constraints.map(|text| text.parse::<Constraint>()).try_for_each(|parsed| parsed.map(drop).map_err(Invalid))
}

/// Checks everything in a service spec that needs no store.
pub fn service(spec: &ServiceSpec) -> Result<(), Invalid> {
    name(&spec.name)?;
    labels::check(Object::Service, &spec.labels)?;
    traffic::check_service(&spec.labels)?;
    stop_after(&spec.labels)?;
    check_scope(spec)?;
    crate::data::backup::policy::check(spec)?;
    crate::data::volume::replication::labels::check(spec)?;
    if failover_delay(&spec.labels)?.is_some() && matches!(spec.mode, Mode::Global | Mode::GlobalJob) {
        return invalid(format!(
            "label {FAILOVER_DELAY_LABEL}: the tasks of a global service never fail over; remove it"
        ));
    }
    update_deadline(&spec.labels)?;
    crate::deploys::stack::sealed::TryLabel::read(&spec.labels)?;
    task(&spec.task)?;
    crate::services::pod::labels::PodLabels::read(&spec.labels)?;
    crate::services::extras::check::service(spec)?;
    crate::deploys::automation::check(spec, &spec.labels)?;
    let negative = |count: u64| i64::try_from(count).is_err();
    match spec.mode {
        Mode::Replicated { replicas } if negative(replicas) => {
            return invalid("Number of replicas must be non-negative");
        }
        Mode::ReplicatedJob { max_concurrent, .. } if negative(max_concurrent) => {
            return invalid("Maximum concurrent jobs must not be negative");
        }
        Mode::ReplicatedJob { total_completions, .. } if negative(total_completions) => {
            return invalid("Total completed jobs must not be negative");
        }
        Mode::Replicated { .. } | Mode::Global | Mode::ReplicatedJob { .. } | Mode::GlobalJob => {}
    }
    if spec.mode.is_job() && spec.update.is_some() {
        return invalid("Jobs may not have an update config");
    }
    spec.update.iter().chain(&spec.rollback).try_for_each(update)?;
    spec.endpoint.iter().try_for_each(endpoint)
}

/// Checks the swarm's own spec.
pub fn cluster(spec: &ClusterSpec) -> Result<(), Invalid> {
    if spec.node_cert_expiry < Duration::from_secs(3600) {
        return invalid("minimum certificate expiry time is: 1h0m0s");
    }
    if spec.name != "default" {
        return invalid("swarm spec must be named \"default\"");
    }
    Ok(())
}

/// Checks the container of a pod's member, given as [`ServiceSpec::with_only`] returns it.
pub fn member(spec: &ServiceSpec) -> Result<(), Invalid> {
    task(&spec.task)?;
    crate::services::extras::check::service(spec)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::service::PortConfig;

    fn web() -> ServiceSpec {
        let mut spec = ServiceSpec { name: "web".into(), ..Default::default() };
        spec.task.container.image = "nginx".into();
        spec
    }

    #[track_caller]
    fn refused(change: impl Fn(&mut ServiceSpec), text: &str) {
        let mut spec = web();
        change(&mut spec);
        assert_eq!(service(&spec).unwrap_err().to_string(), text);
    }

    #[test]
    fn a_minimal_service_is_valid() {
        service(&web()).unwrap();
    }

    #[test]
    fn errors_have_dockers_texts() {
        refused(|s| s.name = "a b".into(), "name must be valid as a DNS name component");
        refused(|s| s.name = "-a".into(), "name must be valid as a DNS name component");
        refused(|s| s.name = "a".repeat(64), "name must be 63 characters or fewer");
        refused(|s| s.task.container.image = String::new(), "ContainerSpec: image reference must be provided");
        refused(|s| s.task.container.image = "A B".into(), "ContainerSpec: \"A B\" is not a valid repository/tag");
        let port = |p| PortConfig { target_port: 80, published_port: p, ..Default::default() };
        refused(
            |s| s.endpoint = Some(EndpointSpec { ports: vec![port(80), port(80)], ..Default::default() }),
            "EndpointSpec: duplicate published ports provided",
        );
        refused(
            |s| {
                s.task.resources = Some(crate::services::task::ResourceRequirements {
                    limits: Some(Resources { memory_bytes: 1, ..Default::default() }),
                    ..Default::default()
                });
            },
            "invalid memory value 1: Must be at least 4MiB",
        );
    }

    #[test]
    fn a_misspelt_skep_label_is_refused() {
        refused(
            |s| _ = s.labels.insert("skep.network.allow-form".into(), "web".into()),
            "unknown label skep.network.allow-form: the nearest known one is skep.network.allow-from",
        );
        refused(
            |s| _ = s.labels.insert("skep.mesh.policy".into(), "global".into()),
            "label skep.mesh.policy=global: must be cluster or local",
        );
        let labels = Labels::from([("skep.weight".to_owned(), "2".to_owned())]);
        assert_eq!(
            node_labels(&labels).unwrap_err().0,
            "unknown label skep.weight: the nearest known one is skep.balance.weight"
        );
    }

    #[test]
    fn stop_after_has_a_minimum_and_a_maximum() {
        let labelled = |text: &str| Labels::from([(STOP_AFTER_LABEL.to_owned(), text.to_owned())]);
        assert_eq!(stop_after(&Labels::new()), Ok(None));
        assert_eq!(stop_after(&labelled("1m30s")), Ok(Some(Duration::from_secs(90))));
        for bad in ["", "5", "2s", "-5s", "25h", "soon"] {
            let text = format!("label skep.stop-after={bad}: must be a duration from 3s to 24h, such as 5s or 1m30s");
            refused(|s| s.labels = labelled(bad), &text);
        }
    }
}
