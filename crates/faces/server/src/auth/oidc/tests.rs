//! Tests of single sign-on against a mock provider on loopback, which answers as each real provider's documentation
//! says.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self, EcdsaKeyPair, KeyPair, RsaKeyPair};
use aws_lc_rs::{hmac, rsa};
use axum::body::Bytes;
use axum::http::{Request, Response};
use http_body_util::{BodyExt, Full};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;
use skep_model::Timestamp;
use skep_proxy::{authority, pem};

use super::*;

enum Key {
    Rsa(RsaKeyPair),
    Ec(EcdsaKeyPair),
    Secret(&'static str),
    None,
}

impl Key {
    fn ec() -> Self {
        Self::Ec(EcdsaKeyPair::generate(&signature::ECDSA_P256_SHA256_FIXED_SIGNING).unwrap())
    }

    fn jwk(&self) -> Value {
        match self {
            Self::Rsa(key) => {
                let modulus = BASE64.encode(key.public_key().modulus().big_endian_without_leading_zero());
                json!({ "kty": "RSA", "kid": "1", "use": "sig", "n": modulus, "e": "AQAB" })
            }
            Self::Ec(key) => {
                let (x, y) = key.public_key().as_ref()[1..].split_at(32);
                json!({ "kty": "EC", "kid": "1", "crv": "P-256", "x": BASE64.encode(x), "y": BASE64.encode(y) })
            }
            Self::Secret(secret) => json!({ "kty": "oct", "kid": "1", "k": BASE64.encode(secret) }),
            Self::None => json!({}),
        }
    }

    fn sign(&self, claims: &Value) -> String {
        let algorithm = match self {
            Self::Rsa(_) => "RS256",
            Self::Ec(_) => "ES256",
            Self::Secret(_) => "HS256",
            Self::None => "none",
        };
        let signed =
            [&json!({ "alg": algorithm, "kid": "1" }), claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = match self {
            Self::Rsa(key) => {
                let mut bytes = vec![0; key.public_modulus_len()];
                key.sign(&signature::RSA_PKCS1_SHA256, &SystemRandom::new(), signed.as_bytes(), &mut bytes).unwrap();
                BASE64.encode(bytes)
            }
            Self::Ec(key) => BASE64.encode(key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap()),
            Self::Secret(secret) => {
                BASE64.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), signed.as_bytes()))
            }
            Self::None => String::new(),
        };
        format!("{signed}.{signature}")
    }
}

struct Answers {
    /// `token_endpoint_auth_methods_supported`.
    methods: Value,
    key: Key,
    published: Value,
    claims: Value,
    userinfo: Value,
}

impl Answers {
    fn to(&self, url: &str, request: &Request<Bytes>) -> (u16, Value) {
        let at = |path: &str| format!("{url}/{path}");
        match request.uri().path() {
            "/token" => self.tokens(url, request),
            "/keys" => (200, json!({ "keys": [{ "kty": "unknown" }, self.published] })),
            "/userinfo" => (200, self.userinfo.clone()),
            _ => {
                let document = json!({ "issuer": url, "token_endpoint": at("token"), "jwks_uri": at("keys"),
                    "userinfo_endpoint": at("userinfo"), "token_endpoint_auth_methods_supported": self.methods });
                (200, document)
            }
        }
    }

    fn tokens(&self, url: &str, request: &Request<Bytes>) -> (u16, Value) {
        let form: BTreeMap<_, _> = form_urlencoded::parse(request.body()).into_owned().collect();
        let method = match (request.headers().get("authorization"), form.get("client_id"), form.get("client_secret")) {
            // Okta refuses a client that is named twice.
            (Some(basic), None, None) if basic == "Basic c2tlcDpzZWNyZXQ=" => "client_secret_basic",
            (None, Some(_), Some(secret)) if secret == "secret" => "client_secret_post",
            (None, Some(_), None) => "none",
            _ => "wrong",
        };
        if !claims::texts(&self.methods).contains(&method) {
            return (401, json!({ "error": "invalid_client", "error_description": "The client secret is invalid." }));
        }
        let mut claims =
            json!({ "iss": url, "aud": "skep", "sub": "1", "exp": 4e9, "nonce": token::digest("verifier") });
        claims.as_object_mut().unwrap().extend(self.claims.as_object().unwrap().clone());
        (200, json!({ "id_token": self.key.sign(&claims), "access_token": "access" }))
    }
}

