//! The leader gets and renews the proxy's certificates. Certificates, accounts, challenges and failures are all secrets
//! of the swarm, so they are encrypted at rest, and the next leader continues where this one stopped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use skep_consensus::{Consensus, Notice};
use skep_control::routing::Routing;
use skep_model::error::sentence;
use skep_model::proxy::{PURPOSE_LABEL, Purpose, SUBJECT_LABEL};
use skep_model::secret::{Secret, SecretBytes};
use skep_model::{Meta, SecretId, Timestamp};
use skep_proxy::{acme, authority, pem};
use skep_routes::certificates::{Certificate, Issuer, due_at, retry_delay};
use skep_routes::settings::{Challenge, Resolver};
use skep_store::{Batch, Change, Object, View};

use super::HostProxy;
use crate::clock::now;

/// The reason why a certificate was not issued or stored, which `skep proxy` shows.
type Error = Box<dyn std::error::Error + Send + Sync>;

/// On a certificate its issuer, on a failure how many there were in a row.
const DETAIL_LABEL: &str = "skep.proxy.detail";
/// Longest sleep, in case the clock jumps.
const MAX_REST: Duration = Duration::from_secs(3600);
/// Pause before an order, in which the hosts start to listen, or the rest of a stack brings its own proxy.
const ORDER_PAUSE: Duration = Duration::from_secs(1);
/// Pause while another program has the port of a challenge.
const PORT_PAUSE: Duration = Duration::from_secs(5);
/// Pause after a change, which joins those that follow.
const CHANGE_PAUSE: Duration = Duration::from_millis(20);

pub(crate) async fn run(consensus: Consensus, term: u64, proxy: Arc<HostProxy>) {
    let keeper = Keeper { consensus, term, proxy };
    // A slow ACME server must not delay the swarm's own authorities.
    tokio::join!(keeper.keep(false), keeper.keep(true));
}

pub(crate) fn find<'a>(view: &'a View, purpose: Purpose, subject: &str) -> Option<&'a Arc<Secret>> {
    view.secrets().find(|secret| secret.purpose() == Some(purpose) && secret.subject() == subject)
}

/// All certificates that proxies serve.
pub(crate) fn held(view: &View) -> Vec<(&Secret, Certificate)> {
    let described = view.secrets().filter_map(|secret| {
        let issuer = match secret.purpose()? {
            Purpose::Certificate | Purpose::DefaultCertificate => None,
            Purpose::Issued | Purpose::Identity => Some(secret.labels.get(DETAIL_LABEL)?.clone()),
            _ => return None,
        };
        Some((&**secret, Certificate { issuer, ..pem::describe(secret.text()).ok()? }))
    });
    described.collect()
}

pub(crate) fn removal(secret: &Secret) -> Change {
    Change::RemoveSecret { secret_id: secret.id.clone() }
}

fn count(failure: &Secret) -> u32 {
    failure.labels.get(DETAIL_LABEL).and_then(|count| count.parse().ok()).unwrap_or(1)
}

fn may_change_certificates(notice: &Notice) -> bool {
    let Notice::Applied { events, .. } = notice else { return true };
    events.iter().any(|event| matches!(event.object, Object::Service(..) | Object::Secret(..) | Object::Cluster(..)))
}

/// What the swarm no longer needs. Public certificates stay until they expire, because authorities limit orders.
fn unneeded(view: &View, wanted: &BTreeMap<String, Issuer>, due: impl Fn(&str) -> bool) -> Vec<Change> {
    let certificates = held(view).into_iter().filter(|(secret, held)| {
        held.issuer.is_some()
            && !wanted.contains_key(secret.subject())
            && (held.not_after < now() || secret.purpose() == Some(Purpose::Identity))
    });
    let others = view.secrets().filter(|secret| match secret.purpose() {
        Some(Purpose::Failure) => !due(secret.subject()),
        purpose => purpose == Some(Purpose::Challenge),
    });
    certificates.map(|(secret, _)| secret).chain(others.map(|it| &**it)).map(removal).collect()
}

struct Keeper {
    consensus: Consensus,
    term: u64,
    proxy: Arc<HostProxy>,
}

impl Keeper {
    async fn keep(&self, by_acme: bool) {
        let (mut events, mut has_paused) = (self.consensus.events(), false);
        loop {
            while let Some(Some(_)) = events.next().now_or_never() {}
            let schedule = self.schedule(by_acme).await;
            let rest = schedule.first().map_or(MAX_REST, |(at, ..)| at.since(now()).min(MAX_REST));
            has_paused = by_acme && rest.is_zero() && !has_paused;
            if has_paused {
                tokio::time::sleep(ORDER_PAUSE).await;
            } else if rest.is_zero() {
                let due = schedule.iter().take_while(|(at, ..)| *at <= now());
                for (_, name, issuer) in Vec::from_iter(due.take(if by_acme { 1 } else { usize::MAX })) {
                    self.renew(name, issuer).await;
                }
            } else {
                let change = async { while events.next().await.is_some_and(|it| !may_change_certificates(&it)) {} };
                let _ = tokio::time::timeout(rest, change).await;
                tokio::time::sleep(CHANGE_PAUSE).await;
            }
        }
    }

