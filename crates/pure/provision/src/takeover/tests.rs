//! Tests of the plans for migrating from Docker to skep (`skep takeover`). They cover the kinds of Docker installations
//! that the end-to-end tests do not set up.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::docker::{ServiceSpec, Whole};

fn parsed<T: DeserializeOwned>(json: Value) -> T {
    crate::docker::parse("a test", &json).unwrap()
}

fn plan(survey: &Survey) -> Plan {
    super::plan(survey).unwrap()
}

/// Three hosts with data in the volume `data`, whose service runs on the hosts in `running`.
fn swarm(running: &[usize]) -> Survey {
    let host = |position: usize| HostSurvey {
        info: parsed(
            json!({ "Name": format!("host{position}"), "DockerRootDir": "/docker", "Swarm": { "NodeID": format!("id{position}") } }),
        ),
        volumes: vec![parsed(json!({ "Name": "data", "Driver": "local" }))],
        filled: [("data".to_owned(), 1)].into(),
        containers: vec![parsed(json!({
            "Config": { "Labels": { "com.docker.swarm.service.id": "db" } },
            "State": { "Running": running.contains(&position) },
            "Mounts": [{ "Type": "volume", "Name": "data", "RW": true }],
        }))],
        free_bytes: u64::MAX,
        ..HostSurvey::default()
    };
    let template = json!({ "ContainerSpec": { "Mounts": [{ "Type": "volume", "Source": "data" }] } });
    let spec =
        json!({ "Name": "db", "Mode": { "Replicated": { "Replicas": running.len() } }, "TaskTemplate": template });
    Survey {
        hosts: (0..3).map(host).collect(),
        services: vec![parsed(json!({ "ID": "db", "Spec": spec }))],
        ..Survey::default()
    }
}

fn copies(plan: &Plan) -> Vec<usize> {
    plan.hosts.iter().map(|host| host.volumes.len()).collect()
}

fn constraints(service: &Object<Whole<ServiceSpec>>) -> &Value {
    &service.request.json()["TaskTemplate"]["Placement"]["Constraints"]
}

#[test]
fn only_a_running_task_makes_other_copies_outdated() {
    assert_eq!(copies(&plan(&swarm(&[1]))), [0, 1, 0]);
    assert_eq!(copies(&plan(&swarm(&[]))), [1, 1, 1]);
}

#[test]
fn a_service_is_pinned_wherever_nothing_else_keeps_it_with_its_data() {
    let single = plan(&swarm(&[1]));
    assert_eq!(single.objects.services[0].request, swarm(&[1]).services[0].spec);
    assert_eq!(constraints(&single.specs_for_return[0]), &json!(["node.id == id1"]));
    assert_eq!(constraints(&plan(&swarm(&[0, 2])).objects.services[0]), &json!(["node.id != id1"]));
}

#[test]
fn plugins_userns_remap_and_a_full_disk_are_refused_by_name() {
    let mut survey = swarm(&[0]);
    survey.services[0].spec.edit(|spec| spec["TaskTemplate"]["LogDriver"] = json!({ "Name": "loki" })).unwrap();
    survey.hosts[0].plugins = vec![parsed(json!({ "Name": "loki:latest" })), parsed(json!({ "Name": "sshfs:latest" }))];
    survey.hosts[0].volumes.push(parsed(json!({ "Name": "far", "Driver": "sshfs:latest" })));
    survey.hosts[1].info.edit(|info| info["SecurityOptions"] = json!(["name=userns"])).unwrap();
    survey.hosts[2].free_bytes = 0;
    let refusals = plan(&survey).remarks.refusals.join("\n");
    for part in ["volume far on host0", "the plugin loki", "host1: dockerd has userns-remap", "host2: the copies need"]
    {
        assert!(refusals.contains(part), "{refusals}");
    }
}

