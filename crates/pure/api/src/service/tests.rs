//! Tests that a service's spec comes back from the API as it would from Docker, and that unsupported or invalid
//! settings are refused.

use serde_json::{Value, json};
use skep_model::services::service as model;

use super::*;
use crate::{ConvertError, go_json};

/// Body that CLI 28 sends for `docker service create --name web --replicas 3 -p 8080:80 -e A=1 --mount … nginx`.
fn cli_body() -> Value {
    json!({
        "Name": "web",
        "Labels": {"com.example": "x"},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "nginx:latest@sha256:0d17b565c37bcbd895e9d92315a05c1c3c9a29f762b011a10c54a66cd53c9b31",
                "Args": ["-g", "daemon off;"],
                "Env": ["A=1"],
                "Init": false,
                "Mounts": [
                    {"Type": "bind", "Source": "/tmp", "Target": "/h", "ReadOnly": true},
                    {"Type": "volume", "Source": "data", "Target": "/d", "VolumeOptions": {"NoCopy": true, "Labels": {"k": "v"}}},
                    {"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 1_048_576, "Mode": 1023}}
                ],
                "StopGracePeriod": 10_000_000_000_i64,
                "Healthcheck": {"Test": ["CMD-SHELL", "true"], "Interval": 1_000_000_000},
                "DNSConfig": {},
                "Isolation": "default"
            },
            "Resources": {"Limits": {"NanoCPUs": 500_000_000, "MemoryBytes": 67_108_864}, "Reservations": {"GenericResources": [{"NamedResourceSpec": {"Kind": "GPU", "Value": "a"}}, {"DiscreteResourceSpec": {"Kind": "SSD", "Value": 2}}]}},
            "RestartPolicy": {"Condition": "any", "Delay": 5_000_000_000_i64, "MaxAttempts": 0},
            "Placement": {
                "Constraints": ["node.role==worker"],
                "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}],
                "Platforms": [{"Architecture": "amd64", "OS": "linux"}]
            },
            "ForceUpdate": 0,
            "Runtime": "container"
        },
        "Mode": {"Replicated": {"Replicas": 3}},
        "UpdateConfig": {"Parallelism": 2, "Delay": 1_000_000_000, "FailureAction": "rollback", "Monitor": 5_000_000_000_i64, "MaxFailureRatio": 0.25, "Order": "start-first"},
        "RollbackConfig": {"Parallelism": 1, "FailureAction": "pause", "Monitor": 5_000_000_000_i64, "MaxFailureRatio": 0, "Order": "stop-first"},
        "EndpointSpec": {"Mode": "vip", "Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"}]}
    })
}

fn into_model(body: &Value) -> Result<model::ServiceSpec, ConvertError> {
    go_json::decode::<ServiceSpec>(body.to_string().as_bytes())?.try_into()
}

fn back(spec: &model::ServiceSpec) -> Value {
    serde_json::to_value(ServiceSpec::from(spec)).unwrap()
}

#[test]
fn a_spec_from_the_cli_comes_back_unchanged() {
    let body = cli_body();
    assert_eq!(back(&into_model(&body).unwrap()), body);
}

#[test]
fn privileges_and_mount_options_come_back_unchanged() {
    let mut body = cli_body();
    let container = &mut body["TaskTemplate"]["ContainerSpec"];
    container["Privileges"] = json!({
        "CredentialSpec": {"Config": "", "File": "spec.json", "Registry": ""},
        "SELinuxContext": {"Disable": true, "User": "u", "Role": "r", "Type": "t", "Level": "l"},
        "Seccomp": {"Mode": "custom", "Profile": "eyJkZWZhdWx0QWN0aW9uIjoiU0NNUF9BQ1RfQUxMT1cifQ=="},
        "AppArmor": {"Mode": "disabled"},
        "NoNewPrivileges": true,
    });
    container["Mounts"][0]["BindOptions"] =
        json!({"Propagation": "rslave", "NonRecursive": true, "ReadOnlyNonRecursive": true});
    container["Mounts"][1]["VolumeOptions"] =
        json!({"Subpath": "a/b", "DriverConfig": {"Name": "local", "Options": {"type": "tmpfs", "device": "tmpfs"}}});
    container["Mounts"][2]["TmpfsOptions"]["Options"] = json!([["noexec"], ["uid", "5"]]);
    body["TaskTemplate"]["Resources"]["SwapBytes"] = json!(-1);
    body["TaskTemplate"]["Resources"]["MemorySwappiness"] = json!(0);
    assert_eq!(back(&into_model(&body).unwrap()), body);
    // `docker stack deploy` sends this if no privileges are set.
    let empty = json!({"CredentialSpec": null, "SELinuxContext": null, "NoNewPrivileges": false});
    body["TaskTemplate"]["ContainerSpec"]["Privileges"] = empty;
    assert_eq!(back(&into_model(&body).unwrap()), body);
}

