//! Which stacks define the name of a middleware, and which use it. This is read from labels without compiling them, so
//! it also serves for services that are not deployed yet. A stack that uses a name without defining it *borrows* it.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::services::service::ServiceSpec;
use skep_model::{Labels, STACK_LABEL};

use crate::options::Options;

pub(crate) const DEFINITIONS: &str = "traefik.http.middlewares";
pub(crate) const GUARD_TYPES: [&str; 5] = ["basicauth", "digestauth", "forwardauth", "ipallowlist", "ipwhitelist"];
const REDIRECT_TYPES: [&str; 2] = ["redirectscheme", "redirectregex"];
/// These name a service or a middleware, so the same text means something else in another stack.
const REFERRING_TYPES: [&str; 3] = ["chain", "errors", "forwardauth"];

/// Where labels stand. Services without a stack are in the stack with the empty name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Stack(String),
    Settings,
}

impl Place {
    fn of(spec: &ServiceSpec) -> Self {
        Self::Stack(spec.labels.get(STACK_LABEL).cloned().unwrap_or_default())
    }

    fn describe(&self) -> String {
        match self {
            Self::Stack(name) if name.is_empty() => "a service without a stack".to_owned(),
            Self::Stack(name) => format!("the stack {name}"),
            Self::Settings => "the proxy's settings".to_owned(),
        }
    }
}

struct Definition {
    options: Options,
    types: BTreeSet<String>,
    /// The middlewares of a chain.
    members: Vec<String>,
}

#[derive(Default)]
struct Name {
    definitions: BTreeMap<Place, Definition>,
    /// The places in which a router, a chain or an entry point has the name.
    users: BTreeSet<Place>,
    /// Those of the users that prefer a definition in labels to one in the settings.
    users_of_labels: BTreeSet<Place>,
}

impl Name {
    /// Returns the definition that counts in this place. Of several foreign ones, it is the first.
    fn meant_in(&self, place: &Place) -> Option<&Definition> {
        self.definitions.get(place).or_else(|| self.definitions.values().next())
    }

    /// Returns two stacks whose definitions differ, so that nobody can borrow the name.
    fn rivals(&self) -> Option<(&Place, &Place)> {
        let mut in_labels = self.definitions.iter().filter(|(place, _)| **place != Place::Settings);
        let (one, first) = in_labels.next()?;
        let (other, _) = in_labels.find(|(_, other)| !are_interchangeable(&first.options, &other.options))?;
        Some((one, other))
    }

    /// Returns a place that would get a definition in labels from elsewhere.
    fn borrower(&self) -> Option<&Place> {
        let in_settings = self.definitions.contains_key(&Place::Settings);
        let users = if in_settings { &self.users_of_labels } else { &self.users };
        users.iter().find(|user| **user == Place::Settings || !self.definitions.contains_key(user))
    }
}

/// A service's use of another stack's middleware.
#[derive(PartialEq, Eq)]
pub struct Loan {
    pub says: String,
    /// True if several stacks define it differently, so that the route cannot work.
    pub is_ambiguous: bool,
}

pub struct MiddlewareNames(BTreeMap<String, Name>);

/// Whether two stacks' definitions do the same to a request.
pub(crate) fn are_interchangeable(one: &Options, other: &Options) -> bool {
    one == other && !one.clone().split().keys().any(|own| REFERRING_TYPES.contains(&own.as_str()))
}

pub(crate) fn is_list_of_middlewares(key: &str) -> bool {
    key.to_lowercase().ends_with(".middlewares")
}

/// A middleware's name without its provider. Settings have hyphens for dots.
pub(crate) fn plain_name(reference: &str) -> String {
    reference.split('@').next().unwrap_or_default().trim().to_lowercase().replace('.', "-")
}

