//! Security tests: malicious registries and archives try the attacks that were published for other container engines.

use serde_json::json;

use super::archives::{archive, config_of};
use super::registry::{pull, response, serve};
use super::*;

/// Serves the image `app:1` to whoever has a login. Its manifest says that its layer has `size` bytes.
/// `send` answers for the layer.
fn serve_image(layer: &[u8], size: usize, send: impl Fn() -> String + Send + 'static) -> String {
    let config = String::from_utf8(config_of(&[layer])).unwrap();
    let (id, blob) = (Digest::of(config.as_bytes()), Digest::of(layer));
    let manifest = json!({
        "schemaVersion": 2,
        "config": { "mediaType": "x", "size": config.len(), "digest": id },
        "layers": [{ "mediaType": "application/vnd.oci.image.layer.v1.tar", "size": size, "digest": blob }],
    });
    let address = serve(move |request, _| match request {
        _ if !request.contains("authorization:") => {
            response("401 Unauthorized", "www-authenticate: Basic realm=\"r\"\r\n", "")
        }
        _ if request.contains(blob.as_str()) => send(),
        _ if request.contains(id.as_str()) => response("200 OK", "", &config),
        _ if request.contains("/manifests/") => response("200 OK", "", &manifest.to_string()),
        _ => response("200 OK", "", "{}"),
    });
    format!("{address}/app:1")
}

#[tokio::test]
async fn a_login_follows_no_redirect_to_another_server() {
    let layer = tar_of(&[("a", "1")]);
    let requests = Arc::new(Mutex::new(Vec::new()));
    let (seen, text) = (requests.clone(), String::from_utf8(layer.clone()).unwrap());
    let other = serve(move |request, _| {
        seen.lock().unwrap().push(request.to_lowercase());
        match request.starts_with("GET /first") {
            true => response("307 Temporary Redirect", "location: /second\r\n", ""),
            false => response("200 OK", "", &text),
        }
    });
    let name = serve_image(&layer, layer.len(), move || {
        response("307 Temporary Redirect", &format!("location: http://{other}/first\r\n"), "")
    });
    let login = crate::RegistryAuth { username: "ci".into(), password: "secret".into(), ..Default::default() };
    Fixture::new().await.store.pull_with_any(&name, &[login]).await.unwrap();
    let requests = requests.lock().unwrap();
    assert_eq!(requests.len(), 2);
    assert!(!requests.iter().any(|it| it.contains("authorization:") || it.contains("referer:")), "{requests:?}");
}

#[tokio::test]
async fn a_layer_that_is_longer_than_its_manifest_says_is_not_stored() {
    let layer = tar_of(&[("a", &"x".repeat(100_000))]);
    let text = String::from_utf8(layer.clone()).unwrap();
    let (fixture, name) = (Fixture::new().await, serve_image(&layer, 1024, move || response("200 OK", "", &text)));
    let login = crate::RegistryAuth { username: "ci".into(), password: "secret".into(), ..Default::default() };
    let error = fixture.store.pull_with_any(&name, &[login]).await.unwrap_err().to_string();
    assert!(error.contains("larger than its manifest says"), "{error}");
    assert_eq!(fixture.on_disk(), (0, 0, 0));
}

#[tokio::test]
async fn a_malformed_digest_in_a_manifest_or_an_index_is_an_error() {
    let fixture = Fixture::new().await;
    for digest in ["", "sha256", "sha256:12", "sha256:../../x", ":"] {
        let entry = json!({ "mediaType": "x", "size": 1, "digest": digest });
        for document in
            [json!({ "schemaVersion": 2, "config": entry }), json!({ "schemaVersion": 2, "manifests": [entry] })]
        {
            let address = serve(move |_, _| response("200 OK", "", &document.to_string()));
            assert!(pull(&fixture.store, &format!("{address}/app:1")).await.0.is_err(), "{digest}");
        }
    }
}

#[tokio::test]
async fn an_archive_that_names_one_large_file_again_and_again_is_refused() {
    let mut config = config_of(&[]);
    config.resize(15 << 20, b' ');
    let list = serde_json::to_vec(&vec![json!({ "Config": "c.json", "Layers": [] }); 100]).unwrap();
    let archive = archive(&[("manifest.json", &list), ("c.json", &config)]);
    let error = Fixture::new().await.store.load(body(archive), vec![], ProgressSender::silent()).await.unwrap_err();
    assert!(error.to_string().contains("take more than 128 MiB"), "{error}");
}

#[tokio::test]
async fn a_built_layer_has_only_what_its_id_says() {
    let fixture = Fixture::new().await;
    let upper_dir = fixture.dir.path().join("upper");
    std::fs::create_dir(&upper_dir).unwrap();
    // A tar has no sockets, so this layer has the id of the empty one, which many images share.
    drop(std::os::unix::net::UnixListener::bind(upper_dir.join("hidden")).unwrap());
    let lease = fixture.store.adopt_layer(&upper_dir).unwrap();
    let folders = fixture.store.layer_dirs(lease.layers()).unwrap();
    assert_eq!(std::fs::read_dir(&folders[0]).unwrap().count(), 0);
}
