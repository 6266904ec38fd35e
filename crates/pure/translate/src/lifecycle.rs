//! Translates the Compose keys that decide when tasks start and are replaced: mode, restart, dependencies, and the
//! order of updates.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_compose::Node;
use skep_model::deploys::stack::{Condition, Gate};
use skep_model::services::service::{FailureAction, Mode, UpdateConfig, UpdateOrder};
use skep_model::services::task::{RestartCondition, RestartPolicy};

use crate::input::{Input, Result, Service};
use crate::names;
use crate::values::{given, scalar};

const COMPLETED: &str = "service_completed_successfully";

/// Returns the services whose completion another service awaits. They are migrations.
pub(crate) fn awaited<'a>(input: &Input<'a>) -> BTreeSet<&'a str> {
    let dependencies = input.project.services().flat_map(|(_, service)| service.map("depends_on"));
    dependencies.filter(|(_, dependency)| dependency.text("condition") == Some(COMPLETED)).map(|(key, _)| key).collect()
}

pub(crate) fn translate(input: &Input<'_>, service: &mut Service<'_>, is_migration: bool) -> Result<()> {
    let (node, requested) = (service.node, &mut service.requested);
    requested.spec.mode = mode(input, node, is_migration)?;
    let mut restart = restart(input, node)?;
    let written = node.find(&["deploy", "restart_policy"]).or(given(node, "restart"));
    match written {
        None if is_migration => restart = never_restarted(),
        Some(written) if is_migration && restart.condition == RestartCondition::Any => {
            let reason = "another service waits for it to complete";
            input.warn(written, format!("{} is restarted only after a failure: {reason}", service.key));
            restart.condition = RestartCondition::OnFailure;
        }
        Some(_) | None => {}
    }
    requested.has_no_restart = written.is_none() && !requested.spec.mode.is_job();
    requested.spec.task.restart = Some(restart);
    for (key, dependency) in node.map("depends_on") {
        // An optional dependency may be in an inactive profile. Compose waits for no service without replicas.
        let Some(other) = input.project.root.find(&["services", key]) else { continue };
        if replicas(input, other)? == Some(0) {
            continue;
        }
        let condition = match dependency.text("condition") {
            Some("service_healthy") => Condition::Healthy,
            Some(COMPLETED) => Condition::Completed,
            _ => Condition::Started,
        };
        requested.gates.push(Gate {
            service: names::scoped(input.stack(), key),
            condition,
            restarts: dependency.flag("restart"),
        });
    }
    Ok(())
}

pub(crate) fn never_restarted() -> RestartPolicy {
    RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() }
}

fn replicas(input: &Input<'_>, node: &Node) -> Result<Option<u64>> {
    let of_deploy = node.get("deploy").map(|deploy| input.count(deploy, "replicas")).transpose()?.flatten();
    Ok(of_deploy.or(input.count(node, "scale")?))
}

/// `restart: no` alone makes no job: nothing tells a program that ends from a server, and a deploy waits for a job.
fn mode(input: &Input<'_>, node: &Node, is_migration: bool) -> Result<Mode> {
    const MODES: [&str; 4] = ["replicated", "replicated-job", "global", "global-job"];
    let deploy = node.get("deploy").unwrap_or(node);
    let word = input.word(deploy, "mode", &MODES)?.unwrap_or("");
    let is_job = is_migration || word.ends_with("-job");
    let count = replicas(input, node)?;
    if word.starts_with("global") {
        if count.is_some() {
            return Err(input.refuse_key(deploy, "a global service has one task on each node: remove its replicas"));
        }
        return Ok(if is_job { Mode::GlobalJob } else { Mode::Global });
    }
    let replicas = count.unwrap_or(1);
    Ok(if is_job {
        Mode::ReplicatedJob { max_concurrent: replicas, total_completions: replicas }
    } else {
        Mode::Replicated { replicas }
    })
}

