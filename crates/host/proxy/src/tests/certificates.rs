//! Tests of the proxy's TLS: which certificate is served for a name, client certificates, passthrough and ACME
//! challenges.

use rustls::ClientConfig;
use rustls::sign::SingleCertAndKey;
use skep_model::containers::secret::SecretBytes;
use skep_model::routing::proxy::{PURPOSE_LABEL, Purpose, SUBJECT_LABEL};
use skep_model::{Meta, SecretId};
use skep_outbound::tls::AnyServer;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::*;
use crate::tls::client;
use crate::{Error, authority, pem};

const ANY_HOST: &str = "R.all.rule=PathPrefix(`/`) R.all.tls=true";

impl Host {
    fn add_secret(&mut self, purpose: Purpose, name: &str, text: &str) {
        self.secrets.push(Secret {
            id: SecretId::from_bits(self.secrets.len() as u128),
            meta: Meta::default(),
            name: name.to_owned(),
            labels: labels(&format!("{PURPOSE_LABEL}={} {SUBJECT_LABEL}={name}", purpose.name())),
            data: SecretBytes(text.into()),
            templating: None,
            version: None,
        });
    }

    async fn handshake(&self, name: &str, config: ClientConfig) -> io::Result<TlsStream<TcpStream>> {
        TlsConnector::from(Arc::new(config)).connect(name.to_owned().try_into().unwrap(), self.connect().await).await
    }

    /// Returns the name in the certificate that a client gets, or `None` if the handshake fails.
    async fn certificate_for(&self, name: &str) -> Option<String> {
        let stream = self.handshake(name, AnyServer::unchecked_config()).await.ok()?;
        Some(pem::describe_der(&stream.get_ref().1.peer_certificates()?[0]).unwrap().names.concat())
    }
}

fn issue(name: &str) -> String {
    authority::issue(&authority::create("test").unwrap(), name).unwrap()
}

#[tokio::test]
async fn a_name_gets_its_own_certificate_then_a_wildcard_then_the_default() {
    let mut host = Host::new("");
    for name in ["a.example.com", "*.example.com"] {
        host.add_secret(Purpose::Certificate, name, &issue(name));
    }
    host.add_secret(Purpose::Issued, "issued", &issue("issued.example.com"));
    host.deploy(&[(ANY_HOST, &[])]);
    for (name, expected) in [
        ("a.example.com", "a.example.com"),
        ("b.example.com", "*.example.com"),
        ("issued.example.com", "*.example.com"),
        ("deep.b.example.com", "skep.invalid"),
    ] {
        assert_eq!(host.certificate_for(name).await.unwrap(), expected, "{name}");
    }
    host.add_secret(Purpose::DefaultCertificate, "default", &issue("default.test"));
    host.deploy(&[(ANY_HOST, &[])]);
    assert_eq!(host.certificate_for("other.test").await.unwrap(), "default.test");

    host.settings = "tls.options.default.snistrict=true".to_owned();
    host.deploy(&[(ANY_HOST, &[])]);
    assert_eq!(host.certificate_for("other.test").await, None);
    assert_eq!(host.certificate_for("a.example.com").await.unwrap(), "a.example.com");
}

#[tokio::test]
async fn until_the_secrets_have_come_no_handshake_completes_and_no_page_is_missing() {
    let [secure, plain] = ["secure", "plain"].map(Server::start);
    let mut host = Host::new("");
    host.awaits_secrets = true;
    host.deploy(&[(ANY_HOST, &[&secure]), (APP, &[&plain])]);
    assert_eq!(host.certificate_for("app").await, None);
    assert_eq!(host.get("app").await.text(), "plain");
    assert_eq!(host.get("other").await.status, 503);

    host.awaits_secrets = false;
    host.add_secret(Purpose::Issued, "app", &issue("app"));
    host.deploy(&[(ANY_HOST, &[&secure]), (APP, &[&plain])]);
    assert_eq!(host.certificate_for("app").await.unwrap(), "app");
    assert_eq!(host.get("other").await.status, 404);
}

