//! Tests of pulls with nested image indexes, and of registries that limit the rate or send oversized responses.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::registry::{pull, response, serve};
use super::*;
use crate::registry::platforms::host_platform;

#[derive(Default)]
struct Blobs(BTreeMap<String, String>);

impl Blobs {
    fn put(&mut self, document: &Value) -> Value {
        let text = document.to_string();
        let digest = Digest::of(text.as_bytes());
        let entry = json!({ "mediaType": "x", "size": text.len(), "digest": digest });
        self.0.insert(digest.to_string(), text);
        entry
    }

    /// The entry names no platform.
    fn image(&mut self, architecture: &str) -> Value {
        let config = self.put(&json!({ "os": "linux", "architecture": architecture, "rootfs": { "type": "layers" } }));
        self.put(&json!({ "schemaVersion": 2, "config": config }))
    }

    fn index(&mut self, entries: &[Value]) -> Value {
        self.put(&json!({ "schemaVersion": 2, "manifests": entries }))
    }
}

struct NoLayers;

#[skep_boxed::boxed]
impl LayerSource for NoLayers {
    async fn layer(&self, _: &DiffId) -> std::io::Result<ByteStream> {
        Err(std::io::ErrorKind::NotFound.into())
    }

    fn is_shunned(&self) -> bool {
        false
    }
}

#[tokio::test]
async fn a_nested_index_is_pulled_and_shared_and_costs_no_get_the_second_time() {
    let mut blobs = Blobs::default();
    let own = host_platform().architecture;
    let mut images = [blobs.image("sparc"), blobs.image(&own)];
    images[0]["platform"] = json!({ "os": "linux", "architecture": "sparc" });
    let inner = blobs.index(&images);
    let top: Digest = blobs.index(&[inner])["digest"].as_str().unwrap().parse().unwrap();
    let requests = Arc::new(Mutex::new(Vec::new()));
    let (seen, tagged) = (requests.clone(), top.to_string());
    let address = serve(move |request, _| {
        let (method, path) = request.split_once(" HTTP").unwrap().0.split_once(' ').unwrap();
        seen.lock().unwrap().extend(path.contains("/manifests/").then(|| method.to_owned()));
        let name = path.rsplit('/').next().filter(|name| *name != "1").unwrap_or(&tagged);
        response("200 OK", &format!("docker-content-digest: {name}\r\n"), blobs.0.get(name).map_or("{}", |text| text))
    });
    let (fixture, peer) = (Fixture::new().await, Fixture::new().await);
    let name = format!("{address}/app:1");
    let id = pull(&fixture.store, &name).await.0.unwrap();
    assert_eq!(fixture.store.image_config(&name).unwrap().architecture, own);
    requests.lock().unwrap().clear();
    assert_eq!(pull(&fixture.reopen().await, &name).await.0.unwrap(), id);
    assert_eq!(*requests.lock().unwrap(), ["HEAD"]);
    assert_eq!(peer.store.receive(&top, fixture.store.documents(&top).unwrap(), &NoLayers).await.unwrap(), id);
}

#[tokio::test]
async fn a_private_image_is_pulled_with_the_login_that_works_and_its_copy_is_proven_by_its_digest() {
    let mut blobs = Blobs::default();
    let mut images = [blobs.image(&host_platform().architecture), blobs.image("sparc")];
    images[1]["platform"] = json!({ "os": "linux", "architecture": "sparc" });
    let top = blobs.index(&images)["digest"].as_str().unwrap().to_owned();
    let address = serve(move |request, _| {
        // The login `ci:new`.
        if !request.contains("Y2k6bmV3") {
            return response("401 Unauthorized", "www-authenticate: Basic realm=\"r\"\r\n", "");
        }
        let name = request.split_once(" HTTP").unwrap().0.rsplit('/').next().unwrap();
        response("200 OK", &format!("docker-content-digest: {name}\r\n"), blobs.0.get(name).map_or("{}", |text| text))
    });
    let login =
        |password: &str| crate::RegistryAuth { username: "ci".into(), password: password.into(), ..Default::default() };
    let (fixture, name) = (Fixture::new().await, format!("{address}/app@{top}"));
    let error = fixture.store.pull_with_any(&name, &[login("old")]).await.unwrap_err();
    assert!(error.blames_login(&address.to_string()), "{error:?}");
    let id = fixture.store.pull_with_any(&name, &[login("old"), login("new")]).await.unwrap();

    let reference = name.parse().unwrap();
    let mut proof = fixture.store.proof(&reference).unwrap();
    assert_eq!(ImageStore::proven_id(&reference, &proof), Some(id));
    *proof.last_mut().unwrap() = br#"{"os": "linux", "rootfs": {"type": "layers"}}"#.to_vec();
    assert_eq!(ImageStore::proven_id(&reference, &proof), None);
}

