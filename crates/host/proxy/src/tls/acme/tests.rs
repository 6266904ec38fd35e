//! Tests of certificate orders against a mock ACME server, and of DNS challenges against BIND and a mock of
//! Cloudflare's API.

use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use rcgen::KeyPair;
use serde_json::{Value, json};
use skep_model::Timestamp;
use skep_model::error::sentence;
use skep_model::routing::certificate_request::KeyType;
use skep_routes::resolver::{Cloudflare, Credential, DnsChallenge, DnsProvider, Rfc2136, TsigKey};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::action::Action;
use super::dns::DnsRecord;
use super::lookup::Lookup;
use super::*;
use crate::tls::authority;

type Reply = (u16, Vec<(&'static str, String)>, String);

/// Serves HTTP on loopback, and returns the URL. `answer` gets that URL, too.
async fn serve(answer: impl Fn(&str, Request<Value>) -> Reply + Send + Sync + 'static) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let shared = Arc::new((url.clone(), answer));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let shared = shared.clone();
            let service = hyper::service::service_fn(move |request: Request<hyper::body::Incoming>| {
                let shared = shared.clone();
                async move {
                    let (head, body) = request.into_parts();
                    let body = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap_or_default();
                    let (status, headers, body) = (shared.1)(&shared.0, Request::from_parts(head, body));
                    let response =
                        headers.into_iter().fold(Response::builder(), |head, (name, value)| head.header(name, value));
                    response.status(status).body(Full::new(Bytes::from(body)))
                }
            });
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    url
}

/// An ACME server that does not check signatures. Unless it has `offered` challenges, every name is proved already.
#[derive(Default)]
struct Authority {
    chains: [String; 2],
    /// The field `replaces` of each new order.
    replaced: Vec<Value>,
    /// Answers to the next new orders.
    refusals: Vec<Reply>,
    is_finalized: bool,
    /// Challenges, each with the type of the problem with which it fails.
    offered: Vec<(&'static str, Option<&'static str>)>,
    /// The challenge that the present order has tried.
    chosen: Option<usize>,
    /// The challenges that all orders have tried.
    tried: Vec<&'static str>,
    /// Answers to the next looks at a finalized order.
    delays: Vec<Reply>,
}

impl Authority {
    async fn start() -> (Arc<Mutex<Self>>, Resolver, String) {
        let chain =
            |root| pem::public_part(&authority::issue(&authority::create(root).unwrap(), "a.test").unwrap()).to_owned();
        let state = Arc::new(Mutex::new(Self { chains: ["one", "two"].map(chain), ..Self::default() }));
        let shared = state.clone();
        let url = serve(move |url, request| {
            let (status, mut headers, body) = shared.lock().unwrap().answer(url, &request);
            headers.extend([("replay-nonce", "nonce".to_owned()), ("location", format!("{url}/state"))]);
            (status, headers, body)
        });
        let resolver = Resolver { directory: url.await + "/directory", ..Resolver::default() };
        let credentials = register(&resolver).await.unwrap();
        (state, resolver, credentials)
    }

    fn answer(&mut self, url: &str, request: &Request<Value>) -> Reply {
        let at = |path: &str| format!("{url}/{path}");
        let payload = BASE64_URL_SAFE_NO_PAD.decode(request.body()["payload"].as_str().unwrap_or_default()).unwrap();
        let payload: Value = serde_json::from_slice(&payload).unwrap_or_default();
        let order = |status: &str| {
            json!({ "status": status, "authorizations": [at("authorization")], "finalize": at("finalize"),
                "certificate": at("chain/0"), "replaces": payload["replaces"] })
        };
        let id = renewal::identifier(&self.chains[0]).unwrap();
        let challenge = |(kind, _): &(&str, _)| json!({ "type": kind, "url": at(&format!("challenge/{kind}")), "status": "pending", "token": "t" });
        let problem = self.chosen.and_then(|chosen| self.offered[chosen].1);
        let body = match &request.uri().path()[1..] {
            "directory" => {
                json!({ "newNonce": at("nonce"), "newAccount": at("account"), "newOrder": at("order"), "renewalInfo": at("ari") })
            }
            "nonce" | "account" => json!({}),
            "order" => {
                self.replaced.push(payload["replaces"].clone());
                self.chosen = None;
                return self.refusals.pop().unwrap_or((201, Vec::new(), order("ready").to_string()));
            }
            "authorization" => {
                let mut challenges = Vec::from_iter(self.offered.iter().map(challenge));
                if let Some((chosen, problem)) = self.chosen.zip(problem) {
                    challenges = vec![challenges[chosen].take()];
                    challenges[0]["error"] = json!({ "type": format!("urn:ietf:params:acme:error:{problem}") });
                }
                let status = if challenges.is_empty() { "valid" } else { "pending" };
                json!({ "identifier": { "type": "dns", "value": "a.test" }, "status": status, "challenges": challenges })
            }
            path if let Some(kind) = path.strip_prefix("challenge/") => {
                self.chosen = self.offered.iter().position(|(offered, _)| *offered == kind);
                let chosen = &self.offered[self.chosen.unwrap()];
                self.tried.push(chosen.0);
                challenge(chosen)
            }
            "state" if problem.is_some() => order("invalid"),
            "state" if self.is_finalized && !self.delays.is_empty() => return self.delays.remove(0),
            "finalize" => {
                self.is_finalized = true;
                order("processing")
            }
            "state" => order(if std::mem::take(&mut self.is_finalized) { "valid" } else { "ready" }),
            path if path.starts_with("chain/") => {
                let links = format!("<{}>;rel=\"index\", <{}>;rel=\"alternate\"", at("directory"), at("chain/1"));
                let headers = vec![("content-type", "application/pem-certificate-chain".to_owned()), ("link", links)];
                return (200, headers, self.chains[usize::from(path == "chain/1")].clone());
            }
            path => {
                assert_eq!(path, format!("ari/{}.{}", id.authority_key_identifier, id.serial));
                let window =
                    json!({ "suggestedWindow": { "start": "1970-01-01T00:00:01Z", "end": "1970-01-01T00:00:02Z" } });
                return (200, vec![("retry-after", "21600".to_owned())], window.to_string());
            }
        };
        (200, Vec::new(), body.to_string())
    }
}

async fn order_again(resolver: &Resolver, credentials: &str, replaced: Option<&str>) -> Result<String, Error> {
    let key = keys::generate(resolver.key_type, true)?;
    let names = &[("a.test".to_owned(), resolver.challenge.clone())];
    let wanted = Wanted { names, common_name: None, key: &key, replaced, failures: 0 };
    let chain = order(resolver, credentials, &wanted, &|_, _| Box::pin(async { Ok(()) })).await?;
    Ok(key + &chain)
}

/// Returns the challenges that an attempt has tried, and its error.
async fn attempt(challenge: Challenge, offered: &[(&'static str, Option<&'static str>)]) -> (String, Option<String>) {
    let (server, usual, credentials) = Authority::start().await;
    server.lock().unwrap().offered = offered.to_vec();
    let outcome = order_again(&Resolver { challenge, ..usual }, &credentials, None).await;
    let tried = server.lock().unwrap().tried.join(" ");
    (tried, outcome.err().map(|error| sentence(&error)))
}

#[tokio::test]
async fn a_certificate_comes_by_whichever_challenge_is_offered_and_passes() {
    let direct = [("http-01", None), ("tls-alpn-01", None)];
    assert_eq!(attempt(Challenge::Either, &direct).await, ("tls-alpn-01".into(), None));
    let behind_cdn = [("http-01", None), ("tls-alpn-01", Some("tls"))];
    assert_eq!(attempt(Challenge::Either, &behind_cdn).await, ("tls-alpn-01 http-01".into(), None));
    let without_alpn = [("dns-01", None), ("http-01", None)];
    assert_eq!(attempt(Challenge::Either, &without_alpn).await, ("http-01".into(), None));
}

#[tokio::test]
async fn a_challenge_that_the_settings_choose_is_the_only_one_tried() {
    let (tried, error) = attempt(Challenge::TlsAlpn, &[("http-01", None), ("tls-alpn-01", Some("tls"))]).await;
    assert_eq!((tried.as_str(), error.is_some()), ("tls-alpn-01", true));
    let (tried, error) = attempt(Challenge::TlsAlpn, &[("dns-01", None), ("http-01", None)]).await;
    let error = error.unwrap();
    assert!(
        tried.is_empty() && error.contains("offers dns-01 or http-01, but the resolver uses tls-alpn-01"),
        "{error}"
    );
}

#[tokio::test]
async fn the_error_names_each_challenge_that_was_tried_and_none_is_tried_in_vain() {
    let (_, error) = attempt(Challenge::Either, &[("http-01", Some("connection")), ("tls-alpn-01", Some("tls"))]).await;
    assert_eq!(
        error.unwrap(),
        "API error (urn:ietf:params:acme:error:tls) with the challenge tls-alpn-01; then API error \
         (urn:ietf:params:acme:error:connection) with the challenge http-01"
    );
    let unresolved = [("http-01", Some("dns")), ("tls-alpn-01", Some("dns"))];
    assert_eq!(attempt(Challenge::Either, &unresolved).await.0, "tls-alpn-01");
    assert_eq!(attempt(Challenge::Either, &[("http-01", Some("connection"))]).await.0, "http-01");
}

#[tokio::test]
async fn an_order_that_stays_processing_is_awaited_through_errors_and_long_retry_afters() {
    let (server, resolver, credentials) = Authority::start().await;
    let processing = json!({ "status": "processing", "authorizations": [], "finalize": "" }).to_string();
    let in_a_day = vec![("retry-after", "86400".to_owned())];
    server.lock().unwrap().delays = vec![(200, in_a_day, processing), (502, Vec::new(), "<html>".into())];
    order_again(&resolver, &credentials, None).await.unwrap();
    assert!(server.lock().unwrap().delays.is_empty());
    let waited: Duration = polling::pauses(ISSUANCE_PATIENCE).sum();
    assert!((60..62).contains(&(waited.as_secs() / 60)), "{waited:?}");
}

#[tokio::test]
async fn a_renewal_names_the_certificate_that_it_replaces_unless_the_server_refuses_that() {
    let (server, resolver, credentials) = Authority::start().await;
    let first = order_again(&resolver, &credentials, None).await.unwrap();
    let window = Some((Timestamp::from_secs(1), Timestamp::from_secs(2)));
    let suggested = RenewalInformation { window, retry_after: Some(Duration::from_hours(6)) };
    assert_eq!(renewal_information(&resolver, &first).await.unwrap(), suggested);
    let problem = json!({ "type": "urn:ietf:params:acme:error:alreadyReplaced" });
    server.lock().unwrap().refusals.push((409, Vec::new(), problem.to_string()));
    for _ in 0..2 {
        order_again(&resolver, &credentials, Some(&first)).await.unwrap();
    }
    assert_eq!(
        Vec::from_iter(server.lock().unwrap().replaced.iter().map(Value::is_string)),
        [false, true, false, true]
    );
}

#[test]
fn a_certificate_is_identified_as_in_the_example_of_rfc_9773() {
    let mut parameters = CertificateParams::default();
    parameters.serial_number = Some(0x8765_4321.into());
    parameters.use_authority_key_identifier_extension = true;
    let key_id = hex::decode("69885B6B87464041E1B37B847BA0AE2CDE01C8D4").unwrap();
    parameters.key_identifier_method = rcgen::KeyIdMethod::PreSpecified(key_id);
    let id = renewal::identifier(&authority::self_signed(&parameters).unwrap()).unwrap();
    assert_eq!((&*id.authority_key_identifier, &*id.serial), ("aYhba4dGQEHhs3uEe6CuLN4ByNQ", "AIdlQyE"));
}

#[tokio::test]
async fn retry_after_of_429_and_503_is_passed_on_and_nothing_is_ordered_meanwhile() {
    let (server, resolver, credentials) = Authority::start().await;
    let old = server.lock().unwrap().chains[0].clone();
    let in_an_hour = httpdate::fmt_http_date(std::time::SystemTime::now() + Duration::from_hours(1));
    let problem = json!({ "type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many" }).to_string();
    for (status, header, body, says) in
        [(429, "3600".to_owned(), problem, "too many"), (503, in_an_hour, "<html>".into(), "503")]
    {
        server.lock().unwrap().refusals.push((status, vec![("retry-after", header)], body));
        let Err(Error::Throttled(refusal)) = order_again(&resolver, &credentials, Some(&old)).await else {
            panic!("{status}")
        };
        assert!((3500..=3600).contains(&refusal.retry_after.unwrap().as_secs()));
        assert_eq!(refusal.is_outage, status == 503);
        assert!(refusal.to_string().starts_with(&format!("API error: {says}")), "{refusal}");
    }
    assert_eq!(server.lock().unwrap().replaced.len(), 2);
}

#[tokio::test]
async fn the_key_has_the_chosen_type_and_the_chain_the_preferred_root() {
    let (server, usual, credentials) = Authority::start().await;
    let chains = server.lock().unwrap().chains.clone();
    for (key_type, algorithm, root, chain) in [
        (KeyType::Ec384, &rcgen::PKCS_ECDSA_P384_SHA384, Some("unknown".to_owned()), &chains[0]),
        (KeyType::Rsa2048, &rcgen::PKCS_RSA_SHA256, root_name(&chains[1]), &chains[1]),
    ] {
        let resolver = Resolver { key_type, preferred_chain: root, ..usual.clone() };
        let pem_text = order_again(&resolver, &credentials, None).await.unwrap();
        assert_eq!(
            (KeyPair::from_pem(&pem_text).unwrap().algorithm(), pem::public_part(&pem_text)),
            (algorithm, &**chain)
        );
        pem::key(&pem_text).unwrap();
    }
}

const TSIG_SECRET: &str = "c2VjcmV0IG9mIHRoZSB0ZXN0cyBvZiBza2VwLCBub3QgcmVhbA==";

/// BIND on loopback, without recursion. The challenge of `shop.test` is delegated to the zone `acme.test`.
struct Bind {
    port: u16,
    _process: tokio::process::Child,
    _folder: tempfile::TempDir,
}

impl Bind {
    async fn start() -> Self {
        // The package's AppArmor profile lets BIND write there.
        let folder = tempfile::tempdir_in("/var/cache/bind").or_else(|_| tempfile::tempdir()).unwrap();
        let (_reserved, address) = crate::tests::traefik::reserve_port();
        let port = address.port();
        let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        let zone = "$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A 127.0.0.1\n";
        write("shop", &format!("{zone}_acme-challenge CNAME hop\nhop CNAME shop.deep.acme.test.\n"));
        write("acme", &format!("{zone}*.wild CNAME balancer.shop.test.\n"));
        let config = format!(
            r#"options {{ directory "{}"; listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }}; recursion no;
                dnssec-validation no; notify no; pid-file none; session-keyfile none; }};
            controls {{ }};
            key "new" {{ algorithm hmac-sha256; secret "{TSIG_SECRET}"; }};
            key "old.key" {{ algorithm hmac-sha1; secret "{TSIG_SECRET}"; }};
            zone "shop.test" {{ type primary; file "shop"; }};
            zone "acme.test" {{ type primary; file "acme"; allow-update {{ key "new"; key "old.key"; }}; }};"#,
            folder.path().display()
        );
        write("named.conf", &config);
        let mut command = tokio::process::Command::new("/usr/sbin/named");
        command.args(["-g", "-n1", "-c", "named.conf"]).current_dir(&folder).stderr(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().expect("the package bind9 is installed");
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
        while !log.next_line().await.unwrap().expect("BIND starts").ends_with(" running") {}
        tokio::spawn(async move { while let Ok(Some(_)) = log.next_line().await {} });
        Self { port, _process: process, _folder: folder }
    }

    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    fn challenge(&self, key: Option<(&str, u16)>) -> DnsChallenge {
        let key = key.map(|(name, sha)| TsigKey { name: name.into(), sha, secret: Credential(TSIG_SECRET.into()) });
        let provider = DnsProvider::Rfc2136(Rfc2136 { nameserver: self.address(), key });
        let propagation_timeout = Some(Duration::from_secs(1));
        DnsChallenge { provider, resolvers: Vec::new(), delay: Some(Duration::ZERO), propagation_timeout }
    }

    async fn record<'a>(&self, challenge: &'a DnsChallenge, value: &str) -> DnsRecord<'a> {
        let lookup = Lookup { resolvers: vec![self.address()], port: self.port };
        DnsRecord::locate(challenge, lookup, "*.shop.test", value.to_owned()).await
    }

    async fn has(&self, value: &str) -> bool {
        Lookup::have_text(&[self.address()], "shop.deep.acme.test.", value).await.unwrap()
    }
}

