//! Orders and stores TLS certificates while this manager is the leader. [`skep_control::certificates`] decides which
//! certificates are needed.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use skep_cluster::NodeError;
use skep_consensus::{Consensus, ProposeError};
use skep_control::certificates::issuers::ResolvedIssuer;
use skep_control::certificates::requests::{self, Job};
use skep_control::certificates::{Facts, Inquiry, Keeper, Lane, Order, Refusal, Suggestion, current_chain, outcome};
use skep_control::routing::Routing;
use skep_model::Timestamp;
use skep_model::error::sentence;
use skep_model::resource::Resource;
use skep_model::routing::certificate::{Certificate, Challenge, FailedOrder, LOCAL_ISSUER, Signer};
use skep_model::routing::certificate_request::{CertificateRequest, KeyType, SignedKey};
use skep_os::locked;
use skep_proxy::{acme, authority, keys, pem, signing};
use skep_routes::certificates::{Issuer, Validity};
use skep_routes::settings::Resolver;
use skep_store::{Batch, Change, Refused, View};

use super::HostProxy;
use crate::boxed;
use crate::clock::now;
use crate::loops::{LeaderLoop, LoopHandle, LoopSpec, MakeLoop};

/// The reason why a certificate was not issued or stored, which `skep proxy` shows.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Issuer(#[from] skep_proxy::Error),
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error(transparent)]
    NotStored(#[from] ProposeError),
    #[error("the new authority is not in the swarm's state")]
    AuthorityLost,
    #[error("skep has panicked: the leader's log has the details")]
    Panicked,
}

impl Error {
    fn throttling(&self) -> Option<&acme::Throttled> {
        match self {
            Self::Issuer(skep_proxy::Error::Throttled(throttled)) => Some(throttled),
            _ => None,
        }
    }
}

/// The end of a piece of work that a decision has started.
enum Done {
    /// `outage` is the pause that an unavailable server has asked for.
    Orders {
        lane: Lane,
        are_stored: bool,
        outage: Option<Duration>,
    },
    Inquiries(Vec<(Inquiry, Suggestion)>),
}

pub(crate) const LOOP: LoopSpec = LoopSpec {
    name: "certificates",
    is_outward: false,
    debounce: Duration::from_millis(20),
    is_concerned: Keeper::cares_about,
};

/// See [`skep_control::certificates::Describe`].
pub(crate) fn describe(bundle: &str) -> Option<Validity> {
    pem::describe(bundle).ok()
}

pub(crate) fn make(consensus: &Consensus, term: u64, proxy: &Arc<HostProxy>) -> MakeLoop {
    let (consensus, proxy) = (consensus.clone(), proxy.clone());
    let orders = Arc::new(Orders { consensus, term, proxy, registration: tokio::sync::Mutex::default() });
    Box::new(move || {
        Box::new(Certificates { orders: orders.clone(), keeper: Keeper::default(), lanes: FuturesUnordered::new() })
    })
}

struct Certificates {
    orders: Arc<Orders>,
    keeper: Keeper,
    lanes: FuturesUnordered<BoxFuture<'static, Done>>,
}

#[boxed]
impl LeaderLoop for Certificates {
    async fn step(&mut self, view: View, handle: &LoopHandle) -> skep_cluster::Result<Option<Timestamp>> {
        let orders = &self.orders;
        let decision = orders.with_facts(|facts| self.keeper.decide(&view, facts));
        super::release_memory(Routing::of(&view).services.values());
        drop(view);
        for (lane, list) in decision.orders {
            let (orders, handle) = (orders.clone(), handle.clone());
            self.lanes.push(async move { orders.carry_out(lane, list, &handle).await }.boxed());
        }
        if !decision.inquiries.is_empty() {
            self.lanes.push(inquire(decision.inquiries, handle.clone()).boxed());
        }
        let mut outcome = Ok(decision.wake_at);
        for change in decision.cleanup {
            outcome = orders.write(|_| Some(change.clone())).await.and(outcome);
        }
        if decision.needs_local_authority {
            outcome = orders.authority(LOCAL_ISSUER).await.and(outcome);
        }
        outcome.map_err(|error| NodeError::Internal(sentence(&error)))
    }

    async fn work_ended(&mut self) {
        match self.lanes.next().await {
            Some(Done::Orders { lane, are_stored, outage }) => {
                if let Some(pause) = outage {
                    self.keeper.unavailable(lane, pause, now());
                }
                self.keeper.finished(lane, are_stored, now());
            }
            Some(Done::Inquiries(answers)) => self.keeper.answered(answers, now()),
            None => std::future::pending().await,
        }
    }
}

/// Makes a panic the failure of this one certificate.
async fn isolated<T>(
    handle: &LoopHandle,
    name: &str,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    handle.isolate(|| format!("the certificate of {name}"), work).await.unwrap_or(Err(Error::Panicked))
}

