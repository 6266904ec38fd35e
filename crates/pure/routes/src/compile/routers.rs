//! Compiles Traefik's routers into the proxy's configuration. It also compiles the redirects that are set for a whole
//! entry point (a listening port), such as from HTTP to HTTPS.

use std::sync::Arc;

use super::{Compiler, Definition, Key, Owner, check_agreement, name_of};
use crate::Result;
use crate::config::{Router, Traffic};
use crate::middleware::Middleware;
use crate::middleware::rewrite::Redirect;
use crate::options::Options;
use crate::rule::{Rule, Scope};
use crate::settings::{DEFAULT, Listen, RouterTls};

/// A router for plain HTTP that has no service yet.
pub(super) fn router(name: String, owner: Owner<'_>, entry_point: &str, rule: Rule) -> Router {
    Router {
        name,
        owner: name_of(owner),
        entry_point: entry_point.to_owned(),
        traffic: Traffic::Http,
        rule: Arc::new(rule),
        rule_text: String::new(),
        priority: 0,
        rank: 0,
        is_guest: super::is_guest(owner),
        has_implied_tls: false,
        tls_options: DEFAULT.to_owned(),
        passthrough: false,
        middlewares: Vec::new(),
        service: None,
    }
}

pub(super) fn without_provider(reference: &str) -> String {
    reference.split('@').next().unwrap_or_default().to_lowercase()
}

/// The name under which the settings have the TLS options or the transport that a reference means.
pub(super) fn name_in_settings(reference: &str) -> String {
    match reference.split_once('@') {
        Some((name, super::OBJECT_PROVIDER)) if name != DEFAULT => reference.to_lowercase().replace('.', "-"),
        _ => without_provider(reference),
    }
}

