//! The single path by which a user's write reaches the swarm's state.
//!
//! [`skep_access::admit`] decides whether the write is allowed. This module supplies the facts for that decision,
//! commits the batch and writes the audit log.

use std::time::Duration;

use skep_access::{
    Admitted, Caller, Denied, FactRequest, Facts, ImageLookup, Intent, Listing, Meaning, NewJoinToken, Reply,
    SwarmKeys, admit,
};
use skep_cluster::ca::{RootRequest, new_token, new_tokens, new_unlock_key, next_root, secret_digest};
use skep_cluster::{NodeError, Result};
use skep_control::routing::Routing;
use skep_model::Labels;
use skep_store::{ObjectKey, Refused, Request, View};

use super::Node;
use super::images::registry_auth;
use crate::boxed;
use crate::clock::now;
use crate::denial::node_error;
use crate::manager::Manager;

/// Time for the nodes to resolve an image, after that of its registry.
const NODES_TIMEOUT: Duration = Duration::from_secs(2);
/// Time that this manager's view gets to reach a version that the caller has read elsewhere, or that the leader has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// An intent is decided again on a newer view if an object that it depends on has changed, up to this many times.
/// During a rollout the leader changes the stack with every service that it starts.
const MAX_ATTEMPTS: u32 = 20;

impl Node {
    /// Admits an intent, commits it and writes it to the audit log. The next [`Node::view`] has the result.
    #[boxed]
    pub async fn write(&self, caller: &Caller, intent: Intent) -> Result<Reply> {
        let manager = self.inner.manager()?;
        if let Some(version) = intent.version() {
            self.await_index(&manager, version).await;
        }
        let mut known = Facts::default();
        let mut earlier = Reply::default();
        let mut attempts = 1;
        loop {
            let view = manager.view();
            let Admitted { batch, audit, mut reply } =
                self.decide(&manager, &view, caller, &intent, &mut known).await?;
            let guarded = batch.guard.versions.clone();
            if !batch.changes.is_empty() || !intent.may_change_nothing() {
                match manager.settle(batch.named(Request { id: rand::random(), since: view.index() })).await {
                    Ok(index) => manager.audit().record(index, &audit),
                    Err(NodeError::Store(refused)) if is_overtaken(&refused, &guarded) && attempts < MAX_ATTEMPTS => {
                        attempts += 1;
                        self.await_index(&manager, view.index() + 1).await;
                        continue;
                    }
                    Err(error) => return Err(error),
                }
            }
            reply.revisions.append(&mut earlier.revisions);
            reply.services.append(&mut earlier.services);
            if reply.is_partial {
                earlier = reply;
                attempts = 1;
                continue;
            }
            // This host's keys are locked before the answer. After a failure the background task retries, as on the
            // other managers.
            if matches!(intent, Intent::UpdateSwarm { .. }) {
                manager.lock_keys().await;
            }
            return Ok(reply);
        }
    }

    /// Returns the reply or the refusal that [`Node::write`] would give now, and writes nothing.
    #[boxed]
    pub async fn dry_run(&self, caller: &Caller, intent: &Intent) -> Result<Reply> {
        let manager = self.inner.manager()?;
        Ok(self.decide(&manager, &manager.view(), caller, intent, &mut Facts::default()).await?.reply)
    }

    /// Waits until the view has this index of the log, or for [`CATCH_UP_TIMEOUT`].
    async fn await_index(&self, manager: &Manager, index: u64) {
        let mut changes = self.changes();
        let reached = async { while manager.view().index() < index && changes.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, reached).await;
    }

    /// `facts` are those of the request's last decision. Only the slow ones are kept: those of images and volumes.
    pub(super) async fn decide(
        &self,
        manager: &Manager,
        view: &View,
        caller: &Caller,
        intent: &Intent,
        facts: &mut Facts,
    ) -> Result<Admitted> {
        let raft_ids = view.nodes().filter_map(|node| Some(node.manager.as_ref()?.raft_id));
        *facts = Facts {
            now: now(),
            id: rand::random(),
            keys: rand::random(),
            manager_key: rand::random(),
            dispensable_managers: raft_ids.filter(|raft_id| manager.roster().can_remove(*raft_id)).collect(),
            is_plan: facts.is_plan,
            images: std::mem::take(&mut facts.images),
            meanings: std::mem::take(&mut facts.meanings),
            images_on_nodes: std::mem::take(&mut facts.images_on_nodes),
            surveys: std::mem::take(&mut facts.surveys),
            examinations: std::mem::take(&mut facts.examinations),
            ..Facts::default()
        };
        loop {
            match admit(view, caller, intent, facts) {
                Err(Denied::Lacks(fact_request)) => self.gather_fact(manager, view, fact_request, facts).await?,
                decided => return decided.map_err(node_error),
            }
            facts.now = now();
        }
    }