    /// Returns when each name is due, the earliest first.
    async fn schedule(&self, by_acme: bool) -> Vec<(Timestamp, String, Issuer)> {
        let view = self.consensus.view();
        let (routing, held) = (Routing::of(&view), held(&view));
        let wanted = routing.certificates(&view, &routing.compile(&view));
        super::release_memory(routing.services.values());
        let due = |name: &str, issuer: &Issuer| due_at(name, issuer, held.iter().map(|(_, certificate)| certificate));
        // With it, managers make the certificates for their own addresses.
        if !by_acme && !routing.dashboard.is_empty() {
            let name = Issuer::Local.name();
            let _ = self.signer(name, async { authority::create(name) }).await;
        }
        // Only this loop knows that no challenge is under way.
        if by_acme {
            for change in
                unneeded(&view, &wanted, |name| wanted.get(name).is_some_and(|issuer| due(name, issuer) <= now()))
            {
                let _ = self.write(vec![change]).await;
            }
        }
        let own = wanted.into_iter().filter(|(_, issuer)| matches!(issuer, Issuer::Acme(_)) == by_acme);
        let mut schedule = Vec::from_iter(own.map(|(name, issuer)| {
            let retry = find(&view, Purpose::Failure, &name).map(|it| it.meta.created_at.plus(retry_delay(count(it))));
            (
                due(&name, &issuer)
                    .max(retry.max(self.lacks_port(&issuer).then(|| now().plus(PORT_PAUSE))).unwrap_or_default()),
                name,
                issuer,
            )
        }));
        schedule.sort_by_key(|(at, ..)| *at);
        schedule
    }

    /// Without its port a challenge fails, and that counts against the authority's rate limit.
    fn lacks_port(&self, issuer: &Issuer) -> bool {
        match issuer {
            Issuer::Acme(Resolver { challenge: Challenge::Http, .. }) => self.proxy.lacks_port(80),
            Issuer::Acme(Resolver { challenge: Challenge::TlsAlpn, .. }) => self.proxy.lacks_port(443),
            _ => false,
        }
    }

    async fn renew(&self, name: &str, issuer: &Issuer) {
        let Err(error) = self.issue(name, issuer).await else {
            return tracing::info!(name, issuer = issuer.name(), "got a certificate");
        };
        let error = format!("{:.1000}", sentence(&*error).replace(char::is_control, " "));
        tracing::warn!(name, issuer = issuer.name(), error, "cannot get a certificate");
        let failures = find(&self.consensus.view(), Purpose::Failure, name).map_or(0, |it| count(it)).saturating_add(1);
        if self.store(Purpose::Failure, name, &failures.to_string(), &error).await.is_err() {
            tokio::time::sleep(retry_delay(failures)).await;
        }
    }

    async fn issue(&self, name: &str, issuer: &Issuer) -> Result<(), Error> {
        let bundle = match issuer {
            Issuer::Acme(resolver) => self.order(name, resolver).await?,
            _ => {
                authority::issue(&self.signer(issuer.name(), async { authority::create(issuer.name()) }).await?, name)?
            }
        };
        // Otherwise the name would be ordered again without end.
        if due_at(name, issuer, [&Certificate { issuer: Some(issuer.name().to_owned()), ..pem::describe(&bundle)? }])
            <= now()
        {
            return Err("the new certificate is for another name, or this host's clock is ahead".into());
        }
        self.store(
            if *issuer == Issuer::EastWest { Purpose::Identity } else { Purpose::Issued },
            name,
            issuer.name(),
            &bundle,
        )
        .await
    }

    async fn order(&self, name: &str, resolver: &Resolver) -> Result<String, Error> {
        let key_id = resolver.binding.as_ref().map_or("", |(id, _)| id);
        let account = [&resolver.directory, resolver.email.as_deref().unwrap_or_default(), key_id].join(" ");
        let credentials = self.signer(&account, acme::register(resolver)).await?;
        let publish = |subject: String, answer: String| {
            let stored = async move { self.store(Purpose::Challenge, &subject, "", &answer).await };
            stored.map(|stored| stored.map_err(|error| skep_proxy::Error::NotPublished(sentence(&*error)))).boxed()
        };
        let ordered = acme::order(resolver, &credentials, name, &publish).await;
        if ordered.as_ref().is_err_and(acme::is_account_unknown) {
            self.store(Purpose::Signer, &account, "", &acme::register(resolver).await?).await?;
        }
        Ok(ordered?)
    }

    async fn signer(
        &self,
        subject: &str,
        create: impl Future<Output = Result<String, skep_proxy::Error>>,
    ) -> Result<String, Error> {
        if let Some(known) = find(&self.consensus.view(), Purpose::Signer, subject) {
            return Ok(known.text().to_owned());
        }
        let created = create.await?;
        self.store(Purpose::Signer, subject, "", &created).await.map(|()| created)
    }

    /// Replaces the secret with this purpose and subject.
    async fn store(&self, purpose: Purpose, subject: &str, detail: &str, text: &str) -> Result<(), Error> {
        let id = SecretId::from_bits(rand::random());
        let labels = [(PURPOSE_LABEL, purpose.name()), (SUBJECT_LABEL, subject), (DETAIL_LABEL, detail)];
        let secret = Secret {
            name: format!("skep-proxy-{}-{id}", purpose.name()),
            id,
            meta: Meta::default(),
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            data: SecretBytes(text.into()),
            templating: None,
        };
        let old = find(&self.consensus.view(), purpose, subject).map(|it| removal(it));
        self.write(old.into_iter().chain([Change::CreateSecret(Box::new(secret))]).collect()).await
    }

    async fn write(&self, changes: Vec<Change>) -> Result<(), Error> {
        Ok(self.consensus.propose_as_leader(self.term, Batch::new(now(), changes)).await.map(drop)?)
    }
}
