//! Admits a request by its caller's role, and writes it to the audit log. The crate `access` has the rules; this module
//! finds the objects that they are about, and decodes bodies as the routes do.

use axum::body::Body;
use axum::extract::Request;
use skep_access::{Need, Operator};
use skep_api::body::Body as _;
use skep_api::container::ExecCreate;
use skep_api::network::{CreateRequest, CreateSpec};
use skep_api::secret::BlobSpec;
use skep_model::Labels;
use skep_model::access::Role;
use skep_model::service::ServiceSpec;
use skep_node::NodeError;

use crate::auth::Caller;
use crate::error::{ApiError, Result};
use crate::extract::{Params, read_body, registry_auth_text, set_object};
use crate::remote::{self, OnNode};
use crate::route::Route;
use crate::state::ServerState;

/// Returns the request to serve. An operator's has the full id of the object that was checked in place of its name.
pub(crate) async fn admit(
    state: &ServerState,
    caller: &Caller,
    route: &Route,
    mut request: Request,
) -> Result<Request> {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let need = route.need;
    let verdict = match (&caller.role, need) {
        (_, Need::Nothing | Need::Read) => Ok(()),
        (Role::Admin, _) | (Role::Operator(_), Need::AnyStack) => Ok(()),
        (_, Need::Admin) => Err(ApiError::forbidden("it needs the role admin")),
        (Role::ReadOnly, _) => Err(ApiError::forbidden("it needs the role operator or admin")),
        (Role::Operator(stacks), _) => {
            let mut body = bytes::Bytes::new();
            if method == "POST" && need != Need::Exec {
                body = read_body(std::mem::take(request.body_mut())).await?;
                *request.body_mut() = Body::from(body.clone());
            }
            let operator = Operator { stacks, view: &state.node().view()? };
            Check { state, operator, route, request: &mut request, body: &body }.run(caller)
        }
    };
    if let Err(mut error) = verdict {
        if error.status == 403 {
            let action = format!("{method} {}", uri.path());
            error.message = format!("{} ({}) may not {action:.200}: {}", caller.name, caller.role, error.message);
            tracing::info!(reason = error.message, "request refused");
        }
        return Err(error);
    }
    if route.is_audited {
        state.node().audit().note("request", &describe(state, &request));
    }
    Ok(request)
}

/// The request for the audit log, with names for the ids that will be gone by the time somebody reads it.
fn describe(state: &ServerState, request: &Request) -> String {
    let (node, path, query) = (state.node(), request.uri().path(), Params::of(request.uri()));
    let container = path.split('/').skip_while(|segment| *segment != "containers").nth(1);
    let task = container.and_then(|it| node.task_of_container(it).ok()?).map(|task| task.slot_name());
    let host =
        request.extensions().get().and_then(|OnNode(it)| node.node_inspect(it).ok()).map(|it| it.description.hostname);
    let details = [
        ("task", task.as_deref()),
        ("node", host.as_deref()),
        ("path", Some(query.text("path"))),
        ("port", Some(query.text("port"))),
    ];
    let details =
        details.iter().filter_map(|(key, value)| Some(format!(" {key}={}", value.filter(|it| !it.is_empty())?)));
    format!("{} {path}{}", request.method(), String::from_iter(details))
}

fn allow(verdict: Result<(), String>) -> Result<()> {
    verdict.map_err(ApiError::forbidden)
}

/// The check of one request of an operator.
struct Check<'a> {
    state: &'a ServerState,
    operator: Operator<'a>,
    route: &'a Route,
    request: &'a mut Request,
    body: &'a [u8],
}