fn restart(input: &Input<'_>, node: &Node) -> Result<RestartPolicy> {
    const CONDITIONS: [(&str, RestartCondition); 6] = [
        ("none", RestartCondition::None),
        ("no", RestartCondition::None),
        ("on-failure", RestartCondition::OnFailure),
        ("any", RestartCondition::Any),
        ("always", RestartCondition::Any),
        ("unless-stopped", RestartCondition::Any),
    ];
    if let Some(policy) = node.find(&["deploy", "restart_policy"]) {
        let condition = input.choice(policy, "condition", &CONDITIONS)?.unwrap_or(RestartCondition::Any);
        let window = input.duration(policy, "window")?;
        return Ok(RestartPolicy {
            condition,
            delay: input.duration(policy, "delay")?,
            max_attempts: input.count(policy, "max_attempts")?.unwrap_or(0),
            window: window.unwrap_or(Duration::ZERO),
            has_zero_window: window == Some(Duration::ZERO),
        });
    }
    let on_failure = RestartPolicy { condition: RestartCondition::OnFailure, ..RestartPolicy::default() };
    let Some(value) = given(node, "restart") else { return Ok(on_failure) };
    let text = scalar(value);
    match (text.as_str(), text.strip_prefix("on-failure:").map(str::parse)) {
        ("no", _) => Ok(never_restarted()),
        ("always" | "unless-stopped", _) => Ok(RestartPolicy::default()),
        ("on-failure", _) => Ok(on_failure),
        (_, Some(Ok(max_attempts))) => Ok(RestartPolicy { max_attempts, ..on_failure }),
        _ => {
            let known = "no, always, unless-stopped, on-failure or on-failure:COUNT";
            Err(input.refuse(value, format!("restart cannot be {}: use {known}", value.shown())))
        }
    }
}

/// Sets how updates and rollbacks proceed. An order that the file leaves open is stop-first, until `access` chooses.
pub(crate) fn set_updates(input: &Input<'_>, service: &mut Service<'_>, monitor: Option<Duration>) -> Result<()> {
    let requested = &mut service.requested;
    let [update, rollback] = ["update_config", "rollback_config"].map(|key| service.node.find(&["deploy", key]));
    if requested.spec.mode.is_job() {
        if let Some(section) = update.or(rollback) {
            input.warn(
                section,
                format!("{} is a job, so its update_config and rollback_config have no effect", service.key),
            );
        }
        return Ok(());
    }
    let has_order = |section: &Node| given(section, "order").is_some();
    requested.spec.update = Some(update_config(input, update, monitor)?);
    requested.spec.rollback = Some(update_config(input, rollback, monitor)?);
    requested.has_own_order = update.is_some_and(has_order);
    requested.has_own_rollback_order = rollback.is_some_and(has_order);
    Ok(())
}

fn update_config(input: &Input<'_>, section: Option<&Node>, monitor: Option<Duration>) -> Result<UpdateConfig> {
    let Some(section) = section else { return Ok(UpdateConfig { monitor, ..UpdateConfig::default() }) };
    const ACTIONS: [(&str, FailureAction); 3] =
        [("pause", FailureAction::Pause), ("continue", FailureAction::Continue), ("rollback", FailureAction::Rollback)];
    const ORDERS: [(&str, UpdateOrder); 2] =
        [("stop-first", UpdateOrder::StopFirst), ("start-first", UpdateOrder::StartFirst)];
    Ok(UpdateConfig {
        parallelism: input.count(section, "parallelism")?.unwrap_or(1),
        delay: input.duration(section, "delay")?.unwrap_or(Duration::ZERO),
        failure_action: input.choice(section, "failure_action", &ACTIONS)?.unwrap_or(FailureAction::Pause),
        monitor: monitor.or(input.duration(section, "monitor")?),
        max_failure_ratio: section.get("max_failure_ratio").and_then(Node::as_float).unwrap_or(0.0) as f32,
        order: input.choice(section, "order", &ORDERS)?.unwrap_or(UpdateOrder::StopFirst),
    })
}
