//! Tests of registries with their own certificates, of proxies, and of credentials that must not be sent elsewhere.
//!
//! Certificates of loopback addresses are never checked, so these tests run in a network namespace with another address
//! on `lo`.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, SanType};

use super::registry::{Registry, pull, push, response};
use super::*;

const ADDRESS: &str = "192.0.2.1";

/// Runs a test in a network namespace that only has `ADDRESS`.
fn in_own_network(test: impl AsyncFnOnce() + Send + 'static) {
    let run = move || {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        for words in [&["link", "set", "lo", "up"][..], &["address", "add", ADDRESS, "dev", "lo"][..]] {
            assert!(Command::new("ip").args(words).status().unwrap().success());
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(test());
    };
    // The namespace ends with the thread.
    std::thread::spawn(run).join().unwrap();
}

/// Creates a certificate like `openssl req -x509`: self-signed, and a CA.
fn self_signed(folder: &Path, name: &str) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.subject_alt_names = vec![SanType::IpAddress(ADDRESS.parse().unwrap())];
    let key = KeyPair::generate().unwrap();
    std::fs::create_dir_all(folder).unwrap();
    std::fs::write(folder.join(format!("{name}.cert")), params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(folder.join(format!("{name}.key")), key.serialize_pem()).unwrap();
}

async fn fixture(registries: RegistryConfig) -> Fixture {
    let fixture = Fixture::new().await;
    fixture.store.configure_registries(registries).unwrap();
    fixture
}

#[test]
fn a_registrys_new_certificate_is_trusted_at_the_next_pull() {
    in_own_network(async || {
        let files = tempfile::tempdir().unwrap();
        self_signed(files.path(), "server");
        self_signed(files.path(), "client");
        let file = |name: &str| files.path().join(name);
        let tls = format!(
            "tls: {{certificate: {}, key: {}, clientcas: [{}]}}",
            file("server.cert").display(),
            file("server.key").display(),
            file("client.cert").display()
        );
        let registry = Registry::start_with(ADDRESS, &tls);
        let certificates = files.path().join("certs.d");
        let fixture = fixture(RegistryConfig { certificates: certificates.clone(), ..RegistryConfig::default() }).await;
        let name = format!("{}/app:1", registry.address);
        fixture.import(&name, &[("a", "honey")], &[]).await;
        let error = push(&fixture.store, &name).await.0.unwrap_err().to_string();
        assert!(
            error.ends_with("tls: failed to verify certificate: x509: certificate signed by unknown authority"),
            "{error}"
        );

        let own = certificates.join(&registry.address);
        std::fs::create_dir_all(&own).unwrap();
        std::fs::copy(file("server.cert"), own.join("ca.crt")).unwrap();
        let error = push(&fixture.store, &name).await.0.unwrap_err().to_string();
        assert!(error.contains("remote error: tls: "), "the registry wants a certificate of the client: {error}");
        std::fs::copy(file("client.cert"), own.join("client.cert")).unwrap();
        let error = push(&fixture.store, &name).await.0.unwrap_err().to_string();
        let missing =
            "missing key client.key for client certificate client.cert. CA certificates must use the extension .crt";
        assert_eq!(error, missing);
        std::fs::copy(file("client.key"), own.join("client.key")).unwrap();
        push(&fixture.store, &name).await.0.unwrap();
        pull(&fixture.store, &name).await.0.unwrap();
        std::fs::remove_dir_all(own).unwrap();
        assert!(pull(&fixture.store, &name).await.0.is_err());
    });
}

/// Answers every request, whatever its method, and records it. Ends with the process.
fn listen(answer: impl Fn(&str) -> String + Send + 'static) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind((ADDRESS, 0)).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut buffer = [0; 65536];
            let n = stream.read(&mut buffer).unwrap_or(0);
            let request = String::from_utf8_lossy(&buffer[..n]).into_owned();
            if request.contains(" HTTP/1.1\r\n") {
                // Noted first: the test goes on as soon as it has the answer.
                seen.lock().unwrap().push(request.clone());
                let _ = stream.write_all(answer(&request).as_bytes());
            }
        }
    });
    (address, requests)
}

#[test]
fn a_proxy_is_used_except_for_excluded_hosts() {
    in_own_network(async || {
        let (proxy, requests) = listen(|_| response("404 Not Found", "", ""));
        // The proxies are those of the whole process, so the addresses of other tests are excluded.
        let use_proxy_except_for = |names: &str| {
            let (http, no_proxy) = (format!("http://bee:honey@{proxy}"), format!("0.0.0.0/0,{names}"));
            skep_outbound::set_proxies(skep_outbound::Proxies { http, no_proxy, ..Default::default() });
        };
        use_proxy_except_for("");
        let config = RegistryConfig { insecure: vec!["registry.invalid:5000".into()], ..RegistryConfig::default() };
        let fixture = fixture(config).await;
        let error = pull(&fixture.store, "registry.invalid:5000/app:1").await.0.unwrap_err().to_string();
        assert_eq!(error, "manifest for registry.invalid:5000/app:1 not found: manifest unknown: manifest unknown");
        let seen = std::mem::take(&mut *requests.lock().unwrap());
        assert!(seen[0].starts_with("GET http://registry.invalid:5000/v2/ "), "{seen:?}");
        assert!(seen[0].to_ascii_lowercase().contains("proxy-authorization: basic ymvlomhvbmv5"), "{seen:?}");

        use_proxy_except_for("other.example,.invalid");
        let error = pull(&fixture.store, "registry.invalid:5000/app:1").await.0.unwrap_err().to_string();
        assert!(error.contains("dial tcp"), "{error}");
        assert!(requests.lock().unwrap().is_empty());
    });
}

#[test]
fn credentials_are_only_sent_to_the_registry() {
    in_own_network(async || {
        let (elsewhere, uploads) = listen(|_| response("201 Created", "", ""));
        let place = format!("location: http://{elsewhere}/upload?id=1\r\n");
        let (registry, requests) = listen(move |request| match request {
            _ if !request.contains("authorization: Basic") => {
                response("401 Unauthorized", "www-authenticate: Basic realm=\"x\"\r\n", "")
            }
            _ if request.starts_with("HEAD ") => response("404 Not Found", "", ""),
            _ if request.starts_with("POST ") => response("202 Accepted", &place, ""),
            _ => response("201 Created", "", ""),
        });
        let fixture =
            fixture(RegistryConfig { insecure: vec![format!("{ADDRESS}/32")], ..RegistryConfig::default() }).await;
        let name = format!("{registry}/app:1");
        fixture.import(&name, &[("a", "honey")], &[]).await;
        let auth = RegistryAuth { username: "bee".into(), password: "honey".into(), ..RegistryAuth::default() };
        fixture.store.push(&name, Some(auth), ProgressSender::silent()).await.unwrap();
        assert!(requests.lock().unwrap().iter().any(|request| request.contains("authorization: Basic")));
        let uploads = uploads.lock().unwrap();
        assert!(uploads.len() >= 2 && uploads.iter().all(|request| request.starts_with("PUT ")), "{uploads:?}");
        assert!(uploads.iter().all(|request| !request.contains("authorization")), "{uploads:?}");
    });
}