#[tokio::test]
async fn bind_gets_the_record_where_the_cnames_lead_and_is_polled_for_it() {
    let bind = Bind::start().await;
    let challenges = [("new", 256), ("Old.Key.", 1)].map(|key| bind.challenge(Some(key)));
    let first = bind.record(&challenges[0], "first").await;
    let second = bind.record(&challenges[1], "second").await;
    first.apply(Action::Present).await.unwrap();
    assert!(first.spread().await && !second.spread().await);
    second.apply(Action::Present).await.unwrap();
    first.apply(Action::Cleanup).await.unwrap();
    assert_eq!((bind.has("first").await, bind.has("second").await), (false, true));
    for (key, says) in [(None, "REFUSED"), (Some(("new", 512)), "NOTAUTH")] {
        let challenge = bind.challenge(key);
        let error = sentence(&bind.record(&challenge, "third").await.apply(Action::Present).await.unwrap_err());
        assert!(error.contains(says) && !error.contains(TSIG_SECRET), "{error}");
    }
}

#[tokio::test]
async fn a_hook_gets_the_target_of_the_cname_and_its_url_is_in_no_error() {
    let bind = Bind::start().await;
    let url = serve(|_, request| {
        let is_right = request.uri().path() == "/PRIVATE/present" && request.body()["fqdn"] == "shop.deep.acme.test.";
        (if is_right { 200 } else { 500 }, Vec::new(), String::new())
    });
    let hook = |url: &str| DnsChallenge {
        provider: DnsProvider::Hook(Credential(format!("{url}/PRIVATE"))),
        ..bind.challenge(None)
    };
    let url = url.await;
    let working = hook(&url);
    bind.record(&working, "value").await.apply(Action::Present).await.unwrap();
    for challenge in [hook(&url), hook(&url.replace("http", "https"))] {
        let error = sentence(&bind.record(&challenge, "value").await.apply(Action::Cleanup).await.unwrap_err());
        assert!(error.contains("hook") && !error.contains("PRIVATE"), "{error}");
    }
}

