//! Finds the definition that a name in a label means. A stack's own middleware wins over its namesakes in other stacks.
//! The names of routers and services belong to the whole swarm, and [`crate::claims`] keeps stacks from sharing them.

use super::{Compiler, OBJECT_PROVIDER, Owner, is_guest, name_of, provider_of};
use crate::Result;
use crate::middleware_names::are_interchangeable;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Router,
    Middleware,
    Service,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) kind: Kind,
    /// `http` or `tcp`.
    pub(super) protocol: &'static str,
    /// With its provider: `web@swarm`, or `web@file` from the settings.
    pub(super) name: String,
    /// The stack of a middleware in labels. It is empty for all else.
    stack: String,
}

impl Key {
    pub(super) fn new(kind: Kind, protocol: &'static str, name: String, owner: Owner<'_>) -> Self {
        let stack = match owner {
            Some(service) if kind == Kind::Middleware && service.routes.is_none() => service.stack.clone(),
            _ => String::new(),
        };
        Self { kind, protocol, name, stack }
    }

    fn is_namesake_of(&self, other: &Self) -> bool {
        (self.kind, self.protocol, &self.name) == (other.kind, other.protocol, &other.name)
    }
}

impl Compiler<'_> {
    /// Looks in the provider that the reference means, and then in the other one: what stood in the labels of a deleted
    /// Traefik service may have moved to the settings.
    pub(super) fn find(&self, kind: Kind, protocol: &'static str, reference: &str, from: Owner<'_>) -> Result<Key> {
        let exact = Key::new(kind, protocol, format!("{}@{}", reference.to_lowercase(), provider_of(from)), from);
        if from.is_some() && self.definitions.contains_key(&exact) {
            return Ok(exact);
        }
        // Names in Traefik's files may have dots, which the keys of settings have as hyphens.
        let lower = reference.to_lowercase().replace('.', "-");
        let (name, provider) = lower.split_once('@').unwrap_or((&lower, provider_of(from)));
        let noun = if kind == Kind::Service { "service" } else { "middleware" };
        let providers = match provider {
            OBJECT_PROVIDER => {
                let key = Key::new(kind, protocol, lower.clone(), None);
                let missing = || format!("there is no {noun} {reference}; create its object with kubectl");
                return if self.definitions.contains_key(&key) { Ok(key) } else { Err(self.missing(missing())) };
            }
            "file" => ["file", "swarm", "docker"],
            "docker" if provider_of(from) == "docker" => ["docker", "swarm", "file"],
            "swarm" | "docker" => ["swarm", "file", "docker"],
            _ => return Err(format!("{reference} is not supported")),
        };
        for provider in providers {
            if let Some(key) = self.in_any_stack(Key::new(kind, protocol, format!("{name}@{provider}"), from), from)? {
                return Ok(key);
            }
        }
        Err(self.missing(format!(
            "there is no {noun} {reference}; define it in a label or with \
             `skep settings set proxy.{protocol}.{noun}s.{name}.OPTION=VALUE`"
        )))
    }

    /// Returns the key itself if it is defined, and else the namesake on which all other stacks agree.
    fn in_any_stack(&self, own: Key, from: Owner<'_>) -> Result<Option<Key>> {
        let is_usable = |key: &Key| is_guest(from) || !self.definitions[key].iter().any(|one| is_guest(one.owner));
        if self.definitions.contains_key(&own) && is_usable(&own) {
            return Ok(Some(own));
        }
        let later = self.definitions.range(Key { stack: String::new(), ..own.clone() }..);
        let mut namesakes = later.take_while(|(key, _)| key.is_namesake_of(&own)).filter(|(key, _)| is_usable(key));
        let Some((key, first)) = namesakes.next() else { return Ok(None) };
        match namesakes.find(|(_, other)| !are_interchangeable(&first[0].options, &other[0].options)) {
            None => Ok(Some(key.clone())),
            Some((_, other)) => Err(format!(
                "{} could be that of {} or of {}; define it in this stack, or rename one",
                key.name,
                name_of(first[0].owner),
                name_of(other[0].owner)
            )),
        }
    }
}
