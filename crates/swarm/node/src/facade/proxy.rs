//! The node's operations behind the `skep proxy …` commands, such as the proxy's status and its routes.

use skep_cluster::Result;
use skep_control::certificates;
use skep_control::routing::Routing;
use skep_model::routing::certificate::{LOCAL_ISSUER, Signer};
use skep_model::routing::proxy::{ProxyStatus, RouterStatus};
use skep_model::routing::take_over::{self, Import, Stage};
use skep_proxy::{RouterCounts, pem};
use skep_routes::config::Config;

use super::Node;
use crate::clock::now;
use crate::proxy::certificates::describe;

impl Node {
    /// Says who has the ports that this host's proxy would take.
    pub fn proxy_obstacles(&self) -> Vec<String> {
        let mut obstacles = self.inner.host().proxy.obstacles();
        if self.info().node_id.is_none() {
            let containers = crate::proxy::containers::list(&self.inner.host().engine);
            if let Some(first) = containers.first().filter(|_| containers.iter().all(|own| !own.is_other_proxy)) {
                obstacles.push(format!(
                    "the container {} has labels for the proxy, which runs only in a swarm; run `docker swarm init`",
                    first.name
                ));
            }
        }
        obstacles
    }

    /// See [`skep_proxy::Proxy::counts`].
    pub fn proxy_counts(&self) -> Vec<RouterCounts> {
        self.inner.host().proxy.counts()
    }

    /// Returns the routers and problems that the proxy would have once it has taken over with these settings.
    pub fn proxy_preview(&self, import: Import) -> Result<ProxyStatus> {
        let view = self.view()?;
        let Import { mut settings, files: new_files, .. } = import;
        settings.insert(take_over::STAGE.to_owned(), Stage::Done.name().to_owned());
        let routing = Routing::with_settings(&view, skep_access::proxy_settings_with_credentials(&view, settings));
        let mut files = skep_model::routing::proxy::files(view.secrets().map(|secret| &**secret));
        files.extend(new_files);
        Ok(routes(&routing, &routing.compile_with(&Default::default(), &files), &files))
    }

    /// See [`certificates::missing`].
    pub fn certificates_missing(&self) -> Vec<(String, Option<String>)> {
        self.view().map(|view| certificates::missing(&view, &describe, now())).unwrap_or_default()
    }

    pub fn proxy_status(&self) -> Result<ProxyStatus> {
        let view = self.view()?;
        let routing = Routing::of(&view);
        let config = routing.config(&view);
        let ProxyStatus { routers, warnings, .. } =
            routes(&routing, config, &skep_model::routing::proxy::files(view.secrets().map(|secret| &**secret)));
        Ok(ProxyStatus {
            routers,
            certificates: certificates::rows(&view, routing.certificates(&view, config), &describe, now()),
            authority: view
                .get::<Signer>(LOCAL_ISSUER)
                .map_or("", |signer| pem::public_part(&signer.spec.key))
                .to_owned(),
            warnings: warnings.into_iter().chain(self.proxy_obstacles()).collect(),
            settings: skep_routes::resolver::without_credentials(&routing.settings),
        })
    }
}

/// Returns the routers and problems that all hosts have, which `common` holds, and those of each host's containers.
fn routes(routing: &Routing, common: &Config, files: &skep_routes::Files) -> ProxyStatus {
    let mut status =
        ProxyStatus { routers: routers(common), warnings: problems(common).collect(), ..Default::default() };
    for containers in routing.containers.values() {
        let mut config = routing.compile_with(containers, files);
        let is_own = |owner: &String| containers.values().any(|container| container.name == *owner);
        config.routers.retain(|router| is_own(&router.owner));
        config.problems.retain(|problem| is_own(&problem.owner));
        status.routers.extend(routers(&config));
        status.warnings.extend(problems(&config));
        let guests = containers.values().filter(|routed| routed.container.is_some_and(|target| !target.is_trusted));
        let asks_for_certificate = |key: &String| key.to_lowercase().ends_with(".certresolver") || key == "skep.http";
        status.warnings.extend(guests.filter(|guest| guest.labels.keys().any(asks_for_certificate)).map(|guest| {
            format!(
                "{}: a worker's container gets no certificate; allow it with `skep settings set proxy.providers.docker.trustedNodes=NODE_ID`",
                guest.name
            )
        }));
    }
    status
}

fn routers(config: &Config) -> Vec<RouterStatus> {
    let rows = config.routers.iter().map(|router| RouterStatus {
        name: router.name.clone(),
        entry_point: router.entry_point.clone(),
        protocol: format!("{:?}", router.traffic).to_lowercase(),
        rule: router.rule_text.clone(),
        service: router.owner.clone(),
        enabled: router.service.is_some(),
    });
    rows.collect()
}

fn problems(config: &Config) -> impl Iterator<Item = String> {
    config.problems.iter().map(|problem| {
        format!("{}: {}", if problem.owner.is_empty() { "settings" } else { &problem.owner }, problem.text)
    })
}
