//! Tests of Ingress and the Gateway API. skep's built-in reverse proxy, which runs on every host, implements both.

use std::time::Duration;

use skep_e2e::load::Load;
use skep_e2e::{LATER, eventually, kept};

use crate::kubernetes::cluster::Cluster;

const CERTIFICATE: &str = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=shop \
    -addext subjectAltName=DNS:shop.test,DNS:split.test,DNS:issued.test -keyout key -out certificate";

/// A Deployment whose pods answer with its name, and its Service.
pub(crate) fn application(name: &str, port: u16) -> String {
    format!(
        "
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      containers:
      - name: main
        image: skep/whoami
        imagePullPolicy: IfNotPresent
        args: [--name, {name}-{port}, --port, '{port}']
        ports: [{{name: http, containerPort: {port}}}]
        readinessProbe: {{tcpSocket: {{port: http}}, periodSeconds: 1}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec: {{selector: {{app: {name}}}, ports: [{{name: web, port: 80, targetPort: http}}]}}
"
    )
}

/// Makes an Ingress for the host `NAME.test`, with annotations of ingress-nginx.
fn annotate(cluster: &Cluster, name: &str, annotations: &[&str]) -> skep_e2e::Ran {
    let flags =
        annotations.iter().map(|annotation| format!(" --annotation 'nginx.ingress.kubernetes.io/{annotation}'"));
    cluster.sh(&format!("kubectl create ingress {name} --rule '{name}.test/*=blue:80'{}", String::from_iter(flags)))
}

#[test]
fn ingresses_and_gateway_routes_are_served_and_lose_no_request_in_a_rollout() {
    let cluster = Cluster::new(1, 1);
    // The routes come before all that they name.
    cluster.apply(include_str!("routes.yaml"));
    cluster.apply(&format!("{}---{}", application("blue", 8080), application("green", 9090)));
    cluster.sh(&format!("{CERTIFICATE}; kubectl create secret tls shop --key key --cert certificate")).ok();
    cluster
        .sh("kubectl run mute --image busybox --image-pull-policy Never --port 80 --expose -- nc -ll -p 80 -e sleep 60")
        .ok();
    serve_ingresses(&cluster);
    serve_gateway_routes(&cluster);
    guard_by_annotations(&cluster);
    roll_out_under_load(&cluster);
    cluster.sh("kubectl delete ingress shop").ok();
    cluster.soon("get shop.test", "404");
}

fn serve_ingresses(cluster: &Cluster) {
    for host in ["$NODE1", "$NODE2"] {
        for (path, name) in [("/", "blue"), ("/api", "green"), ("/api/x", "green"), ("/apis", "blue")] {
            cluster.soon(&format!("TO={host} get --cacert certificate https://shop.test{path}"), name);
        }
    }
    cluster.says("get -i shop.test/a?b", "https://shop.test/a?b");
    // The Secret's certificate has this name too, but serves only the hosts that name the Secret.
    cluster.soon("skep proxy ca >authority; get --cacert authority https://issued.test", "blue");
    cluster.says("kubectl get ingress shop", cluster.lab.address(2));
    cluster.says("skep proxy ls", "ingresses/default/shop");
    cluster.says("skep proxy certificates", "secret default/shop");
}

fn serve_gateway_routes(cluster: &Cluster) {
    let get = "get --cacert certificate";
    cluster.says(
        &format!("{get} 'https://split.test/[1-100]' | grep ^Name | sort | uniq -c | xargs"),
        "90 Name: blue-8080 10 Name: green-9090",
    );
    let answer = cluster
        .sh(&format!("{get} -i -H 'Beta: yes' -H 'Drop: me' 'https://split.test/old/x?v=2'"))
        .ok()
        .to_lowercase();
    for wanted in ["green", "get /new/x?v=2", "host: inner.test", "added: 1", "served-by: skep"] {
        assert!(answer.contains(wanted) && !answer.contains("drop"), "{wanted}: {answer}");
    }
    cluster.says("get -o /dev/null -w '%{http_code} %{redirect_url}' split.test/a", "301 https://split.test/a");
    cluster.soon(&format!("{get} -w '%{{http_code}}' https://split.test/slow"), "504");

    let tcp_listener = "{.status.listeners[2].conditions[0].reason}";
    assert_eq!(cluster.get("gateway main", tcp_listener), "PortUnavailable");
    cluster
        .sh("skep proxy set entrypoints.raw.address=:7000; kubectl wait --for condition=Programmed gateway/main")
        .ok();
    assert_eq!(cluster.get("gateway main", tcp_listener), "Accepted");
    cluster.soon("get any:7000", "green");
}

fn guard_by_annotations(cluster: &Cluster) {
    let refused = annotate(cluster, "snippet", &["configuration-snippet=deny all;"]);
    assert!(refused.code != 0 && refused.stderr.contains("configuration-snippet"), "{refused:?}");
    annotate(cluster, "basic", &["auth-type=basic", "auth-secret=users", "proxy-body-size=4"]).ok();
    annotate(cluster, "office", &["whitelist-source-range=192.0.2.0/24"]).ok();
    annotate(cluster, "banned", &["denylist-source-range=0.0.0.0/0"]).ok();
    annotate(cluster, "open", &["auth-url=http://green.default.svc.cluster.local/check"]).ok();
    // The route with a password stands in for a server that knows nobody.
    let own_address = cluster.lab.address(1);
    annotate(cluster, "closed", &[&format!("auth-url=http://{own_address}/check"), "auth-signin=https://$host/in"])
        .ok();

    cluster.soon("get open.test", "blue");
    cluster.says("get -i office.test", " 403");
    cluster.says("get -i banned.test", " 403");
    cluster.says("get -i basic.test", " 404");
    cluster.sh("kubectl create secret generic users --from-literal auth=ann:$(openssl passwd -apr1 word)").ok();
    cluster.soon("get -i basic.test", " 401");
    cluster.says("get -u ann:word -d 1234 basic.test", "blue");
    cluster.says("get -iu ann:word -d 12345 basic.test", " 413");
    cluster.says("get -iu ann:word -d 12345 -H Transfer-Encoding:chunked basic.test", " 413");
    cluster.says("get -i closed.test/page", "https://closed.test/in?rd=http://closed.test%2Fpage");
}

/// The new pod has the named port under another number.
fn roll_out_under_load(cluster: &Cluster) {
    let hosts = [1, 2].map(|node| format!("{}:80", cluster.lab.address(node)).parse().expect("an address"));
    let load = Load::start(4, Duration::from_millis(10), &hosts, kept::post);
    cluster.apply(&application("blue", 8081));
    cluster.await_value("pods -l app=blue", "{.items[*].spec.containers[0].ports[0].containerPort}", "8081");
    cluster.says("get web", "blue-8081");
    let (seen, _) = load.so_far();
    eventually(LATER, "more requests", || load.so_far().0 > seen + 50 || !load.so_far().1.is_empty());
    assert_eq!(load.so_far().1, [""; 0]);
}