struct StandIn {
    answers: Arc<Mutex<Answers>>,
    settings: Settings,
}

impl StandIn {
    async fn start(methods: &[&str], key: Key, claims: Value) -> Self {
        let answers =
            Answers { methods: json!(methods), published: key.jwk(), key, claims, userinfo: json!({ "sub": "1" }) };
        let answers = Arc::new(Mutex::new(answers));
        let root = authority::create("test").unwrap();
        let bundle = authority::issue(&root, "127.0.0.1").unwrap();
        let chain = CertificateDer::pem_slice_iter(bundle.as_bytes()).flatten().collect();
        let tls = rustls::ServerConfig::builder().with_no_client_auth();
        let tls = tls.with_single_cert(chain, PrivateKeyDer::from_pem_slice(bundle.as_bytes()).unwrap()).unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let settings = json!({ "oidc.issuer": url, "oidc.client-secret": "secret", "trusted-ca": pem::public_part(&root),
            "oidc.roles": "ops=admin;ada@corp.test=admin;corp.test=read-only" });
        let shared = answers.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (answers, url) = (shared.clone(), url.clone());
                let service = hyper::service::service_fn(move |request: Request<hyper::body::Incoming>| {
                    let (answers, url) = (answers.clone(), url.clone());
                    async move {
                        let (head, body) = request.into_parts();
                        let request = Request::from_parts(head, body.collect().await.unwrap().to_bytes());
                        let (status, body) = answers.lock().unwrap().to(&url, &request);
                        Response::builder().status(status).body(Full::new(Bytes::from(body.to_string())))
                    }
                });
                let stream = hyper_util::rt::TokioIo::new(acceptor.accept(stream).await.unwrap());
                tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(stream, service));
            }
        });
        Self { answers, settings: serde_json::from_value(settings).unwrap() }
    }

    fn change(&self, change: impl FnOnce(&mut Answers)) {
        change(&mut self.answers.lock().unwrap());
    }

    /// Signs in with more settings, and expects `wanted` in the error or in "NAME is ROLE".
    async fn says(&self, more: &str, wanted: &str) {
        let mut settings = self.settings.clone();
        for (key, value) in more.split(' ').filter_map(|pair| pair.split_once('=')) {
            settings.set(key, Some(value.to_owned())).unwrap();
        }
        let result = Provider::discover(settings).await.unwrap().finish("https://skep.test/", "code", "verifier").await;
        let said = result.map_or_else(|error| error.to_string(), |(name, role)| format!("{name} is {role}"));
        assert!(said.contains(wanted), "{said}");
    }
}

const BASIC: &[&str] = &["client_secret_basic"];

#[tokio::test]
async fn okta_gets_the_client_once_and_has_the_groups_at_its_userinfo_endpoint() {
    let key = Key::Rsa(RsaKeyPair::generate(rsa::KeySize::Rsa2048).unwrap());
    let okta = StandIn::start(&["client_secret_basic", "none"], key, json!({ "email": "ada@corp.test" })).await;
    okta.change(|okta| okta.userinfo = json!({ "sub": "1", "groups": ["ops"], "email_verified": true }));
    for settings in ["", "oidc.client-secret=", "oidc.claim=email"] {
        okta.says(settings, "ada@corp.test [sub 1] is admin").await;
    }
    okta.says("oidc.client-secret=wrong", "(invalid_client: The client secret is invalid.)").await;
    okta.change(|okta| okta.userinfo["sub"] = json!("2"));
    okta.says("", "sent no claim groups, only iss, aud").await;
}

#[tokio::test]
async fn the_client_authenticates_by_a_method_that_the_provider_offers() {
    let provider =
        StandIn::start(&["private_key_jwt", "client_secret_post"], Key::ec(), json!({ "groups": "ops" })).await;
    provider.says("", "is admin").await;
    provider.change(|provider| provider.methods = json!(["private_key_jwt"]));
    provider.says("", "takes no client secret, only private_key_jwt").await;
}

