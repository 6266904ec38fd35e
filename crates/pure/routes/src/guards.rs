//! Detects requests that would bypass a route's access check, such as a password.
//!
//! The proxy matches such a request to an unprotected route. But the application may parse the request's path
//! differently, and serve a page of the protected route.

use std::sync::Arc;

use crate::config::{Config, EntryPoint, Router, Traffic};
use crate::middleware::Middleware;
use crate::path::other_readings;
use crate::rule::Subject;
use crate::service::ServiceKind;

pub(crate) fn guards_of(router: &Router) -> impl Iterator<Item = &Arc<Middleware>> {
    router.middlewares.iter().filter(|middleware| {
        matches!(
            ***middleware,
            Middleware::BasicAuth(_)
                | Middleware::DigestAuth(_)
                | Middleware::ForwardAuth(_)
                | Middleware::DenyList(_)
                | Middleware::AllowList { .. }
        )
    })
}

/// Whether the rule keeps pages out, as ``!PathPrefix(`/admin`)`` does.
fn has_exception(router: &Router) -> bool {
    router.rule_text.contains('!')
}

impl Config {
    pub(crate) fn finds_guards(&self) -> bool {
        self.routers
            .iter()
            .any(|router| guards_of(router).next().is_some() || self.is_dead_end(router) || has_exception(router))
    }

    pub(crate) fn is_dead_end(&self, router: &Router) -> bool {
        router.service.is_none_or(|service| matches!(self.services[service].kind, ServiceKind::Noop))
    }

    /// Whether another reading of the path leads to a guard that the router at `position` lacks.
    pub fn evades_guard(&self, entry: &EntryPoint, position: usize, subject: &Subject<'_>) -> bool {
        let taken = &self.routers[position];
        if !self.has_guards || self.is_dead_end(taken) {
            return false;
        }
        let is_guarded = |path: &str, is_lenient: bool| {
            let Some(other) = self.route(entry, taken.traffic, &Subject { path, is_lenient, ..*subject }) else {
                return has_exception(taken);
            };
            let other = &self.routers[other];
            let has_more = guards_of(other).any(|guard| !guards_of(taken).any(|own| Arc::ptr_eq(own, guard)));
            // `/Admin` may be an ordinary page of an application that does not have the guarded `/admin`.
            self.is_dead_end(other) || (has_more && (!is_lenient || self.share_a_server(taken, other)))
        };
        is_guarded(subject.path, true)
            || other_readings(subject.path).iter().any(|path| is_guarded(path, false) || is_guarded(path, true))
    }

    /// Returns the router that answers for an authentication server at a path of the request's own host. A router for
    /// the whole host is none: it gets the path when the server's route is missing, and may answer anything with 200.
    pub fn authenticator(&self, entry_point: &str, traffic: Traffic, subject: &Subject<'_>) -> Option<usize> {
        let asks_in_turn = |middleware: &Arc<Middleware>| match &**middleware {
            Middleware::ForwardAuth(auth) => auth.is_on_own_host(),
            _ => false,
        };
        let find = |entry_point: &str, traffic| {
            let position = self.route(self.entry_points.get(entry_point)?, traffic, subject)?;
            let router = &self.routers[position];
            let takes_all = router.rule.matches(&Subject { path: "/", ..*subject });
            (!takes_all && !router.middlewares.iter().any(asks_in_turn)).then_some(position)
        };
        find(entry_point, traffic).or_else(|| find(self.settings.entry_point("https").ok()?.0, Traffic::Https))
    }

    fn share_a_server(&self, one: &Router, other: &Router) -> bool {
        let others = self.servers_of(other);
        self.servers_of(one).iter().any(|own| others.iter().any(|server| server.location == own.location))
    }
}
