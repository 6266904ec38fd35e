//! Compiles the labels `skep.east-west.*`, which send calls between services through the proxies. Such a call passes
//! two proxies, and each gets its part of the configuration:
//!
//! ```text
//! caller --> virtual address, in the proxy of its host ==mutual TLS==> proxy of the task's host --> task
//!            chooses a task, retries                                   checks `allow`
//! ```

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use skep_model::kubernetes::calls::{LOCAL_PODS, POD_PEER_PORT};
use skep_model::networking::traffic;
use skep_model::routing::proxy::{EAST_WEST_LABEL, PEER_PORT, RoutedService, identity_domain};

use super::Compiler;
use super::routers::router;
use super::services::tasks_of;
use crate::Result;
use crate::config::{Router, Traffic};
use crate::middleware::{Middleware, Retry};
use crate::options::Options;
use crate::rule::{Rule, Scope};
use crate::service::{Balancer, Scheme, ServiceKind, Transport};
use crate::settings::{Listen, Side};

const PEERS: &str = "@peers";

/// Streams of gRPC may be silent for any time.
fn listen(address: SocketAddr, side: Side) -> Listen {
    Listen { read_timeout: Duration::MAX, ..Listen::new(address, side) }
}

impl<'a> Compiler<'a> {
    /// `labels` are those below `skep`. With a problem nothing is routed, and so nobody reaches the service.
    pub(super) fn east_west(&mut self, service: &'a RoutedService, mut labels: Options) -> Result<()> {
        let (mut options, owner) = (labels.section("east-west"), Some(service));
        let port: u16 = options.required("")?;
        if service.virtual_ips.is_empty() {
            return Err(options.invalid("", "the service needs an overlay network and the endpoint mode vip"));
        }
        let scope = Scope::EastWest { stack: &service.stack };
        let allowed = options.clone().text("allow").unwrap_or_default();
        let mut rules = vec![Rule::parse(&format!("Host(`{}`)", identity_domain(&service.name)), scope)?];
        // An unset variable in a stack file must not allow everybody.
        if options.contains("allow") {
            rules.push(
                Rule::parse(&options.required::<String>("allow")?, scope)
                    .map_err(|error| options.invalid("allow", error))?,
            );
        }
        labels.text("network.allow-from");
        if let Some(names) = traffic::Traffic::of(&service.labels).allow_from {
            rules.push(Rule::parse(&format!("Caller(`{}`)", Vec::from_iter(names).join("`, `")), scope)?);
        }
        let retry = options
            .get::<u8>("retries")?
            .map(|retries| Retry { attempts: u32::from(retries) + 1, interval: Duration::ZERO });
        let middlewares = self.chain("http", &options.words("middlewares"), owner)?;
        let target = self.split(service, &mut options)?;
        options.finish().and(labels.finish())?;

        let name = format!("{}@east-west-in", service.name);
        let tasks = self.pool(name.clone(), service, port, Scheme::FromPeer, Arc::default())?;
        self.listen(PEERS, listen((Ipv4Addr::UNSPECIFIED, PEER_PORT).into(), Side::Peers));
        let incoming = router(name, owner, PEERS, Rule::all(rules));
        self.config.routers.push(Router {
            traffic: Traffic::Https,
            rule_text: allowed,
            middlewares,
            service: Some(tasks),
            ..incoming
        });
        for address in service.virtual_ips.values().map(|vip| SocketAddr::from((*vip, port))) {
            self.listen(&address.to_string(), listen(address, Side::Tasks));
            let outgoing = router(format!("{}@east-west", service.name), owner, &address.to_string(), Rule::all([]));
            let middlewares = retry.map(Middleware::Retry).map(Arc::new).into_iter().collect();
            self.config.routers.push(Router { middlewares, service: Some(target), ..outgoing });
        }
        Ok(())
    }

    /// Opens both halves of the calls between pods. The routers of the first half come from route sets.
    pub(super) fn pod_entry_points(&mut self) {
        let routed = self.routed;
        let Some(&pods) = routed.iter().find(|service| service.name == LOCAL_PODS) else { return };
        for address in routed.iter().flat_map(|service| &service.routes).flat_map(|set| &set.listeners) {
            self.listen(&address.to_string(), listen((*address).into(), Side::Pods));
        }
        self.listen(LOCAL_PODS, listen((Ipv4Addr::UNSPECIFIED, POD_PEER_PORT).into(), Side::PodPeers));
        let name = "pods@east-west-in".to_owned();
        // Each member of the pool brings its port.
        let service = self.pool(name.clone(), pods, 0, Scheme::ToLocalPod, Arc::default()).ok();
        let incoming = router(name, Some(pods), LOCAL_PODS, Rule::all([]));
        self.config.routers.push(Router { traffic: Traffic::Https, service, ..incoming });
    }

    /// Reads `split=api:9,canary:1` and `timeout`.
    fn split(&mut self, service: &'a RoutedService, options: &mut Options) -> Result<usize> {
        let response_timeout = options.duration("timeout")?.filter(|it| !it.is_zero());
        let transport = Arc::new(Transport { response_timeout, ..Transport::default() });
        let (name, mut shares) = (format!("{}@east-west", service.name), Vec::new());
        for share in options.words("split") {
            let parsed = share.split_once(':').and_then(|(other, weight)| Some((other, weight.parse().ok()?)));
            let (other, weight) = parsed.ok_or_else(|| options.invalid("split", "must look like api:9,canary:1"))?;
            match self.swarm_service(other, Some(service))?.filter(|it| it.labels.contains_key(EAST_WEST_LABEL)) {
                Some(other) => shares.push((
                    self.pool(format!("{name}/{}", other.name), other, PEER_PORT, Scheme::ToPeer, transport.clone())?,
                    weight,
                )),
                // Removing a canary must not take the service down.
                None => self.report(
                    Some(service),
                    [options.invalid("split", format!("there is no service {other} with the label {EAST_WEST_LABEL}"))],
                ),
            }
        }
        if shares.is_empty() {
            return self.pool(name, service, PEER_PORT, Scheme::ToPeer, transport);
        }
        Ok(self.add_service(name, ServiceKind::Weighted(shares, None)))
    }

    fn pool(
        &mut self,
        name: String,
        service: &RoutedService,
        port: u16,
        scheme: Scheme,
        transport: Arc<Transport>,
    ) -> Result<usize> {
        let servers = vec![tasks_of(service, port, scheme, transport)?];
        Ok(self.add_service(name, ServiceKind::Balancer(Balancer { servers, ..Balancer::default() })))
    }
}
