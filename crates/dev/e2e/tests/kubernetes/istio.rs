//! Tests of Istio's resource kinds on an application like Bookinfo: `page` calls two versions of `reviews`, and one
//! version calls `ratings`.

use serde_json::json;

use crate::kubernetes::cluster::Cluster;

/// `/cgi-bin/chain` answers with the pod's name and the answer of the next Service. `/cgi-bin/flaky` fails twice.
const SERVER: &str = r#"mkdir -p /www/cgi-bin; cd /www; hostname >index.html
script() { printf '#!/bin/sh\n%s\n' "$2" >cgi-bin/$1; chmod +x cgi-bin/$1; }
script chain 'next=$([ -z "$NEXT" ] || wget -qO- --header "end-user: $HTTP_END_USER" $NEXT/cgi-bin/chain 2>&1)
    printf "Content-Type: text/plain\r\n\r\n%s(%s)" $(hostname) "${next#*HTTP/1.1 }"'
script caller 'printf "Content-Type: text/plain\r\n\r\n<%s>" "$HTTP_X_FORWARDED_CLIENT_CERT"'
script stream 'printf "Content-Type: text/plain\r\n\r\n"; while yes | head -c 8192; do sleep 1; done'
script flaky 'body=$(head -c $CONTENT_LENGTH); echo >>/$body; tries=$(wc -l </$body)
    printf "Status: %s Whatever\r\n\r\n$body $tries" $((tries < 3 ? 503 : 200))'
httpd -p 9090; exec httpd -f -p 9080"#;

const DENIED: &str = "403 Forbidden";

fn put(cluster: &Cluster, kind: &str, name: &str, spec: &str) {
    let version = match kind {
        "Service" => "v1",
        "NetworkPolicy" => "networking.k8s.io/v1",
        "PeerAuthentication" => "security.istio.io/v1beta1",
        "AuthorizationPolicy" => "security.istio.io/v1",
        "VirtualService" => "networking.istio.io/v1",
        _ => "networking.istio.io/v1alpha3",
    };
    cluster.apply(&format!("apiVersion: {version}\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}"));
}

fn route(cluster: &Cluster, service: &str, rules: &str) {
    put(cluster, "VirtualService", service, &format!("hosts: [{service}], {rules}"));
}

fn deploy(cluster: &Cluster) {
    for app in ["page", "reviews", "ratings"] {
        cluster.kubectl(&["create", "serviceaccount", app]).ok();
        let ports = "[{name: http, port: 80, targetPort: 9080}, {name: tcp, port: 9090}]";
        put(cluster, "Service", app, &format!("selector: {{app: {app}}}, ports: {ports}"));
    }
    for (name, app, node, next) in [
        ("page", "page", "node1", "reviews"),
        ("v1", "reviews", "node1", ""),
        ("v2", "reviews", "node2", "ratings"),
        ("ratings", "ratings", "node1", ""),
    ] {
        let container = json!({
            "name": "main",
            "image": "busybox",
            "imagePullPolicy": "IfNotPresent",
            "command": ["sh", "-c", SERVER],
            "env": [{"name": "NEXT", "value": next}],
            "readinessProbe": {"httpGet": {"port": 9080}, "periodSeconds": 1, "timeoutSeconds": 5},
        });
        let metadata = json!({"name": name, "labels": {"app": app, "version": name}});
        let spec = json!({"nodeName": node, "serviceAccountName": app, "containers": [container]});
        cluster.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}).to_string());
    }
    cluster.sh("kubectl wait pod --all --for condition=Ready --timeout 90s").ok();
    let servers = "servers: [{port: {number: 8080, name: http, protocol: HTTP}, hosts: ['*']}]";
    put(cluster, "Gateway", "books", &format!("selector: {{istio: ingressgateway}}, {servers}"));
    let rule = "match: [{uri: {exact: /page}}], rewrite: {uri: /cgi-bin/chain}, \
        route: [{destination: {host: page, port: {number: 80}}}]";
    put(cluster, "VirtualService", "books", &format!("hosts: ['*'], gateways: [books], http: [{{{rule}}}]"));
}