#[test]
fn empty_bind_options_count_as_absent() {
    let mut body = cli_body();
    body["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["BindOptions"] = json!({});
    assert_eq!(back(&into_model(&body).unwrap()), cli_body());
    body["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["BindOptions"] = json!({"NonRecursive": true});
    let shown = back(&into_model(&body).unwrap());
    assert_eq!(
        shown["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["BindOptions"],
        json!({"Propagation": "rprivate", "NonRecursive": true})
    );
}

#[test]
fn a_minimal_spec_comes_back_as_from_moby() {
    let body = json!({"Name": "a", "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}});
    let got = back(&into_model(&body).unwrap());
    let want = json!({
        "Name": "a",
        "Labels": {},
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Isolation": "default"}, "ForceUpdate": 0, "Runtime": "container"},
        "Mode": {"Replicated": {"Replicas": 1}}
    });
    assert_eq!(got, want);
}

#[test]
fn null_is_the_same_as_absent() {
    let mut body = cli_body();
    body["TaskTemplate"]["ContainerSpec"]["Secrets"] = Value::Null;
    body["TaskTemplate"]["Networks"] = Value::Null;
    body["Networks"] = Value::Null;
    assert_eq!(into_model(&body).unwrap(), into_model(&cli_body()).unwrap());
}

#[test]
fn keys_in_another_case_are_accepted() {
    let body = json!({"name": "a", "labels": {"Key": "V"}, "tasktemplate": {"containerspec": {"image": "busybox", "tty": true}}});
    let spec = into_model(&body).unwrap();
    assert_eq!((spec.name.as_str(), spec.task.container.tty), ("a", true));
    assert!(spec.labels.contains_key("Key"));
}

#[test]
fn unsupported_settings_are_refused() {
    let with = |path: &str, value: Value| {
        let mut body = cli_body();
        *body.pointer_mut(path).unwrap() = value;
        into_model(&body)
    };
    let unserved = |result: Result<model::ServiceSpec, ConvertError>| {
        assert!(matches!(result, Err(ConvertError::Unserved(_))), "{result:?}");
    };
    unserved(with("/TaskTemplate/Runtime", json!("plugin")));
    unserved(with("/TaskTemplate/ContainerSpec/Mounts/0/Type", json!("cluster")));
    let mut body = cli_body();
    body["TaskTemplate"]["LogDriver"] = json!({"Name": "splunk"});
    unserved(into_model(&body));
}

#[test]
fn invalid_settings_are_refused() {
    let refused = |change: &dyn Fn(&mut Value), text: &str| {
        let mut body = cli_body();
        change(&mut body);
        assert_eq!(into_model(&body).unwrap_err().to_string(), text);
    };
    refused(&|b| b["Mode"]["Global"] = json!({}), "must specify only one service mode");
    refused(&|b| b["UpdateConfig"]["FailureAction"] = json!("explode"), "unrecognized update failure action explode");
    let privileges = |b: &mut Value, value: Value| b["TaskTemplate"]["ContainerSpec"]["Privileges"] = value;
    refused(
        &|b| privileges(b, json!({"CredentialSpec": {}})),
        "invalid CredentialSpec: must either provide \"file\", \"registry\", or \"config\" for credential spec",
    );
    refused(
        &|b| privileges(b, json!({"CredentialSpec": {"File": "a", "Registry": "b"}})),
        "invalid CredentialSpec: cannot specify both \"file\" and \"registry\" credential specs",
    );
    refused(
        &|b| privileges(b, json!({"Seccomp": {"Mode": "custom"}})),
        "Privileges.Seccomp.Profile must have a profile in base64 if the mode is \"custom\"",
    );
    refused(
        &|b| b["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["BindOptions"] = json!({"Propagation": "far"}),
        "invalid MountPropagation: \"far\"",
    );
    refused(
        &|b| b["TaskTemplate"]["ContainerSpec"] = Value::Null,
        "invalid service spec: TaskTemplate.ContainerSpec is required",
    );
    refused(
        &|b| b["UpdateConfig"]["Delay"] = json!(-1),
        "rpc error: code = InvalidArgument desc = TaskSpec: update-delay cannot be negative",
    );
}

#[test]
fn defaults_fill_in_missing_settings_only() {
    let body = json!({"Name": "a", "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "StopGracePeriod": 1}}});
    let service = Service { spec: (&into_model(&body).unwrap()).into(), ..Default::default() }.with_defaults();
    let spec = serde_json::to_value(&service.spec).unwrap();
    assert_eq!(spec["TaskTemplate"]["ContainerSpec"]["StopGracePeriod"], json!(1));
    assert_eq!(
        spec["TaskTemplate"]["RestartPolicy"],
        json!({"Condition": "any", "Delay": 5_000_000_000_i64, "MaxAttempts": 0})
    );
    assert_eq!(spec["UpdateConfig"]["Monitor"], json!(5_000_000_000_i64));
    assert_eq!(spec["EndpointSpec"], json!({"Mode": "vip"}));
}

#[test]
fn a_name_server_must_be_an_address() {
    let with = |servers: Value| {
        let mut body = cli_body();
        body["TaskTemplate"]["ContainerSpec"]["DNSConfig"]["Nameservers"] = servers;
        into_model(&body).map(|spec| spec.task.container.dns.unwrap().nameservers)
    };
    assert_eq!(with(json!(["", "10.0.0.53", "fe80::1%eth0"])).unwrap(), ["10.0.0.53", "fe80::1%eth0"]);
    for text in ["127.0.0.1:53", "dns.example", "[::1]", "010.0.0.1", "10.0.0.1%eth0", "fe80::1%", " 10.0.0.1"] {
        assert!(with(json!([text])).unwrap_err().to_string().contains("is not an IP address"), "{text}");
    }
}

#[test]
fn a_stored_name_server_that_is_no_address_is_not_shown_and_replaces_no_task_at_an_update() {
    let mut stored = into_model(&cli_body()).unwrap();
    stored.task.container.dns.as_mut().unwrap().nameservers = vec!["127.0.0.1:53".into(), "10.0.0.53".into()];
    let shown = back(&stored);
    assert_eq!(shown["TaskTemplate"]["ContainerSpec"]["DNSConfig"], json!({ "Nameservers": ["10.0.0.53"] }));
    let mut sent = into_model(&shown).unwrap();
    skep_model::services::extras::carry_over(&mut sent, &stored, &|_| None);
    assert_eq!(sent, stored);
}

#[test]
fn words_have_any_case_and_unknown_ones_mean_the_default_with_a_warning() {
    let mut body = cli_body();
    body["EndpointSpec"]["Ports"] = json!([
        { "TargetPort": 53, "Protocol": "UDP", "PublishMode": "Host" },
        { "TargetPort": 80, "Protocol": "http", "PublishMode": "mesh" },
    ]);
    let container = &mut body["TaskTemplate"]["ContainerSpec"];
    container["Mounts"][0]["Type"] = json!("Bind");
    container["Isolation"] = json!("other");
    container["Privileges"] = json!({ "Seccomp": { "Mode": "Unconfined" }, "AppArmor": { "Mode": "off" } });
    let shown = back(&into_model(&body).unwrap());
    let ports = json!([
        { "TargetPort": 53, "Protocol": "udp", "PublishMode": "host" },
        { "TargetPort": 80, "Protocol": "tcp", "PublishMode": "ingress" },
    ]);
    assert_eq!(shown["EndpointSpec"]["Ports"], ports);
    let container = &shown["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["Mounts"][0]["Type"], "bind");
    assert_eq!(["Seccomp", "AppArmor"].map(|name| &container["Privileges"][name]["Mode"]), ["default"; 2]);
    let warnings = go_json::decode::<ServiceSpec>(body.to_string().as_bytes()).unwrap().unknown_words();
    assert_eq!((warnings.len(), warnings[0].as_str()), (5, "the protocol \"http\" is unknown, so it is tcp"));
}