/// One host without a swarm, whose images have these tags and digests.
fn with_images(is_in_containerd: bool, images: &[(&str, &str)]) -> Survey {
    let image = |(tag, repository): &(&str, &str)| {
        let digests =
            Vec::from_iter((!repository.is_empty()).then(|| format!("{repository}@sha256:{}", "a".repeat(64))));
        parsed(json!({ "Id": format!("id of {tag}"), "RepoTags": [tag], "RepoDigests": digests }))
    };
    let status = Vec::from_iter(is_in_containerd.then_some(["driver-type", "io.containerd.snapshotter.v1"]));
    let host = HostSurvey {
        info: parsed(json!({ "Name": "host0", "DockerRootDir": "/docker", "DriverStatus": status })),
        images: images.iter().map(image).collect(),
        free_bytes: u64::MAX,
        ..HostSurvey::default()
    };
    Survey { hosts: vec![host], ..Survey::default() }
}

fn moving_names(plan: &Plan) -> Vec<&str> {
    plan.hosts[0].images.values().flatten().map(String::as_str).collect()
}

#[test]
fn from_containerds_store_every_tagged_image_moves_and_none_passes_for_a_registrys() {
    let plan = plan(&with_images(true, &[("nginx:1", "nginx"), ("report:1", "report")]));
    assert_eq!(moving_names(&plan), ["nginx:1", "report:1"]);
}

#[test]
fn from_overlay2_an_image_moves_unless_it_is_listed_as_a_registrys() {
    let plan = plan(&with_images(false, &[("nginx:1", "nginx"), ("previous:1", "shop"), ("report:1", "")]));
    assert_eq!(Vec::from_iter(plan.hosts[0].images.keys()), ["id of previous:1", "id of report:1"]);
    assert_eq!(plan.remarks.notes, ["These unused images from registries stay behind on host0: nginx:1."]);
}

#[test]
fn a_container_whose_image_has_lost_its_blobs_stops_the_plan() {
    let mut survey = with_images(true, &[]);
    survey.hosts[0].containers.push(parsed(json!({ "Name": "/app", "State": { "Running": true } })));
    assert!(plan(&survey).remarks.refusals.is_empty());
    survey.hosts[0].unreadable.insert("app".into(), "its image is gone".into());
    let refusals = plan(&survey).remarks.refusals.join("\n");
    assert!(refusals.contains("container app on host0") && refusals.contains("its image is gone"), "{refusals}");
}

#[test]
fn a_task_whose_image_is_gone_stops_the_plan_unless_its_name_has_another() {
    let mut survey = swarm(&[0]);
    survey.services[0].spec.edit(|spec| spec["TaskTemplate"]["ContainerSpec"]["Image"] = "db".into()).unwrap();
    survey.hosts[0].containers[0].edit(|container| container["Image"] = "id of the old one".into()).unwrap();
    let refusals = plan(&survey).remarks.refusals.join("\n");
    assert!(refusals.contains("service db on host0") && refusals.contains("`docker pull db`"), "{refusals}");
    survey.hosts[0].images.push(parsed(json!({ "Id": "id of the new one", "RepoTags": ["db:latest"] })));
    assert_eq!(plan(&survey).remarks.refusals, [""; 0]);
}

#[test]
fn a_task_whose_image_has_lost_its_tag_stops_the_plan_unless_the_service_names_its_id() {
    let id = "sha256:a5ccab5f4109a5ccab5f4109";
    let mut survey = swarm(&[0]);
    survey.services[0].spec.edit(|spec| spec["TaskTemplate"]["ContainerSpec"]["Image"] = "db:2".into()).unwrap();
    survey.hosts[0].containers[0].edit(|container| container["Image"] = id.into()).unwrap();
    survey.hosts[0].images.push(parsed(json!({ "Id": id, "RepoTags": [] })));
    let refusals = plan(&survey).remarks.refusals.join("\n");
    assert!(refusals.contains(&format!("`docker tag {id} db:2`")), "{refusals}");
    survey.services[0]
        .spec
        .edit(|spec| spec["TaskTemplate"]["ContainerSpec"]["Image"] = "a5ccab5f4109".into())
        .unwrap();
    assert_eq!(plan(&survey).remarks.refusals, [""; 0]);
}

#[test]
fn the_finish_names_a_store_of_containerd_outside_dockerds_data_root() {
    let mut survey = with_images(true, &[]);
    assert_eq!(plan(&survey).hosts[0].how_to_free_room(), ["To free the room on host0, remove /docker/set-aside-*"]);
    survey.hosts[0].containerd_root = Some("/var/lib/containerd".into());
    assert!(plan(&survey).hosts[0].how_to_free_room()[1].contains("are in /var/lib/containerd"));
}

