//! Restricts which images a user with the role `operator` may build, load, tag or remove. An operator may change only
//! certain stacks. [`ImageRights`] has the rules.

use std::collections::BTreeSet;

use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use skep_access::ImageRights;
use skep_builder::{Builder, ImageRules};
use skep_image::NameCheck;
use skep_model::admin::access::Role;
use skep_model::containers::reference::Reference;
use skep_model::deploys::stack::previews::Preview;
use skep_node::Node;

use crate::auth::Caller;
use crate::error::{ApiError, Result};
use crate::state::ServerState;

/// Header with the operator for whom a manager forwards a build.
const TENANT: &str = "x-skep-tenant";

/// The caller of a route for images that is open to operators. Its handler must reach images only through this.
pub(crate) struct ImageCaller {
    state: ServerState,
    /// `None` for an admin or the host's owner, who may do everything.
    operator: Option<Operator>,
}

#[derive(Clone)]
struct Operator {
    /// The caller's name and role. A caller whose role changes does not keep its build cache.
    identity: String,
    stacks: BTreeSet<String>,
    /// `None` for a forwarded build, whose names the manager has checked against the swarm's services.
    node: Option<Node>,
}

impl FromRequestParts<ServerState> for ImageCaller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &ServerState) -> Result<Self> {
        // It can only take rights away from the host's owner.
        if parts.extensions.get::<Caller>().is_none()
            && let Some(header) = parts.headers.get(TENANT)
        {
            let tenant = serde_json::from_slice(header.as_bytes());
            let (identity, stacks) = tenant.map_err(|_| ApiError::invalid(format!("invalid header {TENANT}")))?;
            return Ok(Self { state: state.clone(), operator: Some(Operator { identity, stacks, node: None }) });
        }
        let caller = parts.extensions.get::<Caller>();
        let (name, role) = caller.map_or(("", &Role::Admin), |caller| (caller.name.as_str(), &caller.role));
        Ok(Self::new(state, name, role))
    }
}

impl ImageCaller {
    pub(crate) fn new(state: &ServerState, name: &str, role: &Role) -> Self {
        let stacks = match role {
            Role::Admin => None,
            Role::Operator(stacks) => Some(stacks.clone()),
            Role::ReadOnly => Some(BTreeSet::new()),
        };
        // Previews come and go, and must not cost the cache.
        let lasting = match (role, state.node().view()) {
            (Role::Operator(stacks), Ok(view)) => {
                let is_lent = |stack: &String| {
                    view.get::<Preview>(stack).is_some()
                        && view.role_has_stack(&Role::Operator(stacks - &[stack.clone()].into()), stack)
                };
                Role::Operator(stacks.iter().filter(|stack| !is_lent(stack)).cloned().collect())
            }
            _ => role.clone(),
        };
        let identity = format!("{name} ({lasting})");
        let operator = stacks.map(|stacks| Operator { identity, stacks, node: Some(state.node().clone()) });
        Self { state: state.clone(), operator }
    }

    pub(crate) fn builder(&self) -> Builder {
        match &self.operator {
            Some(operator) => self.state.builder().for_tenant(&operator.identity, Box::new(operator.clone())),
            None => self.state.builder().clone(),
        }
    }

    /// Makes the node that gets this request apply the caller's rights.
    pub(crate) fn hand_over(&self, request: &mut Request) -> Result<()> {
        let Some(operator) = &self.operator else { return Ok(()) };
        for (name, value) in form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes()) {
            match &*name {
                "t" => self.may_name(&value)?,
                "outputs" => return Err(ApiError::forbidden("outputs on another node need the role admin")),
                _ => {}
            }
        }
        let tenant = serde_json::json!([operator.identity, operator.stacks]).to_string();
        request
            .headers_mut()
            .insert(TENANT, tenant.try_into().map_err(|_| ApiError::invalid("the caller's name is invalid"))?);
        Ok(())
    }

    /// Returns the check of the names in an archive.
    pub(crate) fn name_check(self) -> Option<Box<NameCheck>> {
        let operator = self.operator?;
        Some(Box::new(move |name| operator.may_name(name)))
    }

    /// Checks a name that the request gives to an image, or takes from it.
    pub(crate) fn may_name(&self, name: &str) -> Result<()> {
        self.check(name, |rights, name| rights.may_name(name))
    }

    /// Checks the name of a stored image that the request reads.
    pub(crate) fn may_read(&self, name: &str) -> Result<()> {
        self.check(name, |rights, name| rights.owns(name))
    }

    fn check(&self, name: &str, rule: fn(&ImageRights<'_>, &Reference) -> Result<(), String>) -> Result<()> {
        let Some(operator) = &self.operator else { return Ok(()) };
        let name = name.parse::<Reference>().map_err(|error| ApiError::invalid(error.to_string()))?;
        let verdict = operator.ask(|rights| rule(rights, &name));
        verdict.map_err(|reason| ApiError::forbidden(format!("{} may not do this: {reason}", operator.identity)))
    }
}

impl Operator {
    /// Uses the swarm's present state, since a build can take long.
    fn ask<T>(&self, question: impl FnOnce(&ImageRights<'_>) -> Result<T, String>) -> Result<T, String> {
        let view =
            self.node.as_ref().map(Node::view).transpose().map_err(|error| error.to_string())?.unwrap_or_default();
        question(&ImageRights { stacks: &self.stacks, view: &view })
    }
}

impl ImageRules for Operator {
    fn may_name(&self, name: &Reference) -> Result<(), String> {
        self.ask(|rights| rights.may_name(name))
    }

    fn may_read_stored(&self, name: &Reference) -> Result<bool, String> {
        self.ask(|rights| rights.may_read_stored(name))
    }
}
