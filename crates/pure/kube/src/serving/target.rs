//! Parses the method and URL of a Kubernetes API request into a `Target`: an operation, such as list or patch, and the
//! objects that the operation applies to.

use skep_access::kubernetes::Action;
use skep_kubeapi::{Resource, Status};
use skep_model::admin::access::Role;
use skep_store::View;

use super::filter::Filter;
use super::query::Query;
use crate::kind::Scope;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Get,
    List,
    Watch,
    Create,
    Update,
    Patch,
    Delete,
    DeleteCollection,
    Log,
    /// exec, attach or port-forward.
    Connect,
    /// A request for a pod, a Service or a node, with the verb that its method needs.
    Proxy(&'static str),
}

#[derive(Clone)]
pub struct Target {
    pub operation: Operation,
    pub resource: &'static Resource,
    /// Empty for all namespaces, and for a kind that has none.
    pub namespace: String,
    /// Empty for a collection, unless a field selector narrows it to one object.
    pub name: String,
    pub subresource: String,
    pub filter: Filter,
    /// Objects keep the values of their variables only in the namespaces that this role may change.
    pub reader: Role,
}

pub fn unknown_path() -> Status {
    Status::new(404, "NotFound", "the server could not find the requested resource")
}

pub fn wrong_method() -> Status {
    Status::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
}

impl Target {
    /// `path` is decoded. Returns `None` if it is above all resources, as those of discovery are.
    pub fn parse(view: &View, method: &str, path: &str, query: &Query) -> Result<Option<Self>, Status> {
        let segments = Vec::from_iter(path.trim_matches('/').split('/'));
        let (group, version, rest) = match &segments[..] {
            ["api", version, rest @ ..] if !rest.is_empty() => ("", *version, rest),
            ["apis", group, version, rest @ ..] if !rest.is_empty() => (*group, *version, rest),
            _ => return Ok(None),
        };
        // Older clients ask for a watch in the path.
        let (has_watch_prefix, rest) = match rest {
            ["watch", rest @ ..] => (true, rest),
            _ => (false, rest),
        };
        let (namespace, rest) = match rest {
            ["namespaces", namespace, rest @ ..] if !matches!(rest, [] | ["status" | "finalize"]) => (*namespace, rest),
            _ => ("", rest),
        };
        let (plural, name, subresource) = match *rest {
            [plural] => (plural, "", ""),
            [plural, name] => (plural, name, ""),
            [plural, address, "proxy", ..] => (plural, ProxyAddress::parse(address)?.name, "proxy"),
            [_, _, "ephemeralcontainers"] => return Err(refused("ephemeral containers", "kubectl exec")),
            [plural, name, subresource] => (plural, name, subresource),
            _ => return Err(unknown_path()),
        };
        let resource = crate::custom::find(view, group, version, plural).ok_or_else(unknown_path)?;
        let spans_namespaces = resource.is_namespaced && namespace.is_empty();
        let is_misplaced = (spans_namespaces && !name.is_empty()) || (!resource.is_namespaced && !namespace.is_empty());
        // The path that a proxy passes on may have empty segments.
        let passed_on = if subresource == "proxy" { rest.len() - 3 } else { 0 };
        let has_gap = segments[..segments.len() - passed_on].contains(&"");
        if is_misplaced || has_gap || !(subresource.is_empty() || resource.has_subresource(subresource)) {
            return Err(unknown_path());
        }
        let operation = match (method, name, subresource) {
            ("GET", _, "") if has_watch_prefix || query.flag("watch") => Operation::Watch,
            ("GET", "", _) => Operation::List,
            _ if has_watch_prefix || spans_namespaces => return Err(wrong_method()),
            ("GET", _, "" | "status" | "scale") => Operation::Get,
            (_, _, "proxy") => Operation::Proxy(verb_of(method)?),
            ("GET", _, "log") => Operation::Log,
            ("GET" | "POST", _, "exec" | "attach" | "portforward") => Operation::Connect,
            ("POST", "", _) | ("POST", _, "eviction" | "token") => Operation::Create,
            ("DELETE", "", _) => Operation::DeleteCollection,
            (_, "", _) => return Err(wrong_method()),
            ("DELETE", _, "") => Operation::Delete,
            ("PUT", _, "" | "status" | "scale") => Operation::Update,
            ("PATCH", _, "" | "status" | "scale") => Operation::Patch,
            _ => return Err(wrong_method()),
        };
        let filter = match operation {
            // The parameters are for the pod.
            Operation::Proxy(_) => Filter::parse(resource, &Query::default())?,
            _ => Filter::parse(resource, query)?,
        };
        let is_narrowed = name.is_empty() && matches!(operation, Operation::List | Operation::Watch);
        let name = filter.name().filter(|_| is_narrowed).unwrap_or(name).to_owned();
        let [namespace, subresource] = [namespace, subresource].map(str::to_owned);
        Ok(Some(Self { operation, resource, namespace, name, subresource, filter, reader: Role::ReadOnly }))
    }

    pub fn action(&self) -> Action {
        let verb = match self.operation {
            Operation::Get | Operation::Log => "get",
            Operation::List => "list",
            Operation::Proxy(verb) => verb,
            Operation::Watch => "watch",
            // A WebSocket begins with a GET, but the right to read must not open a shell.
            Operation::Create | Operation::Connect => "create",
            Operation::Update => "update",
            Operation::Patch => "patch",
            Operation::Delete => "delete",
            Operation::DeleteCollection => "deletecollection",
        };
        let is_namespace = self.resource.group.is_empty() && self.resource.plural == "namespaces";
        Action {
            verb: verb.to_owned(),
            group: self.resource.group.to_owned(),
            resource: self.resource.plural.to_owned(),
            subresource: self.subresource.clone(),
            // The roles in a namespace also decide about the namespace itself.
            namespace: if is_namespace { self.name.clone() } else { self.namespace.clone() },
            name: self.name.clone(),
        }
    }

    pub fn scope(&self) -> Scope<'_> {
        Scope {
            namespace: Some(self.namespace.as_str()).filter(|namespace| !namespace.is_empty()),
            name: Some(self.name.as_str()).filter(|name| !name.is_empty()),
        }
    }
}

/// The name in the URL of a proxy: `NAME`, `NAME:PORT` or `SCHEME:NAME:PORT`.
pub struct ProxyAddress<'a> {
    pub is_https: bool,
    pub name: &'a str,
    /// A number or a name. It is empty for the default.
    pub port: &'a str,
}

impl<'a> ProxyAddress<'a> {
    pub fn parse(text: &'a str) -> Result<Self, Status> {
        let invalid = || Status::bad_request(format!("invalid name {text:?}: use NAME, NAME:PORT or https:NAME:PORT"));
        let (is_https, name, port) = match Vec::from_iter(text.split(':'))[..] {
            [name] => (false, name, ""),
            [name, port] | ["" | "http", name, port] => (false, name, port),
            ["https", name, port] => (true, name, port),
            _ => return Err(invalid()),
        };
        if name.is_empty() { Err(invalid()) } else { Ok(Self { is_https, name, port }) }
    }
}

fn verb_of(method: &str) -> Result<&'static str, Status> {
    match method {
        "GET" | "HEAD" | "OPTIONS" => Ok("get"),
        "POST" => Ok("create"),
        "PUT" => Ok("update"),
        "PATCH" => Ok("patch"),
        "DELETE" => Ok("delete"),
        _ => Err(wrong_method()),
    }
}

fn refused(what: &str, instead: &str) -> Status {
    Status::bad_request(format!("skep does not serve {what}: use `{instead}`"))
}
