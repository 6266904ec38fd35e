//! `skep proxy …`.

use std::collections::BTreeMap;

use skep_cluster::{NodeError, Result};
use skep_control::routing::Routing;
use skep_model::MAX_CHANGES_PER_BATCH;
use skep_model::proxy::{CertificateStatus, ProxyStatus, Purpose, RouterStatus, SETTING_PREFIX};
use skep_proxy::{RouterCounts, pem};
use skep_routes::certificates::Issuer;
use skep_routes::rule::covers;
use skep_store::{Batch, Change, ObjectKey, View};

use super::Node;
use crate::boxed;
use crate::clock::now;
use crate::proxy::certificates::{find, held, removal};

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
        let config = routing.compile(&view);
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
            certificates: certificates(&view, routing.certificates(&view, &config)),
            authority: find(&view, Purpose::Signer, Issuer::Local.name())
                .map_or("", |it| pem::public_part(it.text()))
                .to_owned(),
            warnings: problems.chain(self.proxy_obstacles()).collect(),
            settings: routing.settings,
        })
    }

    /// Changes the settings, and repeats failed orders. `None` removes a setting and all below it.
    #[boxed]
    pub async fn proxy_update(&self, changes: BTreeMap<String, Option<String>>) -> Result<ProxyStatus> {
        let manager = self.inner.manager()?;
        let view = manager.view();
        let (cluster, mut routing) = (view.cluster().ok_or(NodeError::NoSwarm)?, Routing::of(&view));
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
        let mut spec = cluster.spec.clone();
        spec.labels.retain(|key, _| !key.starts_with(SETTING_PREFIX));
        spec.labels.extend(routing.settings.into_iter().map(|(key, value)| (format!("{SETTING_PREFIX}{key}"), value)));
        let failures = view.secrets().filter(|it| it.purpose() == Some(Purpose::Failure)).map(|it| removal(it));
        let changes = [Change::SetClusterSpec(Box::new(spec))].into_iter().chain(failures).take(MAX_CHANGES_PER_BATCH);
        let batch = Batch::new(now(), changes.collect()).if_version(ObjectKey::Cluster, cluster.meta.version);
        manager.propose(batch).await?;
        self.proxy_status().map(|status| ProxyStatus { warnings: [dropped, status.warnings].concat(), ..status })
    }
}

fn certificates(view: &View, wanted: BTreeMap<String, Issuer>) -> Vec<CertificateStatus> {
    let mut rows = Vec::new();
    for (secret, certificate) in held(view) {
        let issuer = certificate.issuer.unwrap_or_else(|| format!("secret {}", secret.name));
        let row = |name| CertificateStatus {
            name,
            issuer: issuer.clone(),
            expires: certificate.not_after.to_string(),
            error: String::new(),
        };
        rows.extend(certificate.names.into_iter().map(row));
    }
    for (name, issuer) in wanted {
        let error = find(view, Purpose::Failure, &name).map_or("", |it| it.text()).to_owned();
        if !error.is_empty() || !rows.iter().any(|row| covers(&row.name, &name)) {
            rows.push(CertificateStatus { name, issuer: issuer.name().to_owned(), expires: String::new(), error });
        }
    }
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    rows
}
