//! Tests of the parser of Docker's objects: what it tolerates, what it refuses, and what it keeps.

use serde_json::json;

use super::*;

#[test]
fn nulls_missing_fields_and_unknown_words_are_read() {
    let json = json!({ "Name": "/app", "Config": { "Labels": null }, "Mounts": null, "State": { "Status": "new" } });
    let container: Container = parse("/containers/app/json", &json).unwrap();
    assert_eq!((container.name(), container.service_id()), ("app", None));
    assert_eq!(container.state.status, ContainerStatus::Other);
    assert!(parse::<VolumeList>("/volumes", &json!({ "Volumes": null })).unwrap().volumes.is_empty());
    assert!(parse_list::<Plugin>("/plugins", &json!(null)).unwrap().is_empty());
    assert_eq!(parse::<Identity>("/networks/create", &json!({ "Id": "abc" })).unwrap().id, "abc");
}

#[test]
fn an_object_that_cannot_be_parsed_is_an_error_with_its_name() {
    let services = json!([{ "Spec": { "Name": "db", "TaskTemplate": { "ContainerSpec": { "Mounts": "data" } } } }]);
    let error = parse_list::<Service>("/services", &services).err().unwrap().to_string();
    assert!(error.starts_with("cannot parse the object db from /services"), "{error}");
    let volumes = json!({ "Volumes": [{ "Name": "data", "Driver": 1 }] });
    let error = parse::<VolumeList>("/volumes", &volumes).err().unwrap().to_string();
    assert!(error.contains("the object data"), "{error}");
    assert!(parse::<Info>("/info", &json!(null)).is_err());
    assert!(parse_list::<Node>("/nodes", &json!({ "message": "no" })).is_err());
}

#[test]
fn a_changed_spec_keeps_its_unknown_fields_and_their_order() {
    let spec = |mounts| json!({ "Later": [null], "TaskTemplate": { "ContainerSpec": { "Mounts": mounts } }, "A": {} });
    let kept = json!({ "Type": "later", "Target": "/kept", "LaterOptions": { "b": 1, "a": 2 } });
    let service = json!({ "Spec": spec(json!([{ "Type": "volume", "Target": "/data" }, kept])) });
    let mut changed = parse::<Service>("/services/db", &service).unwrap().spec;
    changed.mount_volume("new", "/data").unwrap();
    let wanted = spec(json!([kept, { "Type": "volume", "Source": "new", "Target": "/data" }]));
    assert_eq!(serde_json::to_string(&changed).unwrap(), wanted.to_string());
    assert_eq!(changed.mounts()[1].source, "new");
}
