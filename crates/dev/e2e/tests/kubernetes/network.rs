//! Tests of Kubernetes networking across several hosts: Services, the DNS names and published ports of Services, and
//! network policies.

use std::io::{self, Read, Write};
use std::net::{TcpListener, UdpSocket};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skep_e2e::{Following, LATER};

use crate::kubernetes::cluster::Cluster;

/// Starts a pod on a host. It answers with its name on the port `http`, and on 9000, which its probe asks.
fn start(cluster: &Cluster, name: &str, app: &str, host: usize, port: u16) {
    let container = json!({
        "name": "main",
        "image": "busybox",
        "imagePullPolicy": "IfNotPresent",
        "command": ["sh", "-c", format!("mkdir /www; cd /www; echo {name} >index.html; httpd -p {port}; exec httpd -f -p 9000")],
        "ports": [{"name": "http", "containerPort": port}],
        "readinessProbe": {"httpGet": {"port": 9000}, "periodSeconds": 1, "timeoutSeconds": 5},
    });
    let spec =
        json!({"nodeName": format!("node{host}"), "hostname": name, "subdomain": "each", "containers": [container]});
    cluster.apply(
        &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": app}}, "spec": spec})
            .to_string(),
    );
    cluster.sh(&format!("kubectl wait pod/{name} --for condition=Ready --timeout 90s")).ok();
}

fn service(cluster: &Cluster, name: &str, spec: &str) {
    cluster.apply(&format!("apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec: {{{spec}}}"));
}

/// Waits until four requests of a pod get exactly these answers.
#[track_caller]
fn await_answers(cluster: &Cluster, client: &str, host: &str, answers: &str) {
    let requests = format!("for i in 1 2 3 4; do timeout 2 wget -qO- http://{host} || echo none & done; wait");
    cluster
        .soon(&format!("echo \\<$(kubectl exec {client} -- sh -c '{requests}' | sort -u)\\>"), &format!("<{answers}>"));
}

/// Starts the name server of the first host. It answers nothing, and its queue shows the queries in their order.
fn outside_name_server(cluster: &Cluster) -> UdpSocket {
    let address = cluster.lab.machine_address();
    let server = UdpSocket::bind((address.as_str(), 53)).expect("port 53 is free in the lab's network");
    server.set_read_timeout(Some(LATER)).expect("a timeout");
    cluster.lab.on(1, &["sh", "-c", &format!("echo nameserver {address} >/etc/resolv.conf")]).ok();
    // A running daemon notices the change only after some seconds.
    cluster.lab.kill_daemon(1);
    cluster.soon("kubectl get --raw /readyz && echo , ready", ", ready");
    server
}

#[test]
fn no_name_of_the_cluster_leaves_the_host() {
    let cluster = Cluster::new(1, 0);
    let outside = outside_name_server(&cluster);
    start(&cluster, "one", "web", 1, 80);
    for query in ["absent.default.svc.cluster.local", "-type=txt a.b.CLUSTER.local", "-type=srv _a._tcp.cluster.local"]
    {
        cluster.says(&format!("kubectl exec one -- nslookup {query}"), "NXDOMAIN");
    }
    // With ndots:5, the pod tries this name below the cluster's three search domains first.
    let _lookup = Following::start(cluster.command(&["exec", "one", "--", "nc", "outside.test", "80"]));
    let mut query = [0; 512];
    let length = outside.recv(&mut query).expect("the host forwards other names");
    let first = String::from_utf8_lossy(&query[..length]);
    assert!(first.contains("\x07outside\x04test\0"), "the first query that left the host: {first:?}");
}

const TO_WEB: &str = "selector: {app: web}, ports: [{name: http, port: 80, targetPort: http}]";