async fn inquire(inquiries: Vec<Inquiry>, handle: LoopHandle) -> Done {
    let mut answers = Vec::new();
    for inquiry in inquiries {
        let ask = async { Ok(acme::renewal_information(&inquiry.resolver, &inquiry.chain).await?) };
        let suggestion = match isolated(&handle, &inquiry.name, ask).await {
            Ok(acme::RenewalInformation { window, retry_after }) => Suggestion { window, retry_after },
            Err(error) => {
                tracing::info!(name = inquiry.name, error = sentence(&error), "cannot get renewal information");
                Suggestion { window: None, retry_after: error.throttling().and_then(|throttled| throttled.retry_after) }
            }
        };
        answers.push((inquiry, suggestion));
    }
    Done::Inquiries(answers)
}

/// Returns the number of orders that have failed in a row.
fn count(failure: Option<&FailedOrder>) -> u32 {
    failure.map_or(0, |failure| failure.count)
}

async fn new_key(key_type: KeyType, is_pkcs8: bool) -> Result<String, skep_proxy::Error> {
    skep_os::blocking(move || keys::generate(key_type, is_pkcs8)).await
}

struct Orders {
    consensus: Consensus,
    term: u64,
    proxy: Arc<HostProxy>,
    /// Held while an account is made, so that simultaneous orders share one.
    registration: tokio::sync::Mutex<()>,
}

