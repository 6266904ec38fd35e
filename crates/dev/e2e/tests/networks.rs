//! Tests of bridge networks on one host: DNS names of containers, isolation between networks, and published ports.

use std::net::UdpSocket;
use std::time::Duration;

use skep_e2e::{Lab, SOON, eventually};

fn host() -> Lab {
    let lab = Lab::hosts(1);
    lab.give_busybox();
    lab
}

#[test]
fn containers_find_each_other_by_name_and_networks_are_isolated() {
    let lab = host();
    // conformance: works | docker network ls
    let listed = lab.docker_words(1, &["network", "ls", "--format", "{{.Name}} {{.Driver}} {{.Scope}}"]).ok();
    assert_eq!(listed, "bridge bridge local\nhost host local\nnone null local");
    // conformance: works | docker network create, inspect, rm
    lab.docker(1, "network create --subnet 10.33.0.0/24 --gateway 10.33.0.1 --label a=b front").ok();
    lab.docker(1, "network create back").ok();
    let format = "{{(index .IPAM.Config 0).Subnet}} {{.Driver}} {{.Labels.a}}";
    assert_eq!(lab.docker_words(1, &["network", "inspect", "-f", format, "front"]).ok(), "10.33.0.0/24 bridge b");
    lab.docker(1, "run -d --name web --network front --network-alias www busybox httpd -f -h /etc").ok();
    // conformance: works | docker run --network --network-alias
    for name in ["web", "www", "web.front"] {
        let got = lab.docker_words(
            1,
            &["run", "--rm", "--network", "front", "busybox", "wget", "-qO-", &format!("http://{name}/hostname")],
        );
        assert!(!got.ok().is_empty());
    }
    lab.docker(1, "run --rm --network back busybox wget -qO- http://web").fails("bad address 'web'");
    // conformance: works | docker network connect, disconnect
    lab.docker(1, "network connect --alias site back web").ok();
    lab.docker(1, "run --rm --network back busybox wget -qO- http://site/hostname").ok();
    // A running container of the default bridge, which has no names.
    lab.docker(1, "run -d --name late busybox sleep 1000").ok();
    lab.docker(1, "network connect back late").ok();
    lab.docker(1, "exec late wget -qO- http://site/hostname").ok();
    lab.docker(1, "rm -f late").ok();
    lab.docker(1, "network disconnect back web").ok();
    lab.docker(1, "run --rm --network back busybox wget -qO- http://site/hostname").fails("bad address 'site'");
    lab.docker(1, "network rm front").fails("has active endpoints");
    lab.docker(1, "rm -f web").ok();
    assert_eq!(lab.docker(1, "network rm front back").ok(), "front\nback");
    lab.docker(1, "network inspect front").finds_nothing("network front not found");
    lab.docker(1, "network rm bridge").fails("bridge is a pre-defined network and cannot be removed");
    lab.docker(1, "network create bridge").fails("operation is not permitted on predefined bridge network");
    // conformance: works | docker run --network none, host, container:NAME
    assert_eq!(
        lab.docker_words(1, &["run", "--rm", "--network", "none", "busybox", "sh", "-c", "ls /sys/class/net"]).ok(),
        "lo"
    );
    assert!(
        lab.docker_words(1, &["run", "--rm", "--network", "host", "busybox", "ip", "addr"])
            .ok()
            .contains(lab.address(1))
    );
    lab.docker(1, "run -d --name base busybox sleep 1000").ok();
    let address = |line: &str| {
        lab.docker(1, line).ok().lines().find(|l| l.contains("inet 172.")).map(str::trim).map(str::to_owned)
    };
    assert_eq!(address("run --rm --network container:base busybox ip addr"), address("exec base ip addr"));
}