    async fn gather_fact(
        &self,
        manager: &Manager,
        view: &View,
        fact_request: FactRequest,
        facts: &mut Facts,
    ) -> Result<()> {
        match fact_request {
            FactRequest::FindLocalNetworks(references) => {
                for reference in references {
                    let found = self.inner.net_if_any().and_then(|net| net.network(&reference).ok());
                    facts.local_networks.insert(reference, found.map(|network| network.spec.name));
                }
            }
            FactRequest::FindProxyPorts => {
                let routing = Routing::of(view);
                let served = routing.ports.iter().filter(|(_, other_proxy)| other_proxy.is_none());
                facts.proxy_ports = Some(served.map(|(port, _)| *port).collect());
            }
            FactRequest::LookUpImages(queries) => facts.images.extend(self.look_up_images(queries).await),
            FactRequest::SurveyVolume { name, home, query, is_needed } => {
                let answer = self.survey_volume(&name, &home, &query).await;
                facts.surveys.insert((name, query), if is_needed { Some(answer?) } else { answer.ok() });
            }
            FactRequest::ExamineDatabase { service, home } => {
                let answer = self.examine_database(&service, &home).await;
                facts.examinations.insert(service, answer);
            }
            FactRequest::ResolveImage { image, credentials } => {
                let asked = self.resolve_image(&image, registry_auth(credentials.as_ref()));
                let limit = self.inner.host().sharing.registry_deadline(&image) + NODES_TIMEOUT;
                facts.image = Some(match tokio::time::timeout(limit, asked).await {
                    Ok(Ok(found)) => ImageLookup::Found { digest: found.digest.map(|digest| digest.to_string()) },
                    Ok(Err(_)) | Err(_) => ImageLookup::Failed,
                });
            }
            FactRequest::FindMeanings(queries) => {
                for query in queries {
                    let meaning = match self.inner.sharing_if_any() {
                        Some(sharing) => Box::pin(sharing.meaning(&query)).await,
                        None => Meaning::Unknown,
                    };
                    facts.meanings.insert(query.image, meaning);
                }
            }
            FactRequest::FindImagesOnNodes(queries) => {
                for query in queries {
                    let found = match self.inner.sharing_if_any() {
                        Some(sharing) => Box::pin(sharing.find_on_nodes(view, &query))
                            .await
                            .map_err(|error| NodeError::Unreachable(error.to_string()))?,
                        None => skep_access::ImageOnNodes::default(),
                    };
                    facts.images_on_nodes.insert(query.image, found);
                }
            }
            FactRequest::CheckCertificate(bundle) => {
                let checked = skep_proxy::pem::check(&String::from_utf8_lossy(&bundle.0));
                facts.certificates.push((bundle, checked.map_err(|error| error.to_string())));
            }
            FactRequest::MakeSwarmKeys { spec, root } => {
                let cluster = view.cluster().ok_or(NodeError::NoSwarm)?;
                let wanted = RootRequest { cert_pem: root.cert_pem, key_pem: root.key_pem };
                let root_ca = next_root(cluster, &spec, &wanted, facts.now)?;
                manager.check_signers(&spec, &root_ca).await?;
                let join_tokens = new_tokens(&cluster.root_ca.digest)?;
                facts.swarm_keys = Some(SwarmKeys { root_ca, join_tokens, unlock_key: new_unlock_key() });
            }
            FactRequest::MakeJoinToken { root_digest } => {
                let text = new_token(&root_digest)?;
                facts.join_token = Some(NewJoinToken { secret_digest: secret_digest(&text), text });
            }
            FactRequest::TryProxySettings(settings) => facts.proxy_problems = Some(added_problems(view, settings)),
            FactRequest::ProbeTarget { target, key } => {
                facts.target_content = Some(self.probe_backup_target(*target, key).await?);
            }
            FactRequest::TryToListSnapshots(slot) => {
                let unknown =
                    |error: NodeError| vec![Listing { problem: Some(error.to_string()), ..Listing::default() }];
                facts.listings = Some(self.backup_catalog(slot, Vec::new()).await.unwrap_or_else(unknown));
            }
            FactRequest::ListSnapshots(slot, names) => {
                let listings = self.backup_catalog(slot, names).await?;
                facts.listings.get_or_insert_default().extend(listings);
            }
        }
        Ok(())
    }
}

/// Whether the batch was refused because another write has changed or removed an object that guards it.
fn is_overtaken(refused: &Refused, guarded: &[(ObjectKey, u64)]) -> bool {
    match refused {
        Refused::OutOfSequence => true,
        // The leader has removed a stack's old network or version, which the intent will make again.
        Refused::NotFound { id: lost, .. } => guarded.iter().any(|(key, _)| match key {
            ObjectKey::Network(id) => id.as_str() == lost,
            ObjectKey::Secret(id) => id.as_str() == lost,
            ObjectKey::Config(id) => id.as_str() == lost,
            ObjectKey::Cluster | ObjectKey::Node(_) | ObjectKey::Service(_) | ObjectKey::Task(_) => false,
        }),
        _ => false,
    }
}

/// Returns the problems of the proxy's settings that the present ones do not have.
fn added_problems(view: &View, settings: Labels) -> Vec<String> {
    let present = Routing::of(view);
    let known = &present.config(view).problems;
    let problems = Routing::with_settings(view, settings).compile(view).problems;
    problems.difference(known).filter(|problem| problem.owner.is_empty()).map(|problem| problem.text.clone()).collect()
}
