//! Tests of how the Kubernetes API reads request URLs, filters by label selectors, and splits a long list into pages.

use serde_json::json;
use skep_kubeapi::Status;
use skep_model::Timestamp;

use super::listing::{self, Page};
use super::query::Query;
use super::shape::Shape;
use super::target::Target;

use crate::json::Json;
use crate::testing::Cluster;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn query(text: &str) -> Query {
    let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
    Query(pairs.map(|(key, value)| (key.to_owned(), vec![value.to_owned()])).collect())
}

fn target(method: &str, url: &str) -> Result<Target, Status> {
    let (path, parameters) = url.split_once('?').unwrap_or((url, ""));
    Target::parse(&Default::default(), method, path, &query(parameters)).map(Option::unwrap)
}

fn add_map(cluster: &mut Cluster, name: &str, size: &str) {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": {"size": size}}});
    cluster.apply(&map.to_string()).unwrap();
}

fn three_maps() -> Cluster {
    let mut cluster = Cluster::new();
    for (name, size) in [("a", "1"), ("b", "2"), ("c", "3")] {
        add_map(&mut cluster, name, size);
    }
    cluster
}

#[test]
fn a_url_is_authorized_as_what_it_does() {
    for (method, url, expected) in [
        ("GET", "/api/v1/pods", "list pods/ /"),
        ("GET", "/api/v1/namespaces/a/status", "get namespaces/status a/a"),
        ("GET", "/api/v1/watch/namespaces/a/pods/b", "watch pods/ a/b"),
        ("GET", "/api/v1/namespaces/a/secrets?watch=1&fieldSelector=metadata.name=b", "watch secrets/ a/b"),
        ("GET", "/api/v1/namespaces/a/secrets?fieldSelector=metadata.name!=b", "list secrets/ a/"),
        ("GET", "/api/v1/namespaces/a/pods/b/exec?watch=1", "create pods/exec a/b"),
        ("PATCH", "/apis/apps/v1/namespaces/a/deployments/b/scale", "patch deployments/scale a/b"),
        ("DELETE", "/api/v1/namespaces/a/pods", "deletecollection pods/ a/"),
        ("GET", "/api/v1/namespaces/a/pods/https:b:1/proxy//c?watch=1&fieldSelector=?", "get pods/proxy a/b"),
        ("PUT", "/api/v1/nodes/b:1/proxy", "update nodes/proxy /b"),
        ("GET", "/api/v1/namespaces/a/pods/:1/proxy", "400"),
        ("GET", "/api/v1/namespaces/a/secrets/b/proxy", "404"),
        ("DELETE", "/api/v1/pods", "405"),
        ("GET", "/api/v1/namespaces/a/secrets/b/status", "404"),
        ("GET", "/api/v1/namespaces/a/nodes", "404"),
        ("GET", "/api/v1/namespaces//pods", "404"),
        ("GET", "/api/v1/pods/b", "404"),
        ("GET", "/api/v1/pods?fieldSelector=spec.image=a", "400"),
    ] {
        let found = match target(method, url).map(|target| target.action()) {
            Ok(asked) => {
                format!("{} {}/{} {}/{}", asked.verb, asked.resource, asked.subresource, asked.namespace, asked.name)
            }
            Err(status) => status.code().to_string(),
        };
        assert_eq!(found, expected, "{method} {url}");
    }
}

#[test]
fn a_label_selector_selects_or_is_refused() {
    let cluster = three_maps();
    let selected = |selector: &str| {
        let target = target("GET", &format!("{MAPS}?labelSelector={selector}")).ok()?;
        Some(String::from_iter(listing::selected(cluster.view(), &target).iter().map(Json::name)))
    };
    for (selector, names) in
        [("size==1", "a"), ("size, size != 1", "bc"), ("size in (1, 3),!x", "ac"), ("size>1,size notin (2)", "c")]
    {
        assert_eq!(selected(selector).as_deref(), Some(names), "{selector}");
    }
    for selector in ["size in (1", ",", "=1", "size=1=2", "size 1", "size>x", "!size=1"] {
        assert_eq!(selected(selector), None, "{selector}");
    }
}

#[test]
fn a_table_comes_in_pages() {
    let cluster = three_maps();
    let target = target("GET", &format!("{MAPS}?labelSelector=size")).unwrap();
    let accept = "application/vnd.kubernetes.protobuf, application/json;as=Table;v=v1;g=meta.k8s.io";
    let shape = Shape::negotiate(accept, &Query::default()).unwrap();
    let page = |token: &str| {
        let page = Page::parse(&query(&format!("limit=2&continue={token}"))).unwrap();
        listing::list(cluster.view(), &cluster.log, &target, &page, shape, Timestamp::ZERO)
    };
    let first = page("");
    let columns = first["columnDefinitions"].items().iter().map(|column| column["name"].text());
    assert_eq!(Vec::from_iter(columns), ["Name", "Data", "Age"]);
    let second = page(first["metadata"]["continue"].text());
    assert_eq!((first["rows"].items().len(), second["rows"][0]["cells"][0].text()), (2, "c"));
    assert!(second["metadata"]["continue"].is_null());
}
