//! Compiles Traefik's services: balancers over tasks or URLs, weights and mirrors.

use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use skep_model::kubernetes::route_set::RouteBackend;
use skep_model::routing::proxy::RoutedService;

use super::routers::{name_in_settings, without_provider};
use super::{Compiler, Definition, Key, Kind, Owner, check_agreement};
use crate::Result;
use crate::middleware::MAX_BUFFER_BYTES;
use crate::middleware::headers::header_map;
use crate::options::Options;
use crate::service::{Balancer, HealthCheck, Location, Scheme, Server, Service, ServiceKind, Sticky, Transport};
use crate::settings::DEFAULT;

const SCHEMES: [(&str, Scheme); 3] = [("http", Scheme::Http), ("https", Scheme::Https), ("h2c", Scheme::H2c)];

/// A server that stands for all tasks of a swarm service.
pub(super) fn tasks_of(
    service: &RoutedService,
    port: u16,
    scheme: Scheme,
    transport: Arc<Transport>,
) -> Result<Server> {
    if service.network.is_none() && service.container.is_none() {
        return Err(format!("the proxy cannot reach {}, which is on no overlay network", service.name));
    }
    let on_this_host = service.container.filter(|_| service.network.is_none());
    let location = on_this_host.map_or_else(
        || Location::Pool(service.name.clone()),
        |container| Location::Host(container.address.to_string()),
    );
    Ok(Server { location, port, weight: 1, scheme, transport, health_check: None })
}

/// A server that stands for a port of a Kubernetes Service.
pub(super) fn server_of(backend: &RouteBackend, scheme: Scheme, transport: Arc<Transport>) -> Server {
    let (location, port) = match &backend.external_host {
        Some(host) => (Location::Host(host.clone()), backend.port.parse().unwrap_or_default()),
        // Each member of the pool brings its port.
        None => (Location::Pool(backend.to_string()), 0),
    };
    Server { location, port, weight: 1, scheme, transport, health_check: None }
}

/// See [`skep_model::kubernetes::route_set::RouteSet::called`].
fn called<'a>(owner: Owner<'a>, name: &str) -> Option<&'a RouteBackend> {
    owner?.routes.as_ref()?.called.get(name)
}

impl<'a> Compiler<'a> {
    pub(super) fn add_service(&mut self, name: String, kind: ServiceKind) -> usize {
        self.config.services.push(Service { name, kind });
        self.config.services.len() - 1
    }

    pub(super) fn named_service(&mut self, protocol: &'static str, name: &str, from: Owner<'a>) -> Result<usize> {
        if name == "noop@internal" {
            return Ok(self.add_service(name.to_owned(), ServiceKind::Noop));
        }
        self.service(&self.find(Kind::Service, protocol, name, from)?)
    }

    pub(super) fn service(&mut self, key: &Key) -> Result<usize> {
        if let Some(known) = self.services.get(key) {
            return known.clone();
        }
        let kind = self.nested(key, |compiler, definitions| compiler.service_kind(key, definitions));
        let name = if key.protocol == "tcp" { format!("tcp:{}", key.name) } else { key.name.clone() };
        let position = kind.map(|kind| self.add_service(name, kind));
        self.services.insert(key.clone(), position.clone());
        position
    }

    fn service_kind(&mut self, key: &Key, mut definitions: Vec<Definition<'a>>) -> Result<ServiceKind> {
        // Swarm services that differ only in their servers share one balancer.
        let servers: Vec<_> =
            definitions.iter_mut().map(|it| (it.owner, it.options.section("loadbalancer.server"))).collect();
        check_agreement(key, &definitions)?;
        let Definition { owner, options } = definitions.remove(0);
        options.read(|options| {
            let weighted = |it: &mut Options| {
                Ok(ServiceKind::Weighted(self.shares(key, owner, it, "services", ("weight", 1))?, sticky(key, it)?))
            };
            if let Some(weighted) = options.switched("weighted", weighted)? {
                return Ok(weighted);
            }
            let mirrored = options.switched("mirroring", |it| {
                Ok(ServiceKind::Mirrored {
                    main: self.named_service(key.protocol, &it.required::<String>("service")?, owner)?,
                    mirrors: self.shares(key, owner, it, "mirrors", ("percent", 0))?,
                    max_body_bytes: it.get("maxbodysize")?.unwrap_or(MAX_BUFFER_BYTES),
                })
            })?;
            mirrored.map_or_else(|| options.section("loadbalancer").read(|it| self.balancer(key, it, servers)), Ok)
        })
    }