impl MiddlewareNames {
    pub(crate) fn new<'a>(settings: &Labels, specs: impl IntoIterator<Item = &'a ServiceSpec>) -> Self {
        let mut names = Self(BTreeMap::new());
        names.add(&Place::Settings, settings, "http.middlewares");
        for spec in specs {
            names.add(&Place::of(spec), &spec.labels, DEFINITIONS);
        }
        names
    }

    fn add(&mut self, place: &Place, labels: &Labels, section: &str) {
        for (name, options) in Options::new(labels).named(section) {
            let types = options.clone().split().into_keys().collect();
            let members = options.clone().words("chain.middlewares");
            let definitions = &mut self.0.entry(plain_name(&name)).or_default().definitions;
            definitions.insert(place.clone(), Definition { options, types, members });
        }
        let lists = labels.iter().filter(|(key, _)| is_list_of_middlewares(key));
        for reference in lists.flat_map(|(_, list)| list.split(',')) {
            let name = self.0.entry(plain_name(reference)).or_default();
            name.users.insert(place.clone());
            let prefers_labels = match reference.trim().split_once('@') {
                Some((_, provider)) => !provider.eq_ignore_ascii_case("file"),
                None => *place != Place::Settings,
            };
            if prefers_labels {
                name.users_of_labels.insert(place.clone());
            }
        }
    }

    pub(crate) fn seen_by(&self, spec: &ServiceSpec) -> SeenByStack<'_> {
        SeenByStack { names: self, place: Place::of(spec) }
    }

    /// Says why the service may not define a middleware: another stack borrows that name from elsewhere, and would get
    /// another middleware or none. `self` has the service already, and `before` is the swarm without this change.
    pub fn displaced_by(&self, spec: &ServiceSpec, before: &Self) -> Option<String> {
        let place = Place::of(spec);
        Options::new(&spec.labels).named(DEFINITIONS).into_iter().find_map(|(text, options)| {
            let (name, earlier) = (self.0.get(&plain_name(&text))?, before.0.get(&plain_name(&text))?);
            let borrower = name.borrower()?;
            let own_earlier = earlier.definitions.get(&place);
            if earlier.rivals().is_some() || own_earlier.is_some_and(|own| own.options == options) {
                return None;
            }
            // Labels go before the settings, so a stack that has the name already takes nothing from them.
            let is_rival = |other: &Place| *other != place && (*other != Place::Settings || own_earlier.is_none());
            let mut rivals = name.definitions.iter().filter(|(other, _)| is_rival(other));
            let (lender, _) = rivals.find(|(_, other)| !are_interchangeable(&other.options, &options))?;
            Some(format!(
                "the service {} defines the middleware {text}, but {} uses that of {}. Give this one another name",
                spec.name,
                borrower.describe(),
                lender.describe()
            ))
        })
    }

    /// Returns the middlewares that the service uses, and that only other stacks define.
    pub fn borrowed_by(&self, spec: &ServiceSpec) -> Vec<Loan> {
        let lists = spec.labels.iter().filter(|(key, _)| is_list_of_middlewares(key));
        let used = BTreeSet::from_iter(lists.flat_map(|(_, list)| list.split(',')).map(plain_name));
        let loans = used.into_iter().filter_map(|text| {
            let (name, service) = (self.0.get(&text)?, &spec.name);
            if name.definitions.contains_key(&Place::of(spec)) || name.definitions.contains_key(&Place::Settings) {
                return None;
            }
            let lender = name.definitions.keys().next()?.describe();
            let says = match name.rivals() {
                None => format!("{service} uses the middleware {text} of {lender}, and answers 404 once that is gone"),
                Some((_, rival)) => format!(
                    "{service} uses the middleware {text}, which {lender} and {} define differently. Define it in this \
                     stack",
                    rival.describe()
                ),
            };
            Some(Loan { says, is_ambiguous: name.rivals().is_some() })
        });
        loans.collect()
    }
}

/// The middlewares that names mean in one stack.
pub(crate) struct SeenByStack<'a> {
    names: &'a MiddlewareNames,
    place: Place,
}

impl SeenByStack<'_> {
    fn definition(&self, reference: &str) -> Option<&Definition> {
        self.names.0.get(&plain_name(reference))?.meant_in(&self.place)
    }

    pub(crate) fn is_defined(&self, reference: &str) -> bool {
        self.definition(reference).is_some()
    }

    /// Whether this stack, or one that borrows from it, has a use for its middleware.
    pub(crate) fn is_used(&self, reference: &str) -> bool {
        let name = self.names.0.get(&plain_name(reference));
        name.is_some_and(|name| name.users.contains(&self.place) || name.borrower().is_some())
    }

    /// Returns the name of a middleware, and those of the members of a chain.
    fn members(&self, reference: &str) -> BTreeSet<String> {
        let (mut pending, mut names) = (vec![plain_name(reference)], BTreeSet::new());
        while let Some(name) = pending.pop() {
            let members = self.definition(&name).into_iter().flat_map(|definition| &definition.members);
            if names.insert(name) {
                pending.extend(members.map(|member| plain_name(member)));
            }
        }
        names
    }

    /// Returns the types of those middlewares. An unknown name has `None`.
    fn types(&self, reference: &str) -> Vec<Option<&str>> {
        let of_name = |name: String| match self.definition(&name) {
            Some(definition) => Vec::from_iter(definition.types.iter().map(|own| Some(own.as_str()))),
            None => vec![None],
        };
        self.members(reference).into_iter().flat_map(of_name).collect()
    }

    /// Whether a request that passes the middlewares `passed` has missed a known guard among `wanted`.
    pub(crate) fn misses(&self, passed: &[String], wanted: &[&str]) -> bool {
        let passed = BTreeSet::from_iter(passed.iter().flat_map(|reference| self.members(reference)));
        let missed = wanted.iter().flat_map(|reference| self.members(reference)).filter(|name| !passed.contains(name));
        let mut types = missed.filter_map(|name| self.definition(&name)).flat_map(|definition| &definition.types);
        types.any(|own| GUARD_TYPES.contains(&own.as_str()))
    }

    /// A middleware that is not deployed yet may be a guard.
    pub(crate) fn is_guard(&self, reference: &str) -> bool {
        self.types(reference).iter().any(|own| own.is_none_or(|own| GUARD_TYPES.contains(&own)))
    }

    pub(crate) fn is_redirect(&self, reference: &str) -> bool {
        self.types(reference).iter().flatten().any(|own| REDIRECT_TYPES.contains(own))
    }
}