impl Check<'_> {
    fn run(mut self, caller: &Caller) -> Result<()> {
        let view = self.operator.view;
        let object = self.route.object(self.request.uri().path())?;
        match (self.route.need, object.as_deref()) {
            (Need::Service, None) => {
                let spec = self.service_spec()?;
                allow(self.operator.may_run(&spec).and(self.operator.owns_name(&spec.name)))
            }
            (Need::Service, Some(reference)) => self.service(reference),
            (Need::Secret, None) | (Need::Config, None) => self.blob(true),
            (Need::Secret, Some(reference)) => {
                let secret = view.find_secret(reference).map_err(NodeError::from)?;
                allow(self.operator.may_label(&secret.labels))?;
                self.existing(secret.id.as_str(), &secret.labels).and_then(|()| self.blob(false))
            }
            (Need::Config, Some(reference)) => {
                let config = view.find_config(reference).map_err(NodeError::from)?;
                self.existing(config.id.as_str(), &config.labels).and_then(|()| self.blob(false))
            }
            (Need::Network, None) => match CreateRequest::decode(self.body)?.into_spec()? {
                CreateSpec::Swarm(spec) => allow(self.operator.may_create_network(&spec)),
                CreateSpec::Local(_) => Err(ApiError::forbidden("only an admin may create a network of one host")),
            },
            (Need::Network, Some(reference)) => {
                let network = view.find_network(reference).map_err(NodeError::from)?;
                self.existing(network.id.as_str(), &network.spec.labels)
            }
            (Need::Container, Some(reference)) => self.container(reference),
            (Need::Volume, Some(name)) => allow(self.operator.owns_name(name)),
            (Need::Exec, Some(id)) if remote::recall_exec(self.state.exec_owners(), id).as_ref() == Some(caller) => {
                self.request.extensions_mut().remove::<OnNode>();
                Ok(())
            }
            (Need::Exec, _) => Err(ApiError::forbidden("the caller did not create it")),
            _ => Err(ApiError::forbidden("it needs the role admin")),
        }
    }

    /// Checks the object in the path, and puts its id there.
    fn existing(&mut self, id: &str, labels: &Labels) -> Result<()> {
        allow(self.operator.owns(labels))?;
        set_object(self.route, self.request, id)
    }

    fn service_spec(&self) -> Result<ServiceSpec> {
        let mut spec = skep_api::service::ServiceSpec::decode(self.body)?.try_into()?;
        crate::routes::networks::resolve_predefined(self.state, &mut spec).map(|()| spec)
    }

    fn service(&mut self, reference: &str) -> Result<()> {
        let service = self.operator.view.find_service(reference).map_err(NodeError::from)?;
        self.existing(service.id.as_str(), &service.spec.labels)?;
        if self.request.method() == "DELETE" {
            return Ok(());
        }
        let query = Params::of(self.request.uri());
        let previous = service.previous_spec.as_deref().unwrap_or(&service.spec);
        // A later version would not be the one that is checked here.
        if query.number("version")? > Some(service.meta.version) {
            return Err(NodeError::OutOfSequence.into());
        }
        if !query.text("rollback").is_empty() {
            return allow(self.operator.may_run(previous));
        }
        let spec = self.service_spec()?;
        if registry_auth_text(self.request.headers())?.is_empty() {
            let from = if query.text("registryAuthFrom") == "previous-spec" { previous } else { &service.spec };
            allow(Operator::may_inherit_credentials(&spec, from))?;
        }
        allow(self.operator.may_run(&spec))
    }

    /// Checks the body of a request about a secret or config.
    fn blob(&self, is_new: bool) -> Result<()> {
        if self.request.method() == "DELETE" {
            return Ok(());
        }
        let blob = BlobSpec::decode(self.body)?.into_parts()?;
        allow(self.operator.may_label(&blob.labels))?;
        if is_new { allow(self.operator.owns_name(&blob.name)) } else { Ok(()) }
    }

    /// Checks the container's service, and sends the request to exactly this container on its node.
    fn container(&mut self, reference: &str) -> Result<()> {
        let task = self.state.node().task_of_container(reference)?;
        let found = task.as_ref().and_then(|task| {
            Some((
                self.operator.view.service(&task.service_id)?,
                task.node_id.as_ref()?,
                task.status.container.as_ref()?,
            ))
        });
        let (service, node_id, container) =
            found.ok_or_else(|| ApiError::forbidden("it is not the container of a task"))?;
        allow(self.operator.owns(&service.spec.labels))?;
        if self.route.creates_exec && ExecCreate::decode(self.body)?.privileged {
            return Err(ApiError::forbidden("--privileged needs the role admin"));
        }
        self.request.extensions_mut().insert(OnNode(node_id.to_string()));
        remote::set_container(self.route, self.request, &container.container_id)
    }
}
