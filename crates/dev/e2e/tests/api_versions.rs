//! Tests that responses differ by API version: newer versions drop fields that older versions keep.

use serde_json::{Value, json};
use skep_e2e::Lab;

// conformance: works | docker version: API 1.24 to 1.55
#[test]
fn new_versions_drop_members_that_old_ones_keep() {
    let lab = Lab::host(&[]);
    lab.docker(1, "network create --subnet 192.0.2.0/24 own").ok();
    let id = lab.docker(1, "run -d --name box --network own busybox sleep 1000").ok();
    let get = |path: &str| lab.api("GET", path, &Value::Null).1;
    let settings = |version: &str| get(&format!("{version}/containers/box/json"))["NetworkSettings"].take();
    assert_eq!(settings("/v1.41")["Networks"]["own"]["Aliases"], json!([&id[..12]]));
    assert!(get("/v1.41/images/busybox/json")["ContainerConfig"].is_object());
    if lab.is_dockerd() {
        return;
    }
    assert_eq!(
        ["", "/v1.51", "/v1.52"].map(|version| settings(version).get("IPAddress").is_some()),
        [true, true, false]
    );
    assert_eq!(["/version", "/v1.52/version"].map(|path| get(path)["ApiVersion"].take()), ["1.51", "1.55"]);
    assert_eq!(get("/v1.55/images/busybox/json").get("Parent"), None);
    assert_eq!(get("/v1.55/images/busybox/attestations"), json!([]));
    assert_eq!(get("/v1.52/containers/json")[0]["Health"]["Status"], "none");
    assert_eq!(
        get("/v1.52/networks/own")["Status"]["IPAM"]["Subnets"]["192.0.2.0/24"],
        json!({ "IPsInUse": 4, "DynamicIPsAvailable": 252 })
    );
    let usage = |minor| {
        let usage = get(&format!("/v1.{minor}/system/df"));
        (usage["Containers"].is_array(), usage["ContainerUsage"]["ActiveCount"] == 1)
    };
    assert_eq!([51, 52, 53].map(usage), [(true, false), (true, true), (false, true)]);
    let events = |minor| {
        let url = format!("http://docker/v1.{minor}/events?since=1");
        lab.on(1, &["curl", "-sm2", "--unix-socket", "/run/docker.sock", "-HAccept: application/json-seq", &url]).stdout
    };
    assert_eq!(
        [51, 52].map(events).map(|text| (text.contains("\"status\""), text.contains('\x1e'))),
        [(true, false), (false, true)]
    );
    if lab.speaks(48) {
        lab.docker(1, "save --platform linux/s390x busybox").fails("does not match the specified platform");
        let folder = tempfile::tempdir().expect("a folder");
        let archive = folder.path().join("busybox.tar").display().to_string();
        lab.docker(1, &format!("save -o {archive} busybox")).ok();
        lab.docker(1, &format!("load -i {archive} --platform linux/s390x")).fails("platform");
        assert!(lab.docker(1, &format!("load -i {archive} --platform linux")).ok().contains("Loaded image: busybox"));
    }
}
