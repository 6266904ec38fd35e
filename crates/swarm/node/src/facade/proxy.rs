//! `skep proxy …`.

use skep_cluster::Result;
use skep_control::certificates;
use skep_control::routing::Routing;
use skep_model::certificate::{LOCAL_ISSUER, Signer};
use skep_model::proxy::{ProxyStatus, RouterStatus};
use skep_proxy::{RouterCounts, pem};

use super::Node;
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
}
