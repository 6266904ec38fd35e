//! Compiles the filters of a Kubernetes route to middlewares.

use std::sync::Arc;
use std::time::Duration;

use skep_model::kubernetes::route_set::{RouteBackend, RouteFilter, password_file};
use skep_model::routing::proxy::RoutedService;

use super::Compiler;
use super::services::server_of;
use crate::Result;
use crate::middleware::Middleware;
use crate::middleware::header_changes::HeaderChanges;
use crate::middleware::rewrite::{Redirect, Rewrite};
use crate::options::Options;
use crate::service::ServiceKind;

impl<'a> Compiler<'a> {
    pub(super) fn filters(
        &mut self,
        owner: &'a RoutedService,
        filters: &[RouteFilter],
    ) -> Result<Vec<Arc<Middleware>>> {
        let mut chain = Vec::new();
        for filter in filters {
            let middleware = match filter {
                RouteFilter::Shared(name) => {
                    chain.extend(self.chain("http", std::slice::from_ref(name), Some(owner))?);
                    continue;
                }
                RouteFilter::Middleware { kind, options } => self.read(owner, kind, Options::new(options))?,
                RouteFilter::RequireTls => {
                    let port =
                        self.settings.entry_point("https").map_err(|error| self.missing(error))?.1.address.port();
                    Middleware::Redirect(Redirect::to_scheme("https".to_owned(), Some(port), true))
                }
                RouteFilter::BasicAuth { users, realm } => {
                    let file = password_file(users);
                    if !self.files.contains_key(&file) {
                        return Err(format!("{users} does not exist, or lacks the key auth"));
                    }
                    self.read(
                        owner,
                        "basicauth",
                        options([("usersfile", &file), ("realm", realm), ("removeheader", &true.to_string())]),
                    )?
                }
                RouteFilter::ExternalAuth { url, service, sign_in_url, response_headers, .. } => {
                    let values =
                        [("address", url), ("authsigninurl", sign_in_url), ("authresponseheaders", response_headers)];
                    self.external_auth(owner, options(values), service.as_ref())?
                }
                RouteFilter::DenyList(ranges) => {
                    Middleware::DenyList(options([("ranges", ranges)]).networks("ranges")?)
                }
                RouteFilter::Attempts(attempts) => Middleware::Attempts(Box::new(attempts.clone())),
                &RouteFilter::Delay { millis, per_million } => {
                    Middleware::Delay { time: Duration::from_millis(millis), per_million }
                }
                &RouteFilter::Abort { status, per_million } => {
                    let status = status.try_into().map_err(|_| format!("{status} is not a status"))?;
                    Middleware::Abort { status, per_million }
                }
                RouteFilter::MaxBodyBytes(limit) => Middleware::MaxBodyBytes(*limit),
                RouteFilter::RequestHeaders(edits) => Middleware::RequestHeaders(HeaderChanges::new(edits)?),
                RouteFilter::ResponseHeaders(edits) => Middleware::ResponseHeaders(HeaderChanges::new(edits)?),
                RouteFilter::Rewrite(edit) => Middleware::Rewrite(Rewrite::Edit(edit.clone())),
                RouteFilter::Redirect(edit) => Middleware::Redirect(Redirect::by_edit(edit)?),
            };
            chain.push(Arc::new(middleware));
        }
        Ok(chain)
    }

    fn read(&mut self, owner: &'a RoutedService, kind: &str, options: Options) -> Result<Middleware> {
        options.read(|options| Middleware::read(kind, options, &mut (self, Some(owner))))
    }

    fn external_auth(
        &mut self,
        owner: &'a RoutedService,
        options: Options,
        service: Option<&RouteBackend>,
    ) -> Result<Middleware> {
        let mut middleware = self.read(owner, "forwardauth", options)?;
        if let Middleware::ForwardAuth(auth) = &mut middleware {
            auth.is_like_nginx = true;
            // The host's resolver does not know the names of Services.
            if let (Some(service), ServiceKind::Balancer(balancer)) =
                (service, &mut self.config.services[auth.service].kind)
            {
                balancer
                    .servers
                    .iter_mut()
                    .for_each(|server| *server = server_of(service, server.scheme, server.transport.clone()));
            }
        }
        Ok(middleware)
    }
}

fn options<const N: usize>(values: [(&str, &String); N]) -> Options {
    Options::new(&values.map(|(key, value)| (key.to_owned(), value.clone())).into())
}