#[test]
fn a_service_follows_its_pods_by_name_and_on_published_ports() {
    let cluster = Cluster::new(1, 2);
    start(&cluster, "one", "web", 1, 81);
    start(&cluster, "two", "web", 2, 82);
    service(&cluster, "web", TO_WEB);
    service(&cluster, "each", &format!("clusterIP: None, {TO_WEB}"));
    service(&cluster, "alias", "type: ExternalName, externalName: web.default.svc.cluster.local");
    for name in ["web", "web.default", "web.default.svc.cluster.local", "alias"] {
        await_answers(&cluster, "one", name, "one two");
    }
    await_answers(&cluster, "one", "two.each:82", "two");
    cluster.says("kubectl exec one -- wget -qO- http://web:9000", "refused");
    cluster.says(
        "kubectl exec one -- nslookup -type=srv _http._tcp.each.default.svc.cluster.local",
        "82 two.each.default",
    );
    cluster.says("kubectl exec one -- nslookup absent.default.svc.cluster.local", "NXDOMAIN");
    cluster.says("kubectl describe service web", ":82");

    // The third host has no pod.
    service(&cluster, "front", &format!("type: LoadBalancer, {TO_WEB}"));
    let node_port = cluster.get("service front", "{.spec.ports[0].nodePort}");
    let answers_everywhere = || {
        for (host, port) in [(1, "80"), (2, "80"), (3, "80"), (1, &node_port), (2, &node_port), (3, &node_port)] {
            cluster.soon(
                &format!("echo $(for i in 1 2; do TO=$NODE{host} get http://front.test:{port}; done | sort)"),
                "one two",
            );
        }
    };
    answers_everywhere();
    service(&cluster, "late", &format!("type: LoadBalancer, {TO_WEB}"));
    cluster.says("kubectl get service late", "<pending>");
    cluster.says("kubectl describe service late", "default/front uses port 80");
    cluster.says("docker service create -d --no-resolve-image -p 80:80 busybox", "Kubernetes Service");
    cluster.lab.lab(&["restart", "node2"]).ok();
    answers_everywhere();

    let joins = "--name shop_api --label com.docker.stack.namespace=shop --network kubernetes";
    let script = "mkdir /www; cd /www; echo stack >index.html; exec httpd -f";
    cluster.sh(&format!("docker service create -d --no-resolve-image {joins} busybox sh -c '{script}'")).ok();
    await_answers(&cluster, "two", "api.shop", "stack");
    await_answers(&cluster, "deploy/api -n shop", "web.default.svc.cluster.local", "one two");

    cluster.sh("kubectl label pod one app=idle --overwrite").ok();
    await_answers(&cluster, "one", "web", "two");
    assert_eq!(cluster.get("pods", "{.items[*].status.containerStatuses[0].restartCount}"), "0 0");
}

#[test]
fn a_policy_holds_in_both_directions_and_probes_pass() {
    let cluster = Cluster::new(1, 1);
    let policy = |name: &str, spec: &str| {
        cluster.apply(&format!(
            "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {{name: {name}}}\nspec: {{{spec}}}"
        ));
    };
    policy("closed", "podSelector: {matchLabels: {app: web}}, policyTypes: [Ingress, Egress]");
    service(&cluster, "web", &format!("type: LoadBalancer, {TO_WEB}"));
    start(&cluster, "server", "web", 2, 81);
    start(&cluster, "friend", "friend", 1, 80);
    start(&cluster, "stranger", "stranger", 2, 80);
    let [server, friend, stranger] =
        ["server", "friend", "stranger"].map(|pod| cluster.get(&format!("pod {pod}"), "{.status.podIP}"));
    let is_closed = |client: &str, host: &str| {
        let output = cluster.exec(client, &format!("timeout 1 wget -qO- http://{host} || echo closed")).ok();
        assert_eq!(output, "closed", "from {client} to {host}");
    };
    await_answers(&cluster, "stranger", &friend, "friend");
    is_closed("friend", &format!("{server}:81"));
    is_closed("server", &friend);

    let peer = "[{podSelector: {matchLabels: {app: friend}}}], ports: [{port: http}]";
    policy(
        "open",
        &format!("podSelector: {{matchLabels: {{app: web}}}}, ingress: [{{from: {peer}}}], egress: [{{to: {peer}}}]"),
    );
    await_answers(&cluster, "friend", "web", "server");
    await_answers(&cluster, "server", &friend, "friend");
    cluster.lab.lab(&["restart", "node2"]).ok();
    await_answers(&cluster, "server", &friend, "friend");
    is_closed("friend", &format!("{server}:9000"));
    is_closed("stranger", "web");
    is_closed("server", &format!("{friend}:9000"));
    is_closed("server", &stranger);
    // No rule allows DNS, so it does not even find itself.
    is_closed("server", "web");
    assert_ne!(cluster.sh("get -m 1 http://web.test").code, 0);

    let outside = format!("ipBlock: {{cidr: {}/32}}", cluster.lab.machine_address());
    policy(
        "open",
        &format!(
            "podSelector: {{}}, ingress: [{{from: [{{{outside}}}]}}], egress: [{{ports: [{{port: 53, protocol: UDP}}]}}]"
        ),
    );
    cluster.soon("get -m 2 http://web.test", "server");
    await_answers(&cluster, "server", "web", "server");
    cluster.sh("kubectl delete networkpolicy --all").ok();
    await_answers(&cluster, "stranger", "web", "server");
}

