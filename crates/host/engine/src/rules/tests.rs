//! Tests of the validation of requests: container creation and updates, mounts, execs and volume options.

use serde_json::{Value, json};
use skep_model::ErrorKind;
use skep_model::containers::container::{ContainerConfig, HostConfig};

use super::resources::Processors;
use super::*;
use crate::container::UpdateRequest;

fn host(settings: Value) -> HostConfig {
    serde_json::from_value(settings).unwrap()
}

fn creation(settings: Value) -> Result<()> {
    let processors = Processors { count: 5, cpus: "0-3,8".into(), memory_nodes: String::new() };
    let config = ContainerConfig::default();
    let host = host(settings);
    create::container(&config, &host, &processors).and_then(|()| create::request(&config, &host, &[]))
}

fn updated(before: Value, asked: Value) -> Result<HostConfig> {
    let asked = host(asked);
    let update = UpdateRequest { restart_policy: Some(asked.restart_policy.clone()), host_config: asked };
    update::apply("c", &host(before), &update)
}

#[test]
fn settings_that_could_not_be_carried_out_are_refused_at_creation() {
    for (settings, text) in [
        (json!({"CpuShares": -1}), "invalid CPU shares (-1)"),
        (json!({"CpusetCpus": "3-8"}), "requested 3-8, available: 0-3,8"),
        (json!({"CpusetMems": "1-0"}), "Invalid value 1-0 for cpuset mems"),
        (json!({"RestartPolicy": {"Name": "on-failure", "MaximumRetryCount": -1}}), "cannot be negative"),
        (json!({"Annotations": {"": "a"}}), "invalid Annotations"),
        (json!({"Tmpfs": {"run": ""}}), "must be absolute"),
        (json!({"ExtraHosts": ["db:x"]}), "invalid IP address in add-host"),
        (json!({"PortBindings": {"80/tcp": [{"HostPort": "9-8"}]}}), "invalid port specification: \"9-8\""),
        (json!({"NetworkMode": "container:a", "Dns": ["192.0.2.1"]}), "dns and the network mode"),
        (json!({"BlkioWeightDevice": [{"Path": "/dev/a", "Weight": 5}]}), "Range of blkio weight"),
        (json!({"Mounts": [{"Type": "tmpfs", "Target": "/a", "BindOptions": {}}]}), "BindOptions must not"),
    ] {
        let error = creation(settings).unwrap_err();
        assert!(error.kind() == ErrorKind::Invalid && error.to_string().contains(text), "{error}");
    }
    creation(json!({"CpusetCpus": "1-2,8", "CpusetMems": "7", "ExtraHosts": ["db=[::1]"], "PidMode": "private"}))
        .unwrap();
}

#[test]
fn an_update_that_contradicts_the_containers_settings_is_a_conflict() {
    for (before, asked) in [
        (json!({"AutoRemove": true}), json!({"RestartPolicy": {"Name": "always"}})),
        (json!({"NanoCpus": 1}), json!({"CpuQuota": 1000})),
        (json!({"Memory": 8, "MemorySwap": 9}), json!({"Memory": 10})),
    ] {
        assert_eq!(updated(before, asked).unwrap_err().kind(), ErrorKind::Conflict);
    }
    assert_eq!(updated(json!({"Memory": 8}), json!({"Memory": 80})).unwrap().memory, 80);
}

#[test]
fn an_update_lifts_the_limit_of_processes_only_if_it_names_it() {
    let limit = |asked| updated(json!({"PidsLimit": 32}), json!({"PidsLimit": asked})).unwrap().pids_limit;
    assert_eq!([None, Some(0), Some(-1)].map(limit), [Some(32), Some(0), Some(0)]);
}

#[test]
fn modes_of_mounts_must_not_contradict_each_other() {
    assert_eq!(
        mounts::bind("/data/").unwrap(),
        mounts::Bind { source: "", target: "/data".into(), mode: mounts::Mode("") }
    );
    assert_eq!(mounts::bind("/a:/b:ro,rslave").unwrap().mode.propagation(), "rslave");
    for text in ["/a:/b:ro,rw", "/a:b", ":/b", "vol:/b:rshared", "/a:/b:ro:z"] {
        assert!(mounts::bind(text).is_err(), "{text}");
    }
    assert!(!mounts::volumes_from("a:ro,z").unwrap().1.is_writable());
    assert!(mounts::volumes_from("a:readonly").is_err());
}

#[test]
fn a_resize_needs_both_sides_and_an_exec_its_command() {
    assert_eq!(resize("24", "70000").unwrap(), (24, u16::MAX));
    assert_eq!(resize("24", "").unwrap_err().to_string(), "invalid resize width \"\": invalid syntax");
    assert!(exec(&ExecConfig::default()).is_err());
}

#[test]
fn volume_options_are_checked() {
    let refusal = |options: Value| volume::create("data", Some(&serde_json::from_value(options).unwrap()));
    assert_eq!(refusal(json!({"type": "tmpfs", "device": "tmpfs", "o": "size=1m"})), None);
    assert_eq!(refusal(json!({"kind": "x"})).unwrap(), "create data: invalid option: \"kind\"");
    assert_eq!(refusal(json!({"type": "tmpfs"})).unwrap(), "create data: missing required option: \"device\"");
    assert_eq!(refusal(json!({"size": "1g"})).unwrap(), "create data: quota size requested but no quota support");
}