#[track_caller]
fn await_page(cluster: &Cluster, user: &str, text: &str) {
    cluster.soon(&format!("TO=$NODE2 get -H 'end-user: {user}' http://books.test/page"), text);
}

#[track_caller]
fn await_call(cluster: &Cluster, pod: &str, arguments: &str, text: &str) {
    cluster.soon(&format!("kubectl exec {pod} -- sh -c 'timeout 2 wget -qO- {arguments} 2>&1 || echo failed'"), text);
}

/// Waits until eight calls of `page` reach the versions so many times each.
#[track_caller]
fn await_shares(cluster: &Cluster, arguments: &str, shares: &str) {
    let calls = format!("for i in $(seq 8); do timeout 5 wget -qO- {arguments}; done");
    cluster.soon(&format!("echo $(kubectl exec page -- sh -c '{calls}' | sort | uniq -c)"), shares);
}

fn check_routes(cluster: &Cluster) {
    let subsets = "subsets: [{name: v1, labels: {version: v1}}, {name: v2, labels: {version: v2}}]";
    put(cluster, "DestinationRule", "reviews", &format!("host: reviews, {subsets}"));
    let [v1, v2] = ["v1", "v2"].map(|subset| format!("destination: {{host: reviews, subset: {subset}}}"));
    let split = format!("[{{route: [{{{v1}, weight: 3}}, {{{v2}, weight: 1}}]}}]");
    route(cluster, "reviews", &format!("http: {split}, tcp: {split}"));
    await_shares(cluster, "reviews", "6 v1 2 v2");
    await_shares(cluster, "reviews:9090", "6 v1 2 v2");

    let user = |name: &str| format!("match: [{{headers: {{end-user: {{exact: {name}}}}}}}]");
    let [ann, slow, broken] = ["ann", "slow", "broken"].map(user);
    let rules = format!("{{{ann}, route: [{{{v1}}}]}}, {{{slow}, timeout: 0.5s, route: [{{{v2}}}]}}");
    route(cluster, "reviews", &format!("http: [{rules}, {{route: [{{{v2}}}]}}]"));
    await_shares(cluster, "--header end-user:ann reviews", "8 v1");
    await_shares(cluster, "reviews", "8 v2");

    let to = "route: [{destination: {host: ratings}}]";
    let delay = "fault: {delay: {fixedDelay: 1h, percentage: {value: 100.0}}}";
    let abort = "fault: {abort: {httpStatus: 500, percentage: {value: 100}}}";
    let retries = "retries: {attempts: 2, retryOn: 5xx}";
    let rules = format!("http: [{{{slow}, {delay}, {to}}}, {{{broken}, {abort}, {to}}}, {{{retries}, {to}}}]");
    route(cluster, "ratings", &rules);
    await_page(cluster, "broken", "page(v2(500 Internal Server Error))");
    await_page(cluster, "slow", "page(504 Gateway Timeout)");
    await_page(cluster, "bob", "page(v2(ratings()))");
    cluster.says("kubectl exec v2 -- wget -qO- --post-data order ratings/cgi-bin/flaky", "order 3");
}

fn check_network_policies(cluster: &Cluster) {
    let pods = |version: &str| format!("podSelector: {{matchLabels: {{version: {version}}}}}");
    put(cluster, "NetworkPolicy", "one", &format!("{}, ingress: [{{from: [{{{}}}]}}]", pods("ratings"), pods("v2")));
    await_call(cluster, "v1", "ratings", DENIED);
    await_call(cluster, "v1", "ratings:9090", "failed");
    await_page(cluster, "bob", "page(v2(ratings()))");
    // An Ingress gains nothing from the proxy's way into the pod.
    cluster.sh("kubectl create ingress side --rule 'side.test/*=ratings:80'").ok();
    cluster.soon("get http://side.test", "Forbidden");

    let egress = format!("policyTypes: [Egress], egress: [{{to: [{{{}}}]}}]", pods("v1"));
    put(cluster, "NetworkPolicy", "one", &format!("{}, {egress}", pods("page")));
    await_page(cluster, "bob", DENIED);
    await_page(cluster, "ann", "page(v1())");
    cluster.soon("get http://side.test", "ratings");
    cluster.sh("kubectl delete networkpolicy one").ok();
}