#[tokio::test]
async fn a_client_that_trusts_the_authority_is_served_by_the_router_for_https() {
    let signer = authority::create("test").unwrap();
    let [secure, plain] = ["secure", "plain"].map(Server::start);
    let mut host = Host::new("");
    host.add_secret(Purpose::Issued, "app", &authority::issue(&signer, "app").unwrap());
    host.deploy(&[(ANY_HOST, &[&secure]), (APP, &[&plain])]);
    let stream = host.handshake("app", client::verifying(pem::public_part(&signer))).await.unwrap();
    assert_eq!(Client::over(stream).await.get("app").await.unwrap().text(), "secure");
    assert_eq!(secure.last_request().header("x-forwarded-proto"), "https");
    assert_eq!(host.get("app").await.text(), "plain");
}

#[tokio::test]
async fn a_router_that_asks_for_client_certificates_cannot_be_reached_without_one() {
    let signer = authority::create("test").unwrap();
    let [open, bank] = ["open", "bank"].map(Server::start);
    let mut host = Host::new("tls.options.mutual.clientauth.cafiles=/run/secrets/ca");
    host.add_secret(Purpose::File, "ca", pem::public_part(&signer));
    host.add_secret(Purpose::Certificate, "bank", &authority::issue(&signer, "bank").unwrap());
    host.deploy(&[
        (ANY_HOST, &[&open]),
        ("R.bank.rule=Host(`bank`) R.bank.priority=99 R.bank.tls.options=mutual", &[&bank]),
    ]);
    let ask_bank = async |server_name, config| {
        let stream = host.handshake(server_name, config).await.ok()?;
        Some(Client::over(stream).await.get("bank").await.ok()?.status)
    };
    let presenting = |pem_text: &str| {
        let key = SingleCertAndKey::from(pem::key(pem_text).unwrap());
        let mut config = AnyServer::unchecked_config();
        config.client_auth_cert_resolver = Arc::new(key);
        config
    };
    assert_eq!(ask_bank("bank", AnyServer::unchecked_config()).await, None);
    assert_eq!(ask_bank("bank", presenting(&issue("stranger"))).await, None);
    assert_eq!(
        ask_bank("open", AnyServer::unchecked_config()).await,
        Some(421),
        "a handshake for another name does not count"
    );
    assert_eq!(bank.request_count(), 0);
    assert_eq!(ask_bank("bank", presenting(&authority::issue(&signer, "ann").unwrap())).await, Some(200));
}

#[tokio::test]
async fn a_passthrough_router_leaves_the_handshake_for_its_name_to_the_task() {
    let task = Server::silent("db");
    let listener = task.listen();
    let acceptor = tokio_rustls::TlsAcceptor::from(crate::tls::server::for_challenge(&issue("of.task")).unwrap());
    tokio::spawn(async move {
        let mut stream = acceptor.accept(listener.accept().await?.0).await?;
        stream.read_u8().await
    });
    let labels = "traefik.tcp.routers.db.rule=HostSNI(`db`) traefik.tcp.routers.db.tls.passthrough=true";
    let host = Host::serving(labels, &[&task]);
    assert_eq!(host.certificate_for("other").await.unwrap(), "skep.invalid");
    assert_eq!(host.certificate_for("db").await.unwrap(), "of.task");
}

#[tokio::test]
async fn an_http_challenge_is_answered_before_any_router() {
    let task = Server::start("a");
    let mut host = Host::new("");
    host.add_secret(Purpose::Challenge, "/.well-known/acme-challenge/token", "proof");
    host.deploy(&[(APP, &[&task])]);
    assert_eq!(host.get("app/.well-known/acme-challenge/token").await.text(), "proof");
}

#[test]
fn a_pem_text_that_cannot_be_served_is_refused_with_the_reason() {
    let [own, other] = ["own", "other"].map(issue);
    let chain = pem::public_part(&own);
    let key = own.strip_suffix(chain).unwrap();
    assert!(pem::check(&format!("{}\u{feff}{key}", chain.trim_end())).is_ok(), "files that were joined with cat");
    assert!(matches!(pem::check(key), Err(Error::NoCertificate)));
    assert!(matches!(pem::check(chain), Err(Error::NoKey)));
    assert!(matches!(pem::check(&format!("{key}{}", pem::public_part(&other))), Err(Error::KeyMismatch(_))));
}
