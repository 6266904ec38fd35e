//! Tests that dockerd's settings in `daemon.json` also take effect with skep, for example in containers.

use skep_e2e::Lab;

const FILE: &str = r#"{
    "default-ulimits": { "nofile": { "Name": "nofile", "Soft": 1234, "Hard": 2345 } },
    "default-shm-size": "32M",
    "default-ipc-mode": "shareable",
    "init": true,
    "no-new-privileges": true,
    "userland-proxy": false,
    "icc": false,
    "mtu": 1400,
    "dns": ["192.0.2.53"],
    "dns-search": ["corp.example"],
    "dns-opts": ["timeout:2"],
    "host-gateway-ips": ["192.0.2.1"],
    "default-network-opts": { "bridge": { "com.docker.network.driver.mtu": "1300" } },
    "labels": ["rack=7"],
    "log-driver": "json-file",
    "log-opts": { "max-size": "10m", "max-file": "3" },
    "bip": "",
    "live-restore": false
}"#;

#[test]
fn containers_get_the_settings_in_daemon_json() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("daemon.json");
    // Editors on Windows write a byte-order mark.
    std::fs::write(&file, format!("\u{feff}{FILE}")).expect("a file");
    let lab = Lab::up(&["--workers", "0", "--no-swarm", "--", "--config-file", file.to_str().expect("a path")]);
    lab.give_busybox();
    let inside = |words: &[&str], script: &str| {
        let words = [&["run", "--rm"], words, &["busybox", "sh", "-c", script]].concat();
        lab.docker_words(1, &words).ok()
    };
    let script = "ulimit -Sn; ulimit -Hn; df -m /dev/shm | tail -1 | tr -s ' ' | cut -d' ' -f2; \
                  grep NoNewPrivs /proc/self/status | cut -f2; cat /proc/1/comm; cat /sys/class/net/eth0/mtu";
    assert_eq!(inside(&[], script), "1234\n2345\n32\n1\ndocker-init\n1400");
    assert_eq!(
        inside(&["--ulimit", "nofile=99", "--shm-size", "8m", "--init=false"], script),
        "99\n99\n8\n1\nsh\n1400"
    );
    let names = inside(&["--add-host", "host:host-gateway"], "grep -v '^#' /etc/resolv.conf; grep -w host$ /etc/hosts");
    for line in ["nameserver 192.0.2.53", "search corp.example", "options timeout:2", "192.0.2.1\thost"] {
        assert!(names.lines().any(|found| found == line), "{line}: {names}");
    }
    lab.docker(1, "network create narrow").ok();
    assert_eq!(inside(&["--network", "narrow"], "cat /sys/class/net/eth0/mtu"), "1300");
    assert_eq!(lab.docker_words(1, &["info", "-f", "{{.Labels}}"]).ok(), "[rack=7]");
    assert!(lab.docker_words(1, &["info", "-f", "{{.SecurityOptions}}"]).ok().contains("name=no-new-privileges"));

    lab.docker_words(1, &["run", "-d", "--name", "web", "busybox", "httpd", "-f", "-p", "80"]).ok();
    let shown = "{{.HostConfig.IpcMode}} {{.HostConfig.LogConfig.Config}}";
    assert_eq!(lab.docker_words(1, &["inspect", "-f", shown, "web"]).ok(), "shareable map[max-file:3 max-size:10m]");
    let address = lab.docker_words(1, &["inspect", "-f", "{{.NetworkSettings.Networks.bridge.IPAddress}}", "web"]).ok();
    lab.docker(1, "network connect narrow web").ok();
    let ask = |host: &str| format!("nc -w 2 {host} 80 </dev/null 2>&1 && echo reached || echo cut off");
    assert!(
        inside(&["--network", "narrow"], &ask("web")).ends_with("reached"),
        "only the default bridge is without icc"
    );
    assert!(inside(&[], &ask(&address)).ends_with("cut off"), "containers of the default bridge reach one another");
}

#[test]
fn collectors_find_logs_and_volumes_below_var_lib_docker() {
    let lab = Lab::hosts(1);
    // dockerd does not have this with a data root other than its default.
    if lab.is_dockerd() {
        return;
    }
    lab.on(1, &["sh", "-c", "[ ! -d /var/lib/docker ] || mount -t tmpfs none /var/lib/docker"]).ok();
    lab.give_busybox();
    lab.docker(1, "volume create precious").ok();
    lab.docker(1, "run --name box busybox echo hello").ok();
    let logs =
        ["run", "--rm", "-v", "/var/lib/docker/containers:/logs:ro", "busybox", "sh", "-c", "cat /logs/*/*-json.log"];
    assert!(lab.docker_words(1, &logs).ok().contains(r#"{"log":"hello\n""#));
    let mount = "type=bind,src=/var/lib/docker/volumes,dst=/var/lib/docker/volumes";
    let volumes = ["run", "--rm", "--mount", mount, "busybox", "ls", "/var/lib/docker/volumes"];
    assert!(lab.docker_words(1, &volumes).ok().lines().any(|name| name == "precious"));
}

#[test]
fn metrics_have_the_names_of_dockerd() {
    let lab = Lab::up(&["--workers", "0", "--", "--metrics-addr", "0.0.0.0:9323"]);
    lab.give_busybox();
    lab.docker(1, "service create -d --no-resolve-image --name one busybox sleep 1000").ok();
    lab.await_running("one", 1);
    let get = |path: &str| lab.curl(&format!("http://{}:9323{path}", lab.address(1))).stdout;
    let page = get("/metrics");
    for start in [
        r#"engine_daemon_container_states_containers{state="running"} 1"#,
        r#"engine_daemon_container_actions_seconds_bucket{action="start",le="+Inf"} "#,
        r#"engine_daemon_network_actions_seconds_count{action="allocate"} "#,
        r#"swarm_manager_nodes{state="down"} 0"#,
        r#"swarm_manager_tasks_total{state="running"} 1"#,
        "swarm_manager_leader 1",
        "swarm_manager_services_total 1",
        "swarm_node_info{node_id=",
    ] {
        assert!(page.lines().any(|line| line.starts_with(start)), "{start} is not in {page}");
    }
    assert!(!get("/version").contains("ApiVersion"), "the port must not serve the API");
}

#[test]
fn a_socket_that_is_named_twice_is_served() {
    let host = "unix:///run/twice.sock";
    let lab = Lab::up(&["--workers", "0", "--no-swarm", "--", "-H", host, "-H", host]);
    assert_eq!(lab.on(1, &["curl", "-sS", "--unix-socket", "/run/twice.sock", "http://skep/_ping"]).ok(), "OK");
}