#[tokio::test]
async fn oversized_refusals_and_endless_lists_of_tags_are_not_read() {
    let address = serve(|request, _| match request.contains("/tags/list") {
        true => {
            let page = format!(r#"{{"tags": []{}}}"#, " ".repeat(1 << 20));
            response("200 OK", "link: </v2/app/tags/list?last=x>; rel=\"next\"\r\n", &page)
        }
        false => {
            let refusal = json!({ "errors": [{ "code": "DENIED", "message": "x".repeat(100_000) }] });
            response("403 Forbidden", "", &refusal.to_string())
        }
    });
    let (fixture, name) = (Fixture::new().await, format!("{address}/app"));
    let error = pull(&fixture.store, &name).await.0.unwrap_err().to_string();
    assert!(error.ends_with("requested access to the resource is denied"), "{error:.200}");
    let error = fixture.store.pull_all(&name, PullOptions::default(), ProgressSender::silent()).await.unwrap_err();
    assert!(error.to_string().ends_with("pull single tags"), "{error}");
}

#[tokio::test]
async fn a_version_is_found_behind_two_hundred_thousand_other_tags() {
    const LAST_PAGE: usize = 200;
    let address = serve(|request, _| {
        // This registry sends no page of another size.
        let Some((_, query)) = request.split_once("/tags/list?n=1000") else { return response("200 OK", "", "{}") };
        let number: usize = query.split(' ').next().unwrap().trim_start_matches("&page=").parse().unwrap_or(0);
        if number == LAST_PAGE {
            return response("200 OK", "", r#"{"tags": ["1.5.0"]}"#);
        }
        let tags = Vec::from_iter((0..1000).map(|tag| format!("commit-{number}-{tag}")));
        let link = format!("link: </v2/app/tags/list?n=1000&page={}>; rel=\"next\"\r\n", number + 1);
        response("200 OK", &link, &json!({ "tags": tags }).to_string())
    });
    let (fixture, name) = (Fixture::new().await, format!("{address}/app:1.4.0").parse().unwrap());
    assert_eq!(fixture.store.newer_tags_in_registry(&name, None).await.unwrap(), ["1.5.0"]);
}

#[tokio::test]
async fn imports_are_for_linux_and_lists_take_the_earliest_until() {
    let fixture = Fixture::new().await;
    let options = ImportOptions { platform: Some("macos".into()), ..ImportOptions::default() };
    let error = fixture.store.import(body(tar_of(&[])), options).await.unwrap_err();
    assert_eq!(error.to_string(), "operating system is not supported");
    fixture.import("app", &[("a", "1")], &[]).await;
    let listed = |times: [&str; 2]| {
        let filters = Filters::from([("until".to_owned(), times.map(str::to_owned).to_vec())]);
        fixture.store.list(&filters, false).unwrap().len()
    };
    assert_eq!([listed(["2200-01-01", "2201-01-01"]), listed(["2200-01-01", "2001-01-01"])], [1, 0]);
}

#[test]
fn an_image_is_found_in_the_32nd_manifest_and_no_later() {
    let find = |manifests: usize| {
        let mut blobs = Blobs::default();
        let image = blobs.image(&host_platform().architecture);
        let top = (1..manifests).fold(image, |inner, _| blobs.index(&[inner]));
        let top: Digest = top["digest"].as_str().unwrap().parse().unwrap();
        crate::blobs_of_image(&top, &|digest| blobs.0.get(&digest.to_string()).cloned().map(String::into_bytes))
    };
    assert!(find(32).unwrap().is_some());
    assert!(find(33).unwrap_err().to_string().contains("the first 32 manifests"));
}