impl Orders {
    fn with_facts<T>(&self, decide: impl FnOnce(Facts<'_>) -> T) -> T {
        decide(Facts { now: now(), describe: &describe, lacks_port: &|port| self.proxy.lacks_port(port) })
    }

    async fn carry_out(&self, lane: Lane, orders: Vec<Order>, handle: &LoopHandle) -> Done {
        let mut are_stored = true;
        let mut outage = None;
        for order in &orders {
            let (name, issuer) = (&order.name, order.issuer.name());
            let refusal = |error: Error| {
                let retry_after = error.throttling().and_then(|throttled| throttled.retry_after);
                outage = retry_after.filter(|_| error.throttling().is_some_and(|throttled| throttled.is_outage));
                Refusal { error: skep_outbound::tls::with_advice(sentence(&error)), retry_after }
            };
            let stored = match &order.job {
                None => {
                    let result = isolated(handle, name, self.issue(order).boxed()).await.map_err(refusal);
                    self.store(|view, facts| Some(outcome(view, order, result.clone(), facts))).await
                }
                Some(job) => {
                    let result = isolated(handle, name, self.run(job).boxed()).await.map_err(refusal);
                    self.store(|view, facts| requests::outcome(view, job, result.clone(), facts)).await
                }
            };
            match stored {
                Ok(None) if order.job.as_ref().is_some_and(|job| job.requested.is_none()) => {}
                Ok(None) => tracing::info!(name, issuer, "got a certificate"),
                Ok(Some(failure)) => tracing::warn!(name, issuer, failure.error, "cannot get a certificate"),
                Err(error) => {
                    tracing::warn!(name, issuer, %error, "cannot store the outcome of an order");
                    are_stored = false;
                }
            }
        }
        Done::Orders { lane, are_stored, outage }
    }

    /// Writes the outcome of an order, and returns its failure.
    async fn store(
        &self,
        decide: impl Fn(&View, Facts<'_>) -> Option<(Change, Option<FailedOrder>)>,
    ) -> Result<Option<FailedOrder>, Error> {
        let mut failure = None;
        let stored = self.write(|view| {
            let (change, failed) = self.with_facts(|facts| decide(view, facts))?;
            failure = failed;
            Some(change)
        });
        stored.await?;
        Ok(failure)
    }

    /// Returns `None` if the job only tries an issuer.
    async fn run(&self, job: &Job) -> Result<Option<SignedKey>, Error> {
        let Some(requested) = &job.requested else {
            match &job.resolved_issuer {
                ResolvedIssuer::OwnKey => {}
                ResolvedIssuer::Authority(authority) => signing::check_authority(authority)?,
                // Another issuer may have registered the same account.
                ResolvedIssuer::Acme { account, .. } => {
                    acme::reach(account, &self.account(account, None).await?).await?
                }
            }
            return Ok(None);
        };
        let key = match job.key.as_ref().filter(|key| keys::is_of_type(key, requested.key_type)) {
            Some(key) => key.clone(),
            None => new_key(requested.key_type, requested.is_pkcs8).await?,
        };
        Ok(Some(match &job.resolved_issuer {
            ResolvedIssuer::OwnKey => signing::sign(requested, key, None)?,
            ResolvedIssuer::Authority(authority) => signing::sign(requested, key, Some(authority))?,
            ResolvedIssuer::Acme { account, names } => {
                let view = self.consensus.view();
                let request = view.get::<CertificateRequest>(&job.object);
                let failures = count(request.and_then(|request| request.status.attempt.failure.as_ref()));
                drop(view);
                let wanted =
                    acme::Wanted { names, common_name: requested.common_name(), key: &key, replaced: None, failures };
                let chain = self.order_by_acme(account, &wanted).await?;
                SignedKey { key, chain, authority: String::new() }
            }
        }))
    }

    /// Returns the new key and its chain, in PEM.
    async fn issue(&self, order: &Order) -> Result<String, Error> {
        match &order.issuer {
            Issuer::Acme(resolver) => {
                let key = new_key(resolver.key_type, true).await?;
                let names = [(order.name.clone(), resolver.challenge.clone())];
                let view = self.consensus.view();
                let replaced = current_chain(&view, &order.name, &order.issuer).map(str::to_owned);
                let stored = view.get::<Certificate>(&order.name);
                let of_this_issuer = stored.filter(|stored| stored.spec.issuer == order.issuer.name());
                let failures = count(of_this_issuer.and_then(|stored| stored.status.failure.as_ref()));
                drop(view);
                let wanted = acme::Wanted {
                    names: &names,
                    common_name: None,
                    key: &key,
                    replaced: replaced.as_deref(),
                    failures,
                };
                let chain = self.order_by_acme(resolver, &wanted).await?;
                Ok(key + &chain)
            }
            own => {
                let signer = self.authority(own.name()).await?;
                let view = self.consensus.view();
                let issued = view.get::<Certificate>(&order.name).and_then(|stored| stored.status.issued.as_ref());
                let replaced = issued.and_then(|issued| describe(&issued.bundle));
                Ok(authority::renew(&signer, &order.name, replaced.as_ref())?)
            }
        }
    }

    async fn order_by_acme(&self, resolver: &Resolver, wanted: &acme::Wanted<'_>) -> Result<String, Error> {
        let credentials = self.account(resolver, None).await?;
        let published = Mutex::new(Vec::new());
        let publish = |subject: String, answer: String| {
            let challenge = Resource::new(&subject, Challenge { answer });
            locked(&published).push(subject);
            let stored = self.write(move |view| Some(view.put(challenge.clone())));
            stored.map(|stored| stored.map_err(|error| skep_proxy::Error::NotPublished(sentence(&error)))).boxed()
        };
        let ordered = acme::order(resolver, &credentials, wanted, &publish).await;
        // The keeper removes challenges only while no order is under way, which may be seldom.
        let subjects = std::mem::take(&mut *locked(&published));
        for subject in subjects {
            if let Err(error) = self.write(|view| view.delete::<Challenge>(&subject)).await {
                tracing::debug!(%error, "cannot remove a challenge");
            }
        }
        if ordered.as_ref().is_err_and(acme::is_account_unknown) {
            self.account(resolver, Some(&credentials)).await?;
        }
        Ok(ordered?)
    }

    /// Returns the credentials of the resolver's account. Makes one if there is none, or only the `forgotten` one.
    async fn account(&self, resolver: &Resolver, forgotten: Option<&str>) -> Result<String, Error> {
        let key_id = resolver.binding.as_ref().map_or("", |(id, _)| id);
        let account = [&resolver.directory, resolver.email.as_deref().unwrap_or_default(), key_id].join(" ");
        let known = || self.signer(&account).filter(|known| Some(known.as_str()) != forgotten);
        if let Some(credentials) = known() {
            return Ok(credentials);
        }
        let _alone = self.registration.lock().await;
        match known() {
            Some(credentials) => Ok(credentials),
            None => self.store_signer(&account, acme::register(resolver).await?).await,
        }
    }

    /// Returns the key and certificate of one of the swarm's own authorities, which is made on first use.
    async fn authority(&self, name: &str) -> Result<String, Error> {
        if self.signer(name).is_none() {
            let created = Resource::new(name, Signer { key: authority::create(name)? });
            // The change is refused if the authority exists by now: one that has signed something is never replaced.
            let written = self.propose(&self.consensus.view(), Change::Put(Box::new(created))).await;
            if self.signer(name).is_none() {
                written?;
            }
        }
        self.signer(name).ok_or(Error::AuthorityLost)
    }

    fn signer(&self, name: &str) -> Option<String> {
        self.consensus.view().get::<Signer>(name).map(|stored| stored.spec.key.clone())
    }

    async fn store_signer(&self, name: &str, key: String) -> Result<String, Error> {
        self.write(|view| Some(view.put(Resource::new(name, Signer { key: key.clone() })))).await?;
        Ok(key)
    }

    /// Writes the change that `make` gives for the present view. Tries a second time if the state has moved meanwhile,
    /// because a certificate that was just issued must not be lost to `skep proxy retry` or to the conversion.
    async fn write(&self, mut make: impl FnMut(&View) -> Option<Change>) -> Result<(), Error> {
        let seen = self.consensus.view();
        let Some(change) = make(&seen) else { return Ok(()) };
        let written = self.propose(&seen, change).await;
        let present = self.consensus.view();
        if written.is_err() && present.index() != seen.index() {
            let Some(change) = make(&present) else { return Ok(()) };
            return self.propose(&present, change).await;
        }
        written
    }

    async fn propose(&self, view: &View, change: Change) -> Result<(), Error> {
        let batch = view.in_stored_form(Batch::new(now(), vec![change]))?;
        self.consensus.propose_as_leader(self.term, batch).await?;
        Ok(())
    }
}