    /// Reads a list of services, each with a number.
    fn shares(
        &mut self,
        key: &Key,
        owner: Owner<'a>,
        options: &mut Options,
        list: &str,
        (number, default): (&str, u32),
    ) -> Result<Vec<(usize, u32)>> {
        let mut share = |it: &mut Options| {
            Ok((
                self.named_service(key.protocol, &it.required::<String>("name")?, owner)?,
                it.get(number)?.unwrap_or(default),
            ))
        };
        options.named(list).into_values().map(|item| item.read(&mut share)).collect()
    }

    fn balancer(
        &self,
        key: &Key,
        options: &mut Options,
        mut servers: Vec<(Owner<'a>, Options)>,
    ) -> Result<ServiceKind> {
        let name = name_in_settings(options.text("serverstransport").as_deref().unwrap_or(DEFAULT));
        let mut transport = self
            .settings
            .transports
            .get(&name)
            .cloned()
            .ok_or_else(|| self.missing(format!("there are no valid settings http.serverstransports.{name}")))?;
        let (mut balancer, mut check) = (Balancer::default(), None);
        if key.protocol == "tcp" {
            let version = |it: &mut Options| Ok(it.choice("version", &[("1", 1), ("2", 2)])?.unwrap_or(2));
            Arc::make_mut(&mut transport).proxy_protocol = options.switched("proxyprotocol", version)?;
        } else {
            // Responses are never held back.
            options.text("responseforwarding.flushinterval");
            balancer.replaces_host = !options.flag_or("passhostheader", true)?;
            balancer.sticky = sticky(key, options)?;
            check = options.switched("healthcheck", health_check)?;
        }
        let listed = options.named("servers");
        if !listed.is_empty() {
            servers = listed.into_values().map(|server| (servers[0].0, server)).collect();
        }
        balancer.servers.reserve_exact(servers.len());
        for (owner, server) in servers {
            let server = server.read(|server| self.server(key, owner, server, transport.clone()))?;
            balancer.servers.push(Server { health_check: check.clone(), ..server });
        }
        Ok(ServiceKind::Balancer(balancer))
    }

    fn server(&self, key: &Key, owner: Owner<'a>, options: &mut Options, transport: Arc<Transport>) -> Result<Server> {
        if let Some(backend) = options.peek("backend").and_then(|name| called(owner, name)) {
            options.text("backend");
            return Ok(server_of(backend, options.choice("scheme", &SCHEMES)?.unwrap_or(Scheme::Http), transport));
        }
        let url = options.get("url")?.or(options.with("address", |address| format!("http://{address}").parse())?);
        let server = match (url, owner) {
            (Some(url), _) => self.server_at(&url, owner, transport)?,
            (None, Some(service)) => {
                let missing = || {
                    format!(
                        "the label traefik.{}.services.{}.loadbalancer.server.port is missing",
                        key.protocol,
                        without_provider(&key.name)
                    )
                };
                let port = options.get("port")?.or(service.port).ok_or_else(missing)?;
                tasks_of(service, port, options.choice("scheme", &SCHEMES)?.unwrap_or(Scheme::Http), transport)?
            }
            (None, None) => return Err(options.invalid("url", "a value is required")),
        };
        Ok(Server { weight: options.get("weight")?.unwrap_or(1), ..server })
    }

    pub(super) fn server_at(&self, url: &Uri, from: Owner<'a>, transport: Arc<Transport>) -> Result<Server> {
        let scheme = SCHEMES.into_iter().find(|(name, _)| url.scheme_str() == Some(name));
        let ((_, scheme), host) =
            scheme.zip(url.host()).ok_or_else(|| format!("{url} must start with http://, https:// or h2c://"))?;
        if let Some(backend) = called(from, host) {
            let transport = Transport { server_name: Some(host.to_owned()), ..Transport::clone(&transport) };
            return Ok(server_of(backend, scheme, Arc::new(transport)));
        }
        let port = url.port_u16().unwrap_or(if scheme == Scheme::Https { 443 } else { 80 });
        match self.swarm_service(host.trim_start_matches("tasks."), from)? {
            Some(service) => tasks_of(service, port, scheme, transport),
            None => Ok(Server {
                location: Location::Host(host.to_owned()),
                port,
                weight: 1,
                scheme,
                transport,
                health_check: None,
            }),
        }
    }

    /// Finds a swarm service by its alias in the same stack, by its name, or by an alias that an admin has given.
    pub(super) fn swarm_service(&self, name: &str, from: Owner<'a>) -> Result<Option<&'a RoutedService>> {
        let all =
            || self.routed.iter().copied().filter(|service| super::is_guest(from) || !super::is_guest(Some(*service)));
        let is_meant = |alias: &String| alias.eq_ignore_ascii_case(name);
        let aliased = || all().filter(|service| service.aliases.iter().any(is_meant));
        let near = aliased().find(|service| from.is_some_and(|from| from.stack == service.stack));
        let found = near.or_else(|| all().find(|service| service.name.eq_ignore_ascii_case(name)));
        let public: Vec<_> = aliased().filter(|service| !service.private_aliases.iter().any(is_meant)).collect();
        match (found, &public[..]) {
            (None, [one, other, ..]) => {
                Err(format!("{name} could be {} or {}; use the full name", one.name, other.name))
            }
            _ => Ok(found.or(public.first().copied())),
        }
    }
}

pub(super) fn sticky(key: &Key, options: &mut Options) -> Result<Option<Sticky>> {
    if options.flag("sticky")? {
        options.set("sticky.cookie", true);
    }
    options.switched("sticky.cookie", |cookie| {
        let same_site = cookie.choice("samesite", &[("none", "None"), ("lax", "Lax"), ("strict", "Strict")])?;
        let attributes = [
            Some(format!("; Path={}", cookie.text("path").as_deref().unwrap_or("/"))),
            cookie.text("domain").map(|domain| format!("; Domain={domain}")),
            cookie.get::<i64>("maxage")?.filter(|age| *age != 0).map(|age| format!("; Max-Age={}", age.max(0))),
            cookie.flag("httponly")?.then(|| "; HttpOnly".to_owned()),
            cookie.flag("secure")?.then(|| "; Secure".to_owned()),
            same_site.map(|mode| format!("; SameSite={mode}")),
        ];
        let cookie = cookie.text("name").unwrap_or_else(|| format!("_{}", without_provider(&key.name)));
        Ok(Sticky { cookie, attributes: attributes.into_iter().flatten().collect() })
    })
}

fn health_check(options: &mut Options) -> Result<Box<HealthCheck>> {
    let mut headers = header_map(options, "headers")?;
    headers.extend(options.get::<http::HeaderValue>("hostname")?.map(|host| (http::header::HOST, host)));
    Ok(Box::new(HealthCheck {
        method: options.get("method")?.unwrap_or_default(),
        path: options.required("path")?,
        port: options.get("port")?,
        headers,
        status: options.get("status")?,
        interval: options.duration("interval")?.filter(|it| !it.is_zero()).unwrap_or(Duration::from_secs(30)),
        timeout: options.duration("timeout")?.filter(|it| !it.is_zero()).unwrap_or(Duration::from_secs(5)),
    }))
}
