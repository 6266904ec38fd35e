//! Looks up the Traefik middlewares that a router names. A `chain` middleware is replaced by the middlewares that it
//! lists.

use std::sync::Arc;

use http::Uri;

use super::{Compiler, Definition, Key, Kind, Owner, check_agreement};
use crate::middleware::{Middleware, References};
use crate::service::{Balancer, ServiceKind, Transport};
use crate::{Files, Result};

/// Limit of middlewares in one list, which bounds the proxy's stack.
const MAX_CHAIN: usize = 64;

impl<'a> Compiler<'a> {
    pub(super) fn chain(
        &mut self,
        protocol: &'static str,
        names: &[String],
        from: Owner<'a>,
    ) -> Result<Vec<Arc<Middleware>>> {
        let mut chain = Vec::new();
        for name in names {
            chain.extend(self.middleware(&self.find(Kind::Middleware, protocol, name, from)?)?);
        }
        if chain.len() > MAX_CHAIN { Err(format!("a list has more than {MAX_CHAIN} middlewares")) } else { Ok(chain) }
    }

    pub(super) fn middleware(&mut self, key: &Key) -> Result<Vec<Arc<Middleware>>> {
        if let Some(known) = self.middlewares.get(key) {
            return known.clone();
        }
        let built = self.nested(key, |compiler, mut definitions| {
            check_agreement(key, &definitions)?;
            let Definition { owner, mut options } = definitions.remove(0);
            let [kind] = &options.clone().split().into_keys().collect::<Vec<_>>()[..] else {
                return Err(options.invalid("", "a middleware has one type; join several with a chain"));
            };
            if key.protocol == "tcp" && !["ipallowlist", "ipwhitelist"].contains(&kind.as_str()) {
                return Err(options.invalid(kind, "unknown or unsupported middleware"));
            }
            let chain = options.switched(kind, |options| match kind.as_str() {
                "chain" => compiler.chain(key.protocol, &options.words("middlewares"), owner),
                // `harmless` has warned that they do nothing.
                "contenttype" | "grpcweb" => Ok(Vec::new()),
                _ => Ok(vec![Arc::new(Middleware::read(kind, options, &mut (compiler, owner))?)]),
            });
            chain.map(Option::unwrap_or_default)
        });
        self.middlewares.insert(key.clone(), built.clone());
        built
    }
}

impl<'a> References for (&mut Compiler<'a>, Owner<'a>) {
    fn service(&mut self, name: &str) -> Result<usize> {
        self.0.named_service("http", name, self.1)
    }

    fn service_at(&mut self, url: &Uri, transport: Transport) -> Result<usize> {
        let server = self.0.server_at(url, self.1, Arc::new(transport))?;
        let name = format!("{url}@{}", super::name_of(self.1));
        Ok(self.0.add_service(name, ServiceKind::Balancer(Balancer { servers: vec![server], ..Balancer::default() })))
    }

    fn files(&self) -> &Files {
        self.0.files
    }

    fn warn(&mut self, text: String) {
        self.0.warn(self.1, text);
    }
}