#[test]
fn a_pod_has_one_address_and_the_hosts_network_reaches_it() {
    let cluster = Cluster::new(1, 1);
    cluster.apply(include_str!("network/one-address.yaml"));
    await_answers(&cluster, "home", "web", "node1 node2");
    let client = format!("<{}>", cluster.lab.machine_address());
    for port in [30080, 30080, 8080] {
        cluster.soon(&format!("get -m 2 http://web.test:{port}/cgi-bin/client"), &client);
    }
    let on_first =
        |path: &str| cluster.get("pods --field-selector spec.nodeName=node1", &format!("{{.items[0].{path}}}"));
    let [pod, address, host] = ["metadata.name", "status.podIP", "status.hostIP"].map(on_first);
    let addresses = cluster.exec(&pod, "ip -o -4 address show scope global").ok();
    assert!(addresses.lines().count() == 1 && addresses.contains(&address), "{addresses}");
    cluster.says(&format!("kubectl exec {pod} -- ip route get 192.0.2.1"), &format!("src {address}"));
    await_answers(&cluster, &pod, &format!("{host}:30080"), "node1 node2");
    await_answers(&cluster, &pod, &format!("{host}:8080"), "node1");

    // The silence is the condition: after it, the client gets the other pod.
    let calls = "wget -qO- http://sticky http://sticky; sleep 3; wget -qO- http://sticky";
    cluster.soon(&format!("echo $(kubectl exec {pod} -- sh -c '{calls}' | uniq -c | tr -s ' ' | cut -c2)"), "2 1");

    cluster.lab.lab(&["restart", "node2"]).ok();
    let of_web = cluster.get("service web", "{.spec.clusterIP}");
    for asker in [&pod, "home"] {
        let lookup = "nslookup -type=a web.default.svc.cluster.local kube-dns.kube-system.svc.cluster.local";
        cluster.soon(&format!("kubectl exec {asker} -- {lookup}"), &of_web);
    }
    await_answers(&cluster, "home", &address, "node1");
    let from_container = format!("timeout 5 wget -qO- http://{address} || echo closed");
    cluster.says(&format!("docker run --rm busybox sh -c '{from_container}'"), "closed");

    check_published_host_pod(&cluster, &pod);
}

/// The pod `home` is on the second host's network, and listens on its load balancer's own port.
fn check_published_host_pod(cluster: &Cluster, client: &str) {
    let await_hosts = |answers: &str| {
        for port in [8123, 30123] {
            let request = format!("TO=$host get -m 1 http://home.test:{port} 2>/dev/null || echo closed");
            cluster.soon(&format!("echo $(for host in $NODE1 $NODE2; do {request}; done)"), answers);
        }
    };
    let change = |spec: Value| cluster.sh(&format!("kubectl patch service home -p '{}'", json!({"spec": spec}))).ok();
    await_hosts("at-home at-home");
    assert_eq!(cluster.get("pod home", "{.status.containerStatuses[0].restartCount}"), "0");
    for host in [1, 2] {
        cluster.lab.on(host, &["ip", "address", "add", &format!("2001:db8::{host}/64"), "dev", "eth0", "nodad"]).ok();
    }
    cluster.exec("home", "httpd -h /www -p '[2001:db8::2]:8123'").ok();
    let by_ipv6 =
        "docker run --rm --init --network host busybox timeout 2 wget -qO- 'http://[2001:db8::2]:8123' || echo closed";
    cluster.soon(by_ipv6, "at-home");
    change(json!({"loadBalancerSourceRanges": ["192.0.2.0/24"]}));
    await_hosts("closed closed");
    cluster.says(by_ipv6, "closed");
    await_answers(cluster, client, "home:8123", "at-home");
    change(json!({"loadBalancerSourceRanges": [format!("{}/32", cluster.lab.machine_address())]}));
    await_hosts("at-home at-home");
    change(json!({"externalTrafficPolicy": "Local"}));
    await_hosts("closed at-home");
}