#[tokio::test]
async fn cloudflare_gets_one_record_in_the_closest_zone_and_loses_only_that() {
    let records = Arc::new(Mutex::new(vec![json!({ "id": "0", "content": "\"other\"" })]));
    let stored = records.clone();
    let url = serve(move |_, request| {
        let has = |name: &str, value: &str| request.headers().get(name).is_some_and(|given| given == value);
        if !(has("authorization", "Bearer PRIVATE") || has("x-auth-key", "PRIVATE") && has("x-auth-email", "a@b.test"))
        {
            let refusal = json!({ "success": false, "errors": [{ "code": 10000, "message": "Authentication error" }] });
            return (403, Vec::new(), refusal.to_string());
        }
        let mut records = stored.lock().unwrap();
        let result = match format!("{} {}", request.method(), request.uri()).as_str() {
            "GET /zones?name=shop.test" => json!([{ "id": "Z", "name": "shop.test" }]),
            "GET /zones/Z/dns_records?type=TXT&name=_acme-challenge.www.shop.test" => json!(*records),
            "POST /zones/Z/dns_records" => {
                assert_eq!(request.body()["name"], "_acme-challenge.www.shop.test");
                records.push(json!({ "id": "1", "content": request.body()["content"] }));
                json!({ "id": "1" })
            }
            "DELETE /zones/Z/dns_records/1" => records.remove(1),
            _ => json!([]),
        };
        (200, Vec::new(), json!({ "success": true, "errors": [], "result": result }).to_string())
    });
    let api = Cloudflare { url: url.await, email: None, token: Credential("PRIVATE".into()), zone_token: None };
    let global_key = Cloudflare { email: Some("a@b.test".into()), ..api.clone() };
    let name = "_acme-challenge.www.shop.test.";
    for (api, action, count) in
        [(&api, Action::Present, 2), (&global_key, Action::Present, 2), (&api, Action::Cleanup, 1)]
    {
        cloudflare::apply(api, action, name, "value").await.unwrap();
        assert_eq!(records.lock().unwrap().len(), count);
    }
    let wrong = Cloudflare { token: Credential("PRIVATE2".into()), ..api.clone() };
    for (api, name, says) in
        [(&wrong, name, "403 Forbidden (Authentication error)"), (&api, "a.other.test.", "Zone:Read")]
    {
        let error = sentence(&cloudflare::apply(api, Action::Present, name, "value").await.unwrap_err());
        assert!(error.contains(says) && !error.contains("PRIVATE"), "{error}");
    }
}

#[tokio::test]
async fn a_wildcard_cname_does_not_move_the_record() {
    let bind = Bind::start().await;
    let challenge = bind.challenge(Some(("new", 256)));
    let lookup = Lookup { resolvers: vec![bind.address()], port: bind.port };
    let record = DnsRecord::locate(&challenge, lookup, "wild.acme.test", "value".to_owned()).await;
    record.apply(Action::Present).await.unwrap();
    assert!(Lookup::have_text(&[bind.address()], "_acme-challenge.wild.acme.test.", "value").await.unwrap());
}
