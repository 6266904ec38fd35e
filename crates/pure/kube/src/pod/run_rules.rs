//! Compiles the `PodSpec` settings that control how a container starts and ends.
//!
//! skep 0.2 accepted these fields but ignored them. So a workload whose pods were created by skep 0.2 gets the settings
//! only when its pod template next changes. This keeps an upgrade of skep from replacing pods.

use serde_json::Value;
use skep_model::kubernetes::pod_identity::PodIdentity;
use skep_model::kubernetes::pod_setup::{MessageSource, PodSetup, RunRules, TERMINATION_LOG};
use skep_model::services::lifecycle::ContainerRole;
use skep_model::services::task::{PodMember, TaskSpec};
use skep_store::Format;

use super::values::{absolute, seconds};
use crate::json::Json;
use crate::names;
use crate::write::Write;

/// `earlier` has the containers before this one in the pod.
pub(super) fn compile(given: &Value, earlier: &[PodMember]) -> RunRules {
    let grace = |probe: &str| given[probe].get("terminationGracePeriodSeconds").map(|period| seconds(period, 1));
    let ordinary = earlier.iter().map(|member| &member.lifecycle).filter(|other| other.role == ContainerRole::Peer);
    let path = absolute(given["terminationMessagePath"].text());
    // The file must not hide the root or a standard device.
    let is_own_file = !["/", "/dev/null", "/dev/stdout", "/dev/stderr", TERMINATION_LOG].contains(&path.as_str());
    RunRules {
        awaits_hooks_of: ordinary
            .filter(|other| !other.post_start.is_empty())
            .map(|other| other.name.clone())
            .collect(),
        startup_grace: grace("startupProbe"),
        liveness_grace: grace("livenessProbe"),
        message: MessageSource {
            path: is_own_file.then_some(path),
            falls_back_to_log: given["terminationMessagePolicy"] == "FallbackToLogsOnError",
        },
    }
}

/// Takes the rules out again if the swarm cannot store them yet, or if they alone would replace the workload's pods.
pub(super) fn spare_older_pods(write: &mut Write<'_>, identity: &PodIdentity, setup: &mut PodSetup) {
    if !has_rules(setup) {
        return;
    }
    let view = write.view;
    let is_older = |spec: &TaskSpec| {
        let known = spec.pod.as_ref().and_then(|pod| pod.identity.as_ref());
        !spec.setup().is_some_and(has_rules) && known.is_some_and(|known| known.template == identity.template)
    };
    let has_older_pods = names::service_of(view, &write.name).is_some_and(|service| {
        is_older(&service.spec.task) || view.tasks_of_service(&service.id).any(|task| is_older(&task.spec))
    });
    if has_older_pods || view.format() < Format::THIRD {
        setup.containers.iter_mut().for_each(|container| container.rules = RunRules::default());
        write.warn(
            "the settings of termination messages, the grace periods of probes and the order of postStart hooks apply \
             from the first change of the pods' template after all hosts are upgraded",
        );
    }
}

fn has_rules(setup: &PodSetup) -> bool {
    setup.containers.iter().any(|container| !container.rules.is_default())
}