impl<'a> Compiler<'a> {
    pub(super) fn routers(&mut self, key: &Key, definitions: &[Definition<'a>]) -> Result<()> {
        let misspelt = definitions.iter().find_map(|it| self.misspelt.get(&it.owner?.name));
        let agreement = misspelt.cloned().map_or_else(|| check_agreement(key, definitions), Err);
        let mut outcome = Ok(());
        for definition in definitions.iter().take(if agreement.is_ok() { 1 } else { usize::MAX }) {
            outcome = self.router(key, definition.clone(), agreement.clone());
        }
        outcome
    }

    fn router(
        &mut self,
        key: &Key,
        Definition { owner, mut options }: Definition<'a>,
        agreement: Result<()>,
    ) -> Result<()> {
        let is_tcp = key.protocol == "tcp";
        let text: String = options.required("rule")?;
        let rule = Rule::parse(&text, if is_tcp { Scope::Tcp } else { Scope::Http })
            .map_err(|error| options.invalid("rule", error))?;
        let mut common = router(key.name.clone(), owner, "", rule);
        let priority = options.get::<i64>("priority");
        let by_length = if text == "HostSNI(`*`)" { -1 } else { text.len() as i64 };
        common.priority = priority.clone().ok().flatten().filter(|priority| *priority != 0).unwrap_or(by_length);
        common.rule_text = text;
        let may_imply_tls = !is_tcp && !options.contains("tls");
        let tls = options.switched("tls", |tls| {
            Ok(RouterTls { passthrough: is_tcp && tls.flag("passthrough")?, ..RouterTls::read(tls)? })
        });
        let named_entry_points = options.words("entrypoints");
        let entry_points = self.entry_points(owner, &named_entry_points);
        let whole =
            agreement.and(priority).and(tls.clone()).and_then(|_| self.handlers(key, owner, options, &mut common));
        let tls = tls.unwrap_or(Some(RouterTls::default()));

        let mut outcome = whole;
        for (name, listen) in entry_points {
            let has_implied_tls = may_imply_tls && tls.is_none() && listen.tls.is_none() && listen.expects_tls;
            // A router that is on all entry points has asked neither for HTTPS nor for clear text on its port.
            if has_implied_tls && named_entry_points.is_empty() && !listen.is_default {
                continue;
            }
            let tls = tls.clone().or_else(|| has_implied_tls.then(RouterTls::default));
            let mut router = Router { entry_point: name.clone(), has_implied_tls, ..common.clone() };
            if let Err(problem) = self.place(&mut router, is_tcp, tls.as_ref(), listen) {
                (router.service, router.middlewares, outcome) = (None, Vec::new(), Err(problem));
            }
            self.config.routers.push(router);
        }
        outcome
    }

    /// Gives the router its middlewares and its service, or neither.
    fn handlers(&mut self, key: &Key, owner: Owner<'a>, options: Options, router: &mut Router) -> Result<()> {
        (router.middlewares, router.service) = options.read(|options| {
            // Both syntaxes are always understood.
            options.choice("rulesyntax", &[("v2", ()), ("v3", ()), ("default", ())])?;
            // A router that only redirects had the Traefik service itself, before it moved to the settings.
            if owner.is_none() && !options.contains("service") && options.contains("middlewares") {
                options.set("service", "noop@internal");
            }
            let service = self.named_service(key.protocol, &options.required::<String>("service")?, owner)?;
            Ok((self.chain(key.protocol, &options.words("middlewares"), owner)?, Some(service)))
        })?;
        Ok(())
    }

    fn entry_points(&mut self, owner: Owner<'_>, names: &[String]) -> Vec<(&'a String, &'a Listen)> {
        let settings = self.settings;
        if names.is_empty() {
            let has_default = settings.entry_points.values().any(|listen| listen.is_default);
            return settings.entry_points.iter().filter(|(_, listen)| listen.is_default == has_default).collect();
        }
        names
            .iter()
            .filter_map(|name| {
                settings.entry_point(name).map_err(|problem| self.report(owner, [self.missing(problem)])).ok()
            })
            .collect()
    }

    /// Adds what depends on the entry point.
    pub(super) fn place(
        &mut self,
        router: &mut Router,
        is_tcp: bool,
        tls: Option<&RouterTls>,
        listen: &Listen,
    ) -> Result<()> {
        let inherited = listen.tls.as_ref().filter(|_| !is_tcp);
        let tls = tls.or(inherited);
        router.traffic = match (is_tcp, tls) {
            (false, None) => Traffic::Http,
            (false, Some(_)) => Traffic::Https,
            (true, None) => Traffic::Tcp,
            (true, Some(_)) => Traffic::Tls,
        };
        if !is_tcp {
            router.middlewares.splice(..0, self.chain("http", &listen.middlewares, None)?);
            if !listen.refused_escapes.is_empty() {
                router.middlewares.insert(0, Arc::new(Middleware::RefuseEscapes(listen.refused_escapes.clone())));
            }
        }
        let Some(tls) = tls else {
            let needs_tls = is_tcp && router.rule.requires_exact_host();
            return if needs_tls {
                Err(format!("router {} needs tls=true to see a server name", router.name))
            } else {
                Ok(())
            };
        };
        router.passthrough = tls.passthrough;
        router.tls_options = name_in_settings(
            tls.options.as_deref().or(inherited.and_then(|it| it.options.as_deref())).unwrap_or(DEFAULT),
        );
        if !self.settings.tls_options.contains_key(&router.tls_options) {
            return Err(self.missing(format!("there are no valid settings tls.options.{}", router.tls_options)));
        }
        let resolving =
            [Some(tls), inherited].into_iter().flatten().find_map(|it| Some((it.resolver.as_ref()?, &it.domains)));
        if let Some((resolver, domains)) = resolving.filter(|_| !tls.passthrough && !router.is_guest) {
            for name in domains.iter().chain(router.rule.hosts().filter(|_| domains.is_empty())) {
                self.config.certificates.entry(name.to_lowercase()).or_insert_with(|| resolver.to_lowercase());
            }
        }
        Ok(())
    }

    pub(super) fn redirection(&mut self, name: &str, listen: &Listen) -> Result<()> {
        if listen.redirection.is_empty() {
            return Ok(());
        }
        let router = listen.redirection.clone().read(|options| {
            let to: String = options.required("to")?;
            let port = to
                .trim_start_matches(':')
                .parse()
                .or_else(|_| self.settings.entry_point(&to).map(|(_, to)| to.address.port()))?;
            let scheme = options.text("scheme").unwrap_or_else(|| "https".to_owned());
            let redirect = Redirect::to_scheme(scheme, Some(port), options.flag_or("permanent", true)?);
            Ok(Router {
                priority: options.get("priority")?.unwrap_or(i64::MAX),
                middlewares: vec![Arc::new(Middleware::Redirect(redirect))],
                service: Some(self.named_service("http", "noop@internal", None)?),
                ..router(format!("{name}-to-{to}@internal"), None, name, Rule::all([]))
            })
        })?;
        self.config.routers.push(router);
        Ok(())
    }
}
