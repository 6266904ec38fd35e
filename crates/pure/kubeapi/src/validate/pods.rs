//! Validates the spec of a pod or of a pod template.

use std::collections::BTreeSet;

use super::containers::{PROBES, container, security};
use super::field::{Field, unique};
use super::volumes::volume;
use super::{names, placement};

pub(super) fn pod(spec: &Field<'_>) {
    template(spec, &["Always", "Never", "OnFailure"]);
    mounts(spec, &[]);
    let without_images = |containers: &serde_json::Value| {
        let mut containers = containers.as_array().cloned();
        containers
            .iter_mut()
            .flatten()
            .filter_map(|container| container.get_mut("image"))
            .for_each(|image| _ = image.take());
        containers
    };
    let lists = ["containers", "initContainers"].map(|key| spec.at(key));
    let is_changed = spec.is_changed_beside("containers initContainers activeDeadlineSeconds tolerations")
        || lists.iter().any(|list| list.old.is_some_and(|old| without_images(old) != without_images(list.value)));
    let why = "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,\
               `spec.activeDeadlineSeconds`,`spec.tolerations`";
    spec.forbidden_if(is_changed, why);
}

pub(super) fn template(spec: &Field<'_>, restart_policies: &[&str]) {
    let volumes = spec.at("volumes").items();
    unique(&volumes, "name");
    volumes.iter().for_each(volume);
    let (ordinary, initial) = (spec.at("containers").required().items(), spec.at("initContainers").items());
    for step in initial.iter().filter(|step| step.at("restartPolicy").text() != "Always") {
        for field in step.present(&format!("lifecycle {PROBES}")) {
            field.forbidden_if(true, "may not be set for init containers without restartPolicy=Always");
        }
    }
    let containers = [ordinary, initial].concat();
    unique(&containers, "name");
    containers.iter().for_each(container);

    spec.at("restartPolicy").one_of(restart_policies);
    spec.present("hostname subdomain").iter().for_each(|name| name.follows(names::dns_label));
    spec.present("serviceAccountName nodeName priorityClassName")
        .iter()
        .for_each(|name| name.follows(names::subdomain));
    spec.at("activeDeadlineSeconds").at_least(1);
    spec.present("os").iter().for_each(|os| os.at("name").required().one_of(&["linux", "windows"]));
    placement::check(spec);
    host_ports(spec);
    name_resolution(spec);
    security(&spec.at("securityContext"));
}

/// Each mount must name a volume, or one of a StatefulSet's `claims`.
pub(super) fn mounts(spec: &Field<'_>, claims: &[Field<'_>]) {
    let mut known = BTreeSet::from_iter(spec.at("volumes").items().iter().map(|volume| volume.at("name").text()));
    known.extend(claims.iter().map(|claim| claim.at("metadata.name").text()));
    for container in spec.present("containers initContainers").iter().flat_map(Field::items) {
        let names = container.at("volumeMounts").items().into_iter().map(|mount| mount.at("name"));
        for name in names.filter(|name| !known.contains(name.text())) {
            name.fail("FieldValueNotFound", format!("Not found: {:?}", name.text()));
        }
    }
}

fn name_resolution(spec: &Field<'_>) {
    spec.at("dnsPolicy").one_of(&["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"]);
    let servers = spec.at("dnsConfig.nameservers");
    servers.all_follow(names::address);
    servers
        .required_if(spec.value["dnsPolicy"] == "None" && !servers.is_set(), "must be given when `dnsPolicy` is None");
    spec.at("dnsConfig.searches").all_follow(names::search_domain);
    spec.at("dnsConfig.options").items().iter().for_each(|option| _ = option.at("name").required());
    for alias in spec.at("hostAliases").items() {
        alias.at("ip").required().follows(names::address);
        alias.at("hostnames").all_follow(names::subdomain);
    }
}

fn host_ports(spec: &Field<'_>) {
    let mut taken = BTreeSet::new();
    for port in spec.at("containers").items().iter().flat_map(|container| container.at("ports").items()) {
        for number in port.present("hostPort") {
            let is_mapped = *number.value != port.value["containerPort"];
            number.invalid_if(
                is_mapped && spec.value["hostNetwork"] == true,
                "must match `containerPort` when `hostNetwork` is true",
            );
            let is_free = taken.insert((number.value.as_i64(), port.at("protocol").text(), port.at("hostIP").text()));
            number.invalid_if(!is_free, "must be unique");
        }
    }
}
