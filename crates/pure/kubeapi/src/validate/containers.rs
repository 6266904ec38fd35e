//! Validates a container in a pod's spec.

use super::field::{Field, unique};
use super::names;
use crate::quantity;

pub(super) const PROBES: &str = "livenessProbe readinessProbe startupProbe";

pub(super) fn container(container: &Field<'_>) {
    container.at("name").required().follows(names::dns_label);
    container.at("image").required();
    container.at("imagePullPolicy").one_of(&["Always", "IfNotPresent", "Never"]);
    container.at("terminationMessagePolicy").one_of(&["File", "FallbackToLogsOnError"]);
    let ports = container.at("ports").items();
    unique(&ports, "name");
    for port in ports {
        port.at("containerPort").required();
        port.present("name containerPort hostPort").iter().for_each(Field::port);
        port.at("protocol").protocol();
    }
    let mounts = container.at("volumeMounts").items();
    unique(&mounts, "mountPath");
    for mount in mounts {
        mount.at("mountPath").required();
        mount.at("mountPropagation").one_of(&["Bidirectional", "HostToContainer", "None"]);
        let has_both = mount.present("subPath subPathExpr").len() > 1;
        mount.at("subPathExpr").invalid_if(has_both, "subPathExpr and subPath are mutually exclusive");
        mount.present("subPath subPathExpr").iter().for_each(|path| path.follows(names::descending_path));
    }
    environment(container);
    handlers(container);
    resources(&container.at("resources"));
    security(&container.at("securityContext"));
}

fn resources(resources: &Field<'_>) {
    let (limits, requests) = (resources.at("limits"), resources.at("requests"));
    for amounts in [&limits, &requests] {
        for name in amounts.keys() {
            let amount = amounts.entry(name);
            amount.check_text(name, names::qualified);
            amount.invalid_if(amount.text().starts_with('-'), "must be greater than or equal to 0");
        }
    }
    for name in limits.keys() {
        let limit = limits.entry(name);
        let both = quantity::millis(&requests.value[name]).zip(quantity::millis(limit.value));
        let why = format!("must be less than or equal to {name} limit of {}", limit.text());
        requests.invalid_if(both.is_some_and(|(request, limit)| request > limit), &why);
    }
}

pub(super) fn security(context: &Field<'_>) {
    let ids = [context.present("runAsUser runAsGroup fsGroup"), context.at("supplementalGroups").items()].concat();
    ids.iter().for_each(|id| id.within(0..=i32::MAX.into()));
    for profile in context.present("seccompProfile appArmorProfile") {
        profile.at("type").required().one_of(&["Localhost", "RuntimeDefault", "Unconfined"]);
        let name = profile.at("localhostProfile");
        name.required_if(
            profile.value["type"] == "Localhost" && name.value.is_null(),
            "must be set when the type is Localhost",
        );
    }
    context.at("seccompProfile.localhostProfile").follows(names::descending_path);
    context.at("fsGroupChangePolicy").one_of(&["Always", "OnRootMismatch"]);
    context.at("supplementalGroupsPolicy").one_of(&["Merge", "Strict"]);
    context.at("procMount").one_of(&["Default", "Unmasked"]);
    let sysctls = context.at("sysctls").items();
    unique(&sysctls, "name");
    sysctls.iter().for_each(|sysctl| sysctl.at("name").required().follows(names::sysctl));
    let is_contradictory = context.value["privileged"] == true && context.value["allowPrivilegeEscalation"] == false;
    context.invalid_if(is_contradictory, "cannot set `allowPrivilegeEscalation` to false and `privileged` to true");
}

fn environment(container: &Field<'_>) {
    for variable in container.at("env").items() {
        variable.at("name").required().follows(names::variable);
        for source in variable.present("valueFrom") {
            source.invalid_if(variable.at("value").is_set(), "may not be specified when `value` is not empty");
            source.union("fieldRef resourceFieldRef configMapKeyRef secretKeyRef fileKeyRef", "source");
            for reference in source.present("configMapKeyRef secretKeyRef") {
                reference.at("name").required().follows(names::subdomain);
                reference.at("key").required().follows(names::data_key);
            }
        }
    }
    for source in container.at("envFrom").items() {
        source.union("configMapRef secretRef", "source");
        source.at("prefix").follows(names::variable);
        for reference in source.present("configMapRef secretRef") {
            reference.at("name").required().follows(names::subdomain);
        }
    }
}

fn handlers(container: &Field<'_>) {
    for handler in container.present(&format!("{PROBES} lifecycle.postStart lifecycle.preStop")) {
        handler.union("exec httpGet tcpSocket grpc sleep", "handler type");
        handler.present("httpGet tcpSocket grpc").iter().for_each(|call| call.at("port").required().port());
        handler.present("exec").iter().for_each(|exec| _ = exec.at("command").required());
        handler.at("httpGet.scheme").one_of(&["HTTP", "HTTPS"]);
        for header in handler.at("httpGet.httpHeaders").items() {
            header.at("name").required().follows(names::header);
        }
        handler.at("terminationGracePeriodSeconds").at_least(1);
        handler.at("sleep.seconds").at_least(0);
        let numbers =
            handler.present("initialDelaySeconds timeoutSeconds periodSeconds successThreshold failureThreshold");
        numbers.iter().for_each(|number| number.at_least(0));
    }
    for threshold in container.present("livenessProbe.successThreshold startupProbe.successThreshold") {
        threshold.invalid_if(*threshold.value != 1, "must be 1");
    }
}