#[test]
fn linked_containers_have_aliases_and_on_the_default_bridge_variables() {
    let lab = host();
    // conformance: works | docker run --link
    lab.docker(1, "run -d --name db --hostname store --expose 5432 --expose 9000-9002 -e OWNER=ann busybox sleep 1000")
        .ok();
    lab.docker(1, "run -d --name web --link db:data-base busybox sleep 1000").ok();
    let address = || {
        let format = "{{.NetworkSettings.Networks.bridge.IPAddress}}";
        lab.docker_words(1, &["inspect", "-f", format, "db"]).ok()
    };
    let knows_db = || {
        let (hosts, env, db) =
            (lab.docker(1, "exec web cat /etc/hosts").ok(), lab.docker(1, "exec web env").ok(), address());
        assert_eq!(
            hosts.lines().filter(|line| line.ends_with("\tdata-base store db")).collect::<Vec<_>>(),
            [format!("{db}\tdata-base store db")]
        );
        for variable in [
            &format!("DATA_BASE_PORT=tcp://{db}:5432"),
            &format!("DATA_BASE_PORT_5432_TCP=tcp://{db}:5432"),
            &format!("DATA_BASE_PORT_5432_TCP_ADDR={db}"),
            "DATA_BASE_PORT_5432_TCP_PORT=5432",
            "DATA_BASE_PORT_5432_TCP_PROTO=tcp",
            &format!("DATA_BASE_PORT_9000_TCP_START=tcp://{db}:9000"),
            &format!("DATA_BASE_PORT_9000_TCP_END=tcp://{db}:9002"),
            "DATA_BASE_PORT_9000_TCP_PORT_START=9000",
            "DATA_BASE_PORT_9000_TCP_PORT_END=9002",
            "DATA_BASE_NAME=/web/data-base",
            "DATA_BASE_ENV_OWNER=ann",
        ] {
            assert!(env.lines().any(|line| line == variable), "{variable} is not in {env}");
        }
    };
    knows_db();
    let links = lab.docker_words(1, &["inspect", "-f", "{{json .HostConfig.Links}}", "web"]).ok();
    assert_eq!(links, r#"["/db:/web/data-base"]"#);
    // The linked container comes back with another address.
    let before = address();
    lab.docker(1, "stop -t 0 db").ok();
    lab.docker(1, "run -d --name other busybox sleep 1000").ok();
    lab.docker(1, "start db").ok();
    assert_ne!(address(), before);
    knows_db();
    lab.docker(1, "stop -t 0 db web").ok();
    lab.docker(1, "start web").fails("Cannot link to a non running container: /db AS /web/data-base");
    lab.docker(1, "create --link nobody busybox")
        .fails("could not get container for nobody: No such container: nobody");
    let refusal = lab.docker(1, "create --network host --link db busybox").fails("links");
    // Debian's CLIs, 20.10 and 26.1, refuse this by themselves.
    let texts = ["host type networking can't be used with links", "links are only"];
    assert!(texts.iter().any(|text| refusal.contains(text)), "{refusal}");

    lab.docker(1, "network create front").ok();
    lab.docker(1, "run -d --name files --network front busybox httpd -f -h /etc").ok();
    lab.docker(1, "run --rm --network front --link files:site busybox wget -qO- http://site/hostname").ok();
    lab.docker(1, "run --rm --network front busybox wget -qO- http://site/hostname").fails("bad address 'site'");
    lab.docker(1, "run -d --name late --network none busybox sleep 1000").ok();
    // conformance: works | docker network disconnect none, then connect
    lab.docker(1, "network disconnect none late").ok();
    lab.docker(1, "network connect --link files:site front late").ok();
    lab.docker(1, "exec late wget -qO- http://site/hostname").ok();
    lab.docker(1, "restart -t 0 late").ok();
    lab.docker(1, "exec late wget -qO- http://site/hostname").ok();
}

#[test]
fn auxiliary_addresses_are_not_given_out() {
    let lab = host();
    // conformance: works | docker network create --aux-address, --ip-range
    lab.docker(
        1,
        "network create --subnet 10.34.0.0/24 --gateway 10.34.0.1 --ip-range 10.34.0.4/30 \
         --aux-address router=10.34.0.4 --aux-address nas=10.34.0.6 lan",
    )
    .ok();
    let format = "{{range .IPAM.Config}}{{.IPRange}} {{json .AuxiliaryAddresses}}{{end}}";
    let shown = lab.docker_words(1, &["network", "inspect", "-f", format, "lan"]).ok();
    assert_eq!(shown, r#"10.34.0.4/30 {"nas":"10.34.0.6","router":"10.34.0.4"}"#);
    for (name, address) in [("first", "10.34.0.5"), ("second", "10.34.0.7")] {
        lab.docker(1, &format!("run -d --name {name} --network lan busybox sleep 1000")).ok();
        let format = "{{.NetworkSettings.Networks.lan.IPAddress}}";
        assert_eq!(lab.docker_words(1, &["inspect", "-f", format, name]).ok(), address);
    }
    lab.docker(1, "run --rm --network lan --ip 10.34.0.6 busybox true").fails("Address already in use");
}

#[test]
fn published_ports_answer_from_outside_and_on_the_host() {
    let lab = host();
    // conformance: works | docker run -p
    lab.docker(1, "run -d --name web -p 8080:80 busybox httpd -f -h /etc").ok();
    let url = format!("http://{}:8080/hostname", lab.address(1));
    eventually(SOON, "the port answers", || lab.curl(&url).code == 0);
    lab.on(1, &["curl", "-sS", "--max-time", "5", "http://127.0.0.1:8080/hostname"]).ok();
    assert_eq!(lab.docker(1, "port web").ok().lines().next(), Some("80/tcp -> 0.0.0.0:8080"));
    lab.docker(1, "run -d --name second -p 8080:80 busybox true").fails("port is already allocated");
    lab.docker(1, "rm -f web second").ok();
    let closed = lab.curl(&url);
    assert!(closed.code == 7, "refused at once, not timed out: {closed:?}");
    // conformance: works | docker run -p …/udp
    lab.give_whoami();
    lab.docker(1, "run -d --name dat -p 9999:80/udp skep/whoami").ok();
    let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
    socket.set_read_timeout(Some(Duration::from_millis(200))).expect("a timeout");
    eventually(SOON, "a datagram comes back", || {
        let mut buffer = [0; 256];
        socket.send_to(b"ping", format!("{}:9999", lab.address(1))).is_ok()
            && socket.recv(&mut buffer).is_ok_and(|n| String::from_utf8_lossy(&buffer[..n]).contains("Received: ping"))
    });
    // conformance: works | docker run -P
    lab.docker(1, "run -d --name any --expose 80 -P busybox httpd -f -h /etc").ok();
    let port = lab.docker(1, "port any 80/tcp").ok();
    let port = port.lines().next().and_then(|l| l.rsplit(':').next()).expect("a port").to_owned();
    eventually(SOON, "the chosen port answers", || {
        lab.curl(&format!("http://{}:{port}/hostname", lab.address(1))).code == 0
    });
}

#[test]
fn options_of_networks_are_obeyed_or_refused() {
    let lab = Lab::swarm(1, 0);
    lab.give_busybox();
    // conformance: works | docker network create --opt com.docker.network.bridge.…, bad values
    for (option, why) in [
        (
            "bridge.enable_icc=maybe",
            "failed to parse com.docker.network.bridge.enable_icc value: maybe (strconv.ParseBool: ",
        ),
        (
            "bridge.enable_ip_masquerade=",
            "failed to parse com.docker.network.bridge.enable_ip_masquerade value:  (strconv.",
        ),
        (
            "bridge.host_binding_ipv4=here",
            "failed to parse com.docker.network.bridge.host_binding_ipv4 value: here (nil ip)",
        ),
        (
            "driver.mtu=x",
            "failed to parse com.docker.network.driver.mtu value: x (strconv.Atoi: parsing \"x\": invalid syntax)",
        ),
    ] {
        lab.docker(1, &format!("network create --opt com.docker.network.{option} bad")).fails(why);
    }
    // conformance: works | docker network create --opt com.docker.network.container_iface_prefix
    lab.docker(1, "network create --opt com.docker.network.container_iface_prefix=lan named").ok();
    let links = lab.docker(1, "run --rm --network named busybox ip -o link").ok();
    assert!(links.contains(": lan0@"), "{links}");
    // conformance: works | docker network create --opt com.docker.network.bridge.inhibit_ipv4
    let bare = "--opt com.docker.network.bridge.inhibit_ipv4=true --opt com.docker.network.bridge.name=bare0";
    lab.docker(1, &format!("network create {bare} bare")).ok();
    assert_eq!(lab.on(1, &["ip", "-4", "-o", "address", "show", "dev", "bare0"]).ok(), "");

    // conformance: works | docker run --network host -p …: the ports are discarded, with a warning
    let warning = "Published ports are discarded when using host network mode";
    assert!(lab.docker(1, "run --rm --network host -p 8088:80 busybox true").stderr.contains(warning));
    lab.docker(1, "run --rm --network host --ip 10.1.2.3 busybox true")
        .fails("user specified IP address is supported on user defined networks only");

    // conformance: works | docker network create --driver overlay --opt com.docker.network.driver.overlay.vxlanid_list
    let list = "com.docker.network.driver.overlay.vxlanid_list";
    lab.docker(1, &format!("network create -d overlay --opt {list}=5000 chosen")).ok();
    let shown = format!("{{{{index .Options \"{list}\"}}}}");
    eventually(SOON, "it has the number", || {
        lab.docker_words(1, &["network", "inspect", "-f", &shown, "chosen"]).ok() == "5000"
    });
    if lab.is_dockerd() {
        return;
    }
    // conformance: differs | docker network create --driver overlay, with an invalid MTU or invalid VXLAN ids | refused; in Docker tasks fail or wait
    for (option, why) in [
        ("driver.mtu=abc", "failed to parse com.docker.network.driver.mtu value: abc"),
        ("driver.mtu=60", "it is a number from 68 to 65535"),
        ("driver.overlay.vxlanid_list=5001,x", "invalid vxlan id value \"x\" passed"),
        ("driver.overlay.vxlanid_list=16777216", "vxlan id 16777216 is not in the range from 0 to 16777215"),
    ] {
        lab.docker(1, &format!("network create -d overlay --opt com.docker.network.{option} bad")).fails(why);
    }
    // conformance: absent | docker network create --opt com.docker.network.bridge.gateway_mode_ipv4=routed, isolated | 501
    lab.docker(1, "network create --opt com.docker.network.bridge.gateway_mode_ipv4=isolated bad")
        .fails("is not supported yet");

    // conformance: differs | docker service create --publish of a port that hosts use among themselves (2377, 7946, 4789) | refused, because it would cut the hosts off from each other
    for port in ["2377:80", "7946:80/udp", "4789:80/udp"] {
        let create = format!("service create --detach --no-resolve-image --publish {port} busybox true");
        lab.docker(1, &create).fails("is used between the hosts of the swarm");
    }
    // conformance: differs | docker run --ip on a network without --subnet | works; Docker refuses it
    lab.docker(1, "network create free").ok();
    let gateway = lab.docker_words(1, &["network", "inspect", "-f", "{{(index .IPAM.Config 0).Gateway}}", "free"]).ok();
    let asked = gateway.strip_suffix(".1").map(|start| format!("{start}.77")).expect("the first address");
    let shown = lab.docker(1, &format!("run --rm --network free --ip {asked} busybox ip -o -4 address")).ok();
    assert!(shown.contains(&asked), "{shown}");
    // A task makes the bridge to the outside again if somebody has removed it.
    lab.docker(1, "network rm docker_gwbridge").ok();
    lab.docker(1, "service create --detach --no-resolve-image --name web --network chosen busybox sleep 1000").ok();
    lab.await_running("web", 1);
}

#[test]
fn a_container_on_its_own_network_asks_the_name_server_that_it_names() {
    let lab = host();
    let address = lab.machine_address();
    let name_server = UdpSocket::bind((address.as_str(), 53)).expect("port 53 is free in the lab's network");
    name_server.set_read_timeout(Some(SOON)).expect("a time limit");
    lab.docker(1, "network create own").ok();
    lab.docker(1, &format!("run -d --network own --dns {address} busybox nslookup intranet.test")).ok();
    let mut query = [0; 512];
    let length = name_server.recv(&mut query).expect("the query arrives");
    assert!(String::from_utf8_lossy(&query[..length]).contains("intranet"), "{:?}", &query[..length]);
}