#[tokio::test]
async fn entra_gives_roles_by_app_roles_or_trusted_domains_and_too_many_groups_are_explained() {
    let claims = json!({ "email": "ada@corp.test", "roles": ["ops"], "_claim_names": { "groups": "src1" } });
    let entra = StandIn::start(BASIC, Key::ec(), claims).await;
    entra.says("", "too many values").await;
    entra.says("oidc.claim=roles", "is admin").await;
    entra.says("oidc.claim=email oidc.email-domains=test,a.corp.test", "email_verified is missing").await;
    entra.says("oidc.claim=email oidc.email-domains=b.test,Corp.test", "is admin").await;
    entra.change(|entra| entra.claims["xms_edov"] = json!(true));
    entra.says("oidc.claim=email", "is admin").await;
}

#[tokio::test]
async fn keycloak_gives_roles_by_a_path_also_as_the_keys_of_an_object() {
    let claims = json!({ "realm_access": { "roles": ["ops"] }, "resource_access": { "my.app": { "roles": ["ops"] } },
        "https://corp.test/roles": { "ops": { "1": "corp" } }, "flags": { "ops": false } });
    let keycloak = StandIn::start(BASIC, Key::ec(), claims).await;
    for path in ["realm_access.roles", "resource_access.my.app.roles", "https://corp.test/roles"] {
        keycloak.says(&format!("oidc.claim={path}"), "is admin").await;
    }
    keycloak.says("oidc.claim=flags", "names none of the flags []").await;
}

#[tokio::test]
async fn authentik_signs_with_the_client_secret_and_its_unverified_address_names_nobody() {
    let claims =
        json!({ "email": "ada@corp.test", "email_verified": false, "preferred_username": "eve", "groups": ["ops"] });
    let authentik = StandIn::start(BASIC, Key::Secret("secret"), claims).await;
    authentik.says("", "eve [sub 1] is admin").await;
    authentik.says("oidc.claim=email", "email_verified is false").await;
}

#[tokio::test]
async fn google_gives_roles_by_address_or_hosted_domain() {
    let claims = json!({ "email": "ada@corp.test", "email_verified": "true", "hd": "corp.test" });
    let google = StandIn::start(&["client_secret_post", "client_secret_basic"], Key::ec(), claims).await;
    google.says("oidc.claim=email", "is admin").await;
    google.says("oidc.claim=hd", "is read-only").await;
}

#[tokio::test]
async fn a_token_counts_only_with_the_signature_of_a_key_that_is_published_now() {
    let provider = StandIn::start(BASIC, Key::ec(), json!({ "groups": ["ops"] })).await;
    provider.says("", "is admin").await;
    provider.change(|provider| provider.key = Key::ec());
    provider.says("", "not signed with any key").await;
    provider.change(|provider| provider.published = provider.key.jwk());
    provider.says("", "is admin").await;
    provider.change(|provider| provider.key = Key::None);
    provider.says("", "algorithm none").await;
    provider.change(|provider| provider.key = Key::Secret("public"));
    provider.change(|provider| provider.published = provider.key.jwk());
    provider.says("", "not signed with oidc.client-secret").await;
    provider.change(|provider| (provider.key, provider.methods) = (Key::Secret(""), json!(["none"])));
    provider.says("oidc.client-secret=", "not signed with oidc.client-secret").await;
}

#[test]
fn each_claim_of_an_id_token_is_checked() {
    let right = json!({ "iss": "i", "aud": ["x", "skep"], "azp": "skep", "nonce": "n", "exp": 11, "sub": "s" });
    let now = Timestamp::from_secs(10);
    let verdict =
        |claims: &Value| id_token::check(claims, &json!("i"), "skep", "n", now).map_err(|error| error.to_string());
    assert_eq!(verdict(&right), Ok(()));
    for name in right.as_object().unwrap().keys() {
        let mut wrong = right.clone();
        wrong[name] = json!(10);
        assert_eq!(verdict(&wrong), Err(format!("the ID token has a wrong {name}")));
    }
}
