//! Checks whether an RBAC rule allows an action or a URL.

use std::fmt;

use skep_model::kubernetes::rbac::AccessRule;

pub(super) const ANY: &str = "*";

/// The verb and the target of a request. An empty `namespace` or `name` means all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Action {
    pub verb: String,
    pub group: String,
    pub resource: String,
    pub subresource: String,
    pub namespace: String,
    pub name: String,
}

impl Action {
    /// Such as `pods` or `pods/log`.
    pub(crate) fn path(&self) -> String {
        if self.subresource.is_empty() {
            self.resource.clone()
        } else {
            format!("{}/{}", self.resource, self.subresource)
        }
    }

    pub(super) fn is_allowed_by(&self, rule: &AccessRule) -> bool {
        let has_subresource = !self.subresource.is_empty() && has(&rule.resources, &format!("*/{}", self.subresource));
        let has_resource = has_subresource || has(&rule.resources, &self.path());
        let has_name = rule.names.is_empty() || (!self.name.is_empty() && rule.names.contains(&self.name));
        has(&rule.verbs, &self.verb) && has(&rule.groups, &self.group) && has_resource && has_name
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} resource {:?} in API group {:?} ", self.verb, self.path(), self.group)?;
        match self.namespace.as_str() {
            "" => f.write_str("at the cluster scope"),
            namespace => write!(f, "in the namespace {namespace:?}"),
        }
    }
}

fn has(listed: &[String], wanted: &str) -> bool {
    listed.iter().any(|word| word == wanted || word == ANY)
}

/// Makes a rule about paths such as `/metrics`. It has no groups, so it matches no action in any release.
pub fn rule_about_urls(verbs: Vec<String>, paths: Vec<String>) -> AccessRule {
    AccessRule { verbs, resources: paths, ..AccessRule::default() }
}

pub fn is_about_urls(rule: &AccessRule) -> bool {
    rule.groups.is_empty()
}

pub(super) fn allows_url(rule: &AccessRule, verb: &str, path: &str) -> bool {
    let covers =
        |listed: &String| listed == path || listed.strip_suffix(ANY).is_some_and(|start| path.starts_with(start));
    allows_everything(rule) || (is_about_urls(rule) && has(&rule.verbs, verb) && rule.resources.iter().any(covers))
}

pub(super) fn allows_everything(rule: &AccessRule) -> bool {
    let has_any = |words: &[String]| words.iter().any(|word| word == ANY);
    has_any(&rule.verbs) && has_any(&rule.groups) && has_any(&rule.resources) && rule.names.is_empty()
}

/// Lists all that a rule allows. A `*` stays one, so that only another `*` covers it.
pub(super) fn actions_of<'a>(rule: &'a AccessRule, namespace: &'a str) -> impl Iterator<Item = Action> + 'a {
    // A rule with an empty list allows nothing, however long the other lists are.
    let verbs = rule.verbs.iter().filter(|_| !rule.resources.is_empty());
    let pairs = verbs.flat_map(|verb| rule.groups.iter().map(move |group| (verb, group)));
    let triples = pairs.flat_map(|(verb, group)| rule.resources.iter().map(move |path| (verb, group, path)));
    triples.flat_map(move |(verb, group, path)| {
        let (resource, subresource) = path.split_once('/').unwrap_or((path, ""));
        let names = rule.names.iter().cloned().chain(rule.names.is_empty().then(String::new));
        names.map(move |name| Action {
            verb: verb.clone(),
            group: group.clone(),
            resource: resource.to_owned(),
            subresource: subresource.to_owned(),
            namespace: namespace.to_owned(),
            name,
        })
    })
}

/// Lists the pairs of verb and path that a rule about URLs allows.
pub(super) fn urls_of(rule: &AccessRule) -> impl Iterator<Item = (&str, &str)> {
    rule.verbs.iter().flat_map(|verb| rule.resources.iter().map(|path| (verb.as_str(), path.as_str())))
}
