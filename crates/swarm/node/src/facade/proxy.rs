//! `skep proxy …`.

use std::collections::BTreeMap;

use skep_cluster::{NodeError, Result};
use skep_control::certificates;
use skep_control::routing::Routing;
use skep_model::MAX_CHANGES_PER_BATCH;
use skep_model::certificate::{Certificate, Issuance, LOCAL_ISSUER, Signer};
use skep_model::proxy::{ProxySettings, ProxyStatus, RouterStatus};
use skep_model::resource::{ONLY, Resource};
use skep_proxy::{RouterCounts, pem};
use skep_store::Batch;

use super::Node;
use crate::boxed;
use crate::clock::now;
use crate::proxy::certificates::describe;

impl Node {
    /// Says who has the ports that this host's proxy would take.
    pub fn proxy_obstacles(&self) -> Vec<String> {
        self.inner.host().proxy.obstacles()
    }

    /// See [`skep_proxy::Proxy::counts`].
    pub fn proxy_counts(&self) -> Vec<RouterCounts> {
        self.inner.host().proxy.proxy.counts()
    }

    pub fn proxy_status(&self) -> Result<ProxyStatus> {
        let view = self.view()?;
        let routing = Routing::of(&view);
        let config = routing.config(&view);
        let routers = config.routers.iter().map(|router| RouterStatus {
            name: router.name.clone(),
            entry_point: router.entry_point.clone(),
            protocol: format!("{:?}", router.traffic).to_lowercase(),
            rule: router.rule_text.clone(),
            service: router.owner.clone(),
            enabled: router.service.is_some(),
        });
        let problems = config
            .problems
            .iter()
            .map(|it| format!("{}: {}", if it.owner.is_empty() { "settings" } else { &it.owner }, it.text));
        Ok(ProxyStatus {
            routers: routers.collect(),
            certificates: certificates::rows(&view, routing.certificates(&view, config), &describe),
            authority: view
                .get::<Signer>(LOCAL_ISSUER)
                .map_or("", |signer| pem::public_part(&signer.spec.key))
                .to_owned(),
            warnings: problems.chain(self.proxy_obstacles()).collect(),
            settings: routing.settings.clone(),
        })
    }

    /// Changes the settings, and repeats failed orders. `None` removes a setting and all below it.
    #[boxed]
    pub async fn proxy_update(&self, changes: BTreeMap<String, Option<String>>) -> Result<ProxyStatus> {
        let manager = self.inner.manager()?;
        let view = manager.view();
        let mut routing = Routing::with_settings(&view, view.only::<ProxySettings>().0);
        let known = routing.compile(&view).problems;
        let mut dropped = Vec::new();
        for (key, value) in changes {
            let Some(key) = skep_routes::settings::key_of(&key) else {
                dropped.push(format!("{key} has no effect in skep, and was left out"));
                continue;
            };
            let is_below =
                |own: &str| own.strip_prefix(&key).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']));
            if let Some(value) = value {
                routing.settings.insert(key, value);
            } else if routing.settings.extract_if(.., |own, _| is_below(own)).count() == 0 {
                return Err(NodeError::Invalid(format!("there is no setting {key}")));
            }
        }
        let problems = routing.compile(&view).problems;
        let added: Vec<&str> =
            problems.difference(&known).filter(|it| it.owner.is_empty()).map(|it| &*it.text).collect();
        if !added.is_empty() {
            return Err(NodeError::Invalid(added.join("\n")));
        }
        let settings = view.put(Resource::new(ONLY, ProxySettings(routing.settings)));
        let failed = view.all::<Certificate>().filter(|stored| stored.status.failure.is_some());
        let retries =
            failed.map(|stored| view.put(stored.with_status(Issuance { failure: None, ..stored.status.clone() })));
        let changes = [settings].into_iter().chain(retries).take(MAX_CHANGES_PER_BATCH);
        manager.propose(Batch::new(now(), changes.collect())).await?;
        self.proxy_status().map(|status| ProxyStatus { warnings: [dropped, status.warnings].concat(), ..status })
    }
}