/// Sends datagrams to `published` until one comes out at `backend`, and checks that the answer finds its way back.
fn check_datagrams(client: &UdpSocket, published: (&str, u16), backend: &UdpSocket, text: &str) -> io::Result<()> {
    let mut buffer = [0; 64];
    client.connect(published)?;
    backend.set_read_timeout(Some(Duration::from_millis(200)))?;
    let deadline = Instant::now() + LATER;
    let relay = loop {
        assert!(Instant::now() < deadline, "{text} has not arrived");
        // The port may refuse at first.
        let _ = client.send(text.as_bytes());
        if let Ok((length, relay)) = backend.recv_from(&mut buffer)
            && buffer[..length] == *text.as_bytes()
        {
            break relay;
        }
    };
    client.take_error()?;
    backend.send_to(b"answer", relay)?;
    client.set_read_timeout(Some(LATER))?;
    let length = client.recv(&mut buffer)?;
    assert_eq!(&buffer[..length], b"answer");
    Ok(())
}

#[test]
fn published_ports_lead_to_a_listed_machine_outside_the_swarm() {
    let cluster = Cluster::new(1, 0);
    let (machine, host) = (cluster.lab.machine_address(), cluster.get("node node1", "{.status.addresses[0].address}"));
    let web = TcpListener::bind((machine.as_str(), 0)).unwrap();
    let web_port = web.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in web.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(b"HTTP/1.0 200 OK\r\n\r\noutside\n");
        }
    });
    let [client, first, second] = [(); 3].map(|()| UdpSocket::bind((machine.as_str(), 0)).unwrap());
    let list = |backend: &UdpSocket, pods: &[Value]| {
        let by_udp = json!({"name": "log", "protocol": "UDP", "port": backend.local_addr().unwrap().port()});
        let outside = json!({"addresses": [{"ip": machine}], "ports": [{"name": "web", "port": web_port}, by_udp]});
        let subsets = [&[outside], pods].concat();
        let object = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "nas"}, "subsets": subsets});
        cluster.apply(&object.to_string());
    };
    let await_port = |port: u16, answers: &str| {
        let request = format!("TO=$NODE1 get -m 1 http://nas.test:{port} 2>/dev/null || echo closed");
        cluster.soon(&format!("echo \\<$(for i in 1 2; do {request}; done | sort -u)\\>"), &format!("<{answers}>"));
    };
    let ports = "{name: web, port: 8123, nodePort: 30123}, {name: log, port: 5140, protocol: UDP}";
    service(&cluster, "nas", &format!("type: LoadBalancer, ports: [{ports}]"));
    list(&first, &[]);
    await_port(8123, "outside");
    await_port(30123, "outside");
    cluster.says("kubectl describe service nas | grep NotInMesh || echo no-warning", "no-warning");
    check_datagrams(&client, (&host, 5140), &first, "first").unwrap();

    cluster.lab.kill_daemon(1);
    cluster.soon("kubectl get --raw /readyz && echo , ready", ", ready");
    start(&cluster, "one", "web", 1, 80);
    let pod = cluster.get("pod one", "{.status.podIP}");
    list(&second, &[json!({"addresses": [{"ip": pod}], "ports": [{"name": "web", "port": 80}]})]);
    await_port(8123, "one outside");
    check_datagrams(&client, (&host, 5140), &second, "second").unwrap();

    for (allowed, answers) in [("192.0.2.1", "closed"), (&machine, "one outside")] {
        let patch = json!({"spec": {"loadBalancerSourceRanges": [format!("{allowed}/32")]}});
        cluster.sh(&format!("kubectl patch service nas -p '{patch}'")).ok();
        await_port(8123, answers);
    }
    cluster.sh("kubectl delete endpoints nas").ok();
    await_port(8123, "closed");
}
