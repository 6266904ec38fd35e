//! Tests of volume and network plugins over their sockets.

use serde_json::json;
use skep_e2e::plugin::Plugin;
use skep_e2e::{LATER, Lab, SOON, eventually};

// conformance: works | docker volume create --driver, with a plugin on a socket
#[test]
fn a_volume_plugin_keeps_the_data_and_sees_an_unmount_for_each_mount() {
    let lab = Lab::host(&[]);
    let storage = tempfile::tempdir().expect("a folder");
    let root = storage.path().to_owned();
    std::fs::create_dir(root.join("shared")).expect("a volume of another host");
    let plugin = Plugin::start(&lab, "VolumeDriver", move |method, arguments| {
        let path = root.join(arguments["Name"].as_str().unwrap_or_default());
        match method {
            "Create" if arguments["Opts"]["size"] == "huge" => return json!({ "Err": "no room" }),
            "Create" => std::fs::create_dir(&path).expect("a new volume"),
            "Remove" => std::fs::remove_dir_all(&path).expect("a volume"),
            "List" => return json!({ "Volumes": [{ "Name": "shared" }] }),
            _ if !path.exists() => return json!({ "Err": "no such volume" }),
            _ => {}
        }
        json!({ "Mountpoint": path, "Volume": { "Name": arguments["Name"], "Mountpoint": path } })
    });
    lab.docker(1, "volume create -d mock -o size=huge big").fails("no room");
    lab.docker(1, "volume create -d mock -o size=1 data").ok();
    lab.docker(1, "run -d --name box -v data:/a -v data:/again -v shared:/b busybox sleep 1000").ok();
    lab.docker(1, "exec box touch /a/x /b/y").ok();
    assert!(storage.path().join("data/x").exists() && storage.path().join("shared/y").exists());
    if !lab.is_dockerd() {
        lab.on(1, &["sh", "-c", "kill -9 $(cat /run/skep.pid)"]).ok();
        eventually(LATER, "the daemon is back", || lab.docker(1, "ps").code == 0);
    }
    assert_eq!(lab.docker(1, "volume inspect -f {{.Driver}} data").ok(), "mock");
    lab.docker(1, "volume rm data").fails("in use");
    lab.docker(1, "rm -f box").ok();
    eventually(SOON, "all is unmounted", || plugin.count("Mount") == plugin.count("Unmount"));

    lab.docker(1, &format!("swarm init --advertise-addr {}", lab.address(1))).ok();
    lab.docker(1, "service create -d --no-resolve-image --mount src=task,dst=/t,volume-driver=mock busybox touch /t/z")
        .ok();
    eventually(LATER, "a task writes to the plugin's volume", || storage.path().join("task/z").exists());
    lab.docker(1, "volume rm data").ok();
    assert!(!storage.path().join("data").exists());
}

// conformance: works | docker network create --driver, with a plugin of local scope on a socket
#[test]
fn a_network_plugin_gives_a_container_its_interface_and_routes() {
    let lab = Lab::host(&[]);
    lab.on(1, &["sh", "-c", "ip link add near up type veth peer name far && ip address add 192.0.2.1/24 dev near"])
        .ok();
    let plugin = Plugin::start(&lab, "NetworkDriver", |method, arguments| match method {
        "CreateNetwork" if arguments["IPv4Data"][0]["Gateway"] != "192.0.2.1/24" => json!({ "Err": "wrong subnet" }),
        "Join" => json!({
            "InterfaceName": { "SrcName": "far", "DstPrefix": "eth" },
            "Gateway": "192.0.2.1",
            "StaticRoutes": [{ "Destination": "198.51.100.0/24", "RouteType": 0, "NextHop": "192.0.2.9" }],
        }),
        _ => json!({}),
    });
    lab.docker(1, "network create -d mock plugged").fails("wrong subnet");
    lab.docker(1, "network create -d mock --subnet 192.0.2.0/24 plugged").ok();
    let routes = lab
        .docker_words(
            1,
            &["run", "--rm", "--network", "plugged", "busybox", "sh", "-c", "ping -c1 192.0.2.1 && ip route"],
        )
        .ok();
    assert!(routes.contains("default via 192.0.2.1") && routes.contains("198.51.100.0/24 via 192.0.2.9"), "{routes}");
    lab.docker(1, "network rm plugged").ok();
    assert_eq!(["Leave", "DeleteEndpoint", "DeleteNetwork"].map(|method| plugin.count(method)), [1, 1, 1]);
}