#[test]
fn the_plan_says_when_containers_lose_selinux() {
    let mut survey = with_images(false, &[]);
    survey.hosts[0]
        .info
        .edit(|info| info["SecurityOptions"] = json!(["name=seccomp,profile=builtin", "name=selinux"]))
        .unwrap();
    assert!(plan(&survey).remarks.notes.concat().contains("On host0, Docker confines containers with SELinux"));
}

#[test]
fn a_moved_volume_returns_only_if_its_home_is_known() {
    let plan = plan(&swarm(&[1]));
    let held = [[].into(), ["data".to_owned()].into(), ["data".to_owned()].into()];
    assert!(transfers(&plan, &held, None).is_err());
    let found = transfers(&plan, &held, Some(&[("data".to_owned(), 2)].into())).unwrap();
    assert_eq!(Vec::from_iter(found.iter().map(|transfer| (transfer.from, transfer.to))), [(2, 1)]);
}

#[test]
fn a_service_waits_for_the_data_of_a_host_that_is_left_out() {
    let mut record = Record { serial: 1, stage: Stage::Joining, plan: plan(&swarm(&[1])), specs: Default::default() };
    record.leave_out(2).unwrap();
    assert!(constraints(&record.plan.objects.services[0]).is_null());
    record.leave_out(1).unwrap();
    assert_eq!(constraints(&record.plan.objects.services[0]), &json!(["node.id == id1"]));
}

#[test]
fn a_service_that_has_run_to_its_end_stays_ended_and_returns_to_its_data() {
    let mut survey = swarm(&[]);
    survey.hosts[1..].iter_mut().for_each(|host| host.volumes.clear());
    survey.services[0].spec.edit(|spec| spec["Mode"]["Replicated"]["Replicas"] = 1.into()).unwrap();
    survey.services[0].spec.edit(|spec| spec["TaskTemplate"]["RestartPolicy"]["Condition"] = "none".into()).unwrap();
    survey.tasks.push(parsed(json!({ "ServiceID": "db", "Status": { "State": "complete" } })));
    let plan = plan(&survey);
    assert_eq!(plan.objects.services[0].request.json()["Mode"]["Replicated"]["Replicas"], 0);
    assert_eq!(constraints(&plan.specs_for_return[0]), &json!(["node.id == id0"]));
}

#[test]
fn a_host_that_was_left_out_is_told_from_another_with_its_name() {
    let mut own = Record { serial: 1, stage: Stage::Joining, plan: plan(&swarm(&[1])), specs: Default::default() };
    for (position, host) in own.plan.hosts.iter_mut().enumerate() {
        (host.hostname, host.address) = ("debian".to_owned(), format!("10.0.0.{position}"));
    }
    let mut newest = Record { stage: Stage::Done, ..own.clone() };
    newest.leave_out(2).unwrap();
    let facts = |last| crate::host::Facts {
        hostname: "debian".to_owned(),
        addresses: vec![[10, 0, 0, last].into()],
        ..Default::default()
    };
    assert_eq!([1, 2].map(|last| newest.left_out(&own, &facts(last))), [None, Some(2)]);
}

#[test]
fn a_record_is_stored_with_dockers_json_as_it_came() {
    let mut survey = swarm(&[1]);
    survey.services[0].spec.edit(|spec| spec["Later"] = json!({ "b": null, "a": [] })).unwrap();
    let record = Record { serial: 1, stage: Stage::Done, plan: plan(&survey), specs: Default::default() };
    let stored = json!(record);
    assert_eq!(&stored["plan"]["objects"]["services"][0]["request"], survey.services[0].spec.json());
    assert_eq!(stored["plan"]["init"], json!({ "Spec": {} }));
    let host = &stored["plan"]["hosts"][1];
    assert_eq!(host.get("node_spec"), Some(&Value::Null));
    let request = json!({ "Name": "data", "Driver": "local", "Labels": null, "DriverOpts": null });
    assert_eq!(host["volumes"][0]["request"], request);
    let read: Record = serde_json::from_str(&stored.to_string()).unwrap();
    assert_eq!(serde_json::to_string(&read).unwrap(), stored.to_string());
}