fn check_guards(cluster: &Cluster, direct: &str) {
    await_call(cluster, "v2", direct, "ratings");
    let flags = "--no-resolve-image --network kubernetes --constraint node.role==manager";
    cluster.sh(&format!("docker service create -d --name plain {flags} busybox sleep 1d")).ok();
    let from_task =
        "docker exec $(docker ps -qf name=^plain) wget -qO- ratings.default.svc.cluster.local/cgi-bin/caller 2>&1";
    cluster.soon(from_task, "<>");
    put(cluster, "PeerAuthentication", "default", "mtls: {mode: STRICT}");
    cluster.soon(from_task, DENIED);
    await_call(cluster, "v2", direct, "failed");
    await_page(cluster, "bob", "page(v2(ratings()))");
    let principal = "cluster.local/ns/default/sa/reviews";
    let asked = "--header x-forwarded-client-cert:mine ratings/cgi-bin/caller";
    await_call(cluster, "v2", asked, &format!("<URI=spiffe://{principal}>"));

    let allow = |operation: &str| {
        let rule = format!("from: [{{source: {{principals: [{principal}]}}}}], to: [{{operation: {{{operation}}}}}]");
        let spec = format!("selector: {{matchLabels: {{app: ratings}}}}, rules: [{{{rule}}}]");
        put(cluster, "AuthorizationPolicy", "ratings", &spec);
    };
    cluster.sh("kubectl delete peerauthentication/default virtualservice/ratings").ok();
    allow("methods: [GET]");
    await_call(cluster, "page", "ratings", DENIED);
    await_call(cluster, "v2", "--post-data order ratings", DENIED);
    await_call(cluster, "v2", "ratings:9090", "failed");
    await_call(cluster, "v2", direct, "failed");
    await_page(cluster, "bob", "page(v2(ratings()))");
    cluster.soon("get http://side.test", "Forbidden");
    allow("ports: ['9090']");
    await_call(cluster, "v2", "ratings:9090/cgi-bin/chain", "ratings()");
    await_call(cluster, "page", "ratings:9090", "failed");

    cluster.exec("v2", "(wget -qO /stream ratings:9090/cgi-bin/stream; echo ended >/end) >/dev/null 2>&1 &").ok();
    cluster.soon("kubectl exec v2 -- cat /stream", "y\ny");
    cluster.exec("v2", "! test -e /end").ok();
    allow("ports: ['9080']");
    cluster.soon("kubectl exec v2 -- cat /end", "ended");
}

#[test]
fn calls_between_pods_are_routed_and_guarded_without_sidecars() {
    let cluster = Cluster::new(1, 1);
    deploy(&cluster);
    let direct = format!("{}:9080", cluster.get("pod ratings", "{.status.podIP}"));
    check_routes(&cluster);
    check_network_policies(&cluster);
    check_guards(&cluster, &direct);
    cluster.says("kubectl get gw,vs,dr,pa,ap", r#"["books"]"#);
    let filter = "{apiVersion: networking.istio.io/v1alpha3, kind: EnvoyFilter, metadata: {name: one}, spec: {}}";
    assert!(cluster.try_apply(&format!("---\n{filter}")).stderr.contains("skep runs no Envoy"));

    cluster.sh("kubectl delete gw,vs,dr,ap --all").ok();
    await_shares(&cluster, "reviews", "4 v1 4 v2");
    await_call(&cluster, "page", &direct, "ratings");
    await_call(&cluster, "page", "ratings/cgi-bin/caller", "<>");
}
