//! The type that declares an API route: everything that the server must know about the route, apart from what its
//! handler does.
//!
//! A route is made by [`get`], [`post`] and so on, which take the role that a caller needs. By default, a route is
//! served by this host and takes a body of at most [`JSON_BYTES`]. Its requests are written to the audit log, unless
//! everybody may use the route. The methods of [`Route`] change these defaults.

pub(crate) mod manual;
mod pattern;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use futures_util::future::BoxFuture;
use http::Method;
use percent_encoding::percent_decode_str;
pub(crate) use skep_access::Need;
use skep_api::ApiVersion;
use skep_api::redact::Redaction;
use skep_api::shape::Conversion;

use self::manual::Manual;
pub(crate) use self::manual::doc;
use crate::error::{ApiError, Result};
use crate::state::ServerState;

/// Default size limit of a body: the largest change that the swarm stores, if Go escapes each byte as in `\u003c`.
/// [`skep_api::body`] also limits the number of values.
pub(crate) const JSON_BYTES: usize = 6 * skep_model::MAX_BATCH_BYTES;
/// Size limit of the configuration of a container or volume, which only its host stores. `docker run` with a range of
/// all ports sends 10 MB.
pub(crate) const HOST_JSON_BYTES: usize = 16 << 20;
/// Size limit of a body with a few names and passwords. It is tight because signing in needs no credential.
pub(crate) const FORM_BYTES: usize = 20 << 10;

/// The other node, if any, to which a manager sends a request. A node accepts from a manager all routes but `Never`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forward {
    Never,
    /// The node in the prefix `/skep/nodes/NODE`. The variants below also accept that prefix.
    ToNamedNode,
    /// The node of the container in the path, which may also be named by its task's id.
    ToContainer,
    /// The same, but a task's id names nothing: `docker inspect TASK` first asks for a container, and must not find
    /// one, so that it goes on to the task.
    ToContainerNotTask,
    /// The node on which the exec in the path was created.
    ToExec,
}

type BoxedHandler = Box<dyn Fn(Request, ServerState) -> BoxFuture<'static, Response> + Send + Sync>;

pub(crate) struct Route {
    /// `None` is every method.
    pub(crate) method: Option<Method>,
    /// A [`pattern`]. Its first placeholder is the object that `need` and `forward` are about.
    pub(crate) path: &'static str,
    pub(crate) need: Need,
    /// Whether a request with a token or session gets a line in the audit log, beside the lines of its changes.
    pub(crate) is_audited: bool,
    /// For [`Need::AnyStack`]: the body names the objects, so only admission control can refuse an operator.
    pub(crate) names_objects_in_body: bool,
    pub(crate) forward: Forward,
    /// It changes nothing although it is no `GET`, so it is cancelled when its client leaves.
    pub(crate) only_reads: bool,
    /// The response names a new exec, whose node and owner must be remembered.
    pub(crate) creates_exec: bool,
    /// Removes from the response what the caller's role may not see.
    pub(crate) redaction: Option<Redaction>,
    /// The response is the log of the container in the path, which an operator gets only for a stack of the role.
    pub(crate) is_container_log: bool,
    /// The response has the values of containers, some of which may have become secret.
    pub(crate) shows_containers: bool,
    /// Converts the response for the client's API version.
    pub(crate) shape: fn(ApiVersion) -> Option<Conversion>,
    /// `None` for an upload that the handler passes on as it arrives.
    pub(crate) max_body_bytes: Option<usize>,
    /// Routes that Docker lacks must have one.
    #[cfg(test)]
    pub(crate) manual: Option<Manual>,
    handler: BoxedHandler,
}

macro_rules! constructors {
    ($($name:ident: $method:expr,)*) => {$(
        pub(crate) fn $name<T: 'static>(path: &'static str, need: Need, handler: impl Handler<T, ServerState>) -> Route {
            let handler = move |request, state| -> BoxFuture<'static, Response> {
                Box::pin(handler.clone().call(request, state))
            };
            Route::new($method, path, need, Box::new(handler))
        }
    )*};
}

constructors! {
    get: Some(Method::GET),
    head: Some(Method::HEAD),
    post: Some(Method::POST),
    put: Some(Method::PUT),
    delete: Some(Method::DELETE),
    any: None,
}

impl Route {
    fn new(method: Option<Method>, path: &'static str, need: Need, handler: BoxedHandler) -> Self {
        Self {
            method,
            path,
            need,
            is_audited: !matches!(need, Need::Nothing | Need::Read),
            names_objects_in_body: false,
            forward: Forward::Never,
            only_reads: false,
            creates_exec: false,
            redaction: None,
            is_container_log: false,
            shows_containers: false,
            shape: |_| None,
            max_body_bytes: Some(JSON_BYTES),
            #[cfg(test)]
            manual: None,
            handler,
        }
    }

    /// For frequent requests that change nothing and hand out no secret, and for those that write a line of their own.
    pub(crate) fn unaudited(self) -> Self {
        Self { is_audited: false, ..self }
    }

    pub(crate) fn names_objects_in_body(self) -> Self {
        Self { names_objects_in_body: true, ..self }
    }

    pub(crate) fn forward(self, forward: Forward) -> Self {
        Self { forward, ..self }
    }

    pub(crate) fn only_reads(self) -> Self {
        Self { only_reads: true, ..self }
    }

    pub(crate) fn creates_exec(self) -> Self {
        Self { creates_exec: true, ..self }
    }

    pub(crate) fn container_log(self) -> Self {
        Self { is_container_log: true, ..self }
    }

    pub(crate) fn shows_containers(self) -> Self {
        Self { shows_containers: true, ..self }
    }

    pub(crate) fn redact(self, redaction: Redaction) -> Self {
        Self { redaction: Some(redaction), ..self }
    }

    pub(crate) fn shape(self, shape: fn(ApiVersion) -> Option<Conversion>) -> Self {
        Self { shape, ..self }
    }

    pub(crate) fn body(self, max_bytes: usize) -> Self {
        Self { max_body_bytes: Some(max_bytes), ..self }
    }

    /// The body has no size limit. The handler must never hold it in memory.
    pub(crate) fn upload(self) -> Self {
        Self { max_body_bytes: None, ..self }
    }

    #[cfg_attr(not(test), expect(unused_variables))]
    pub(crate) fn manual(self, manual: Manual) -> Self {
        Self {
            #[cfg(test)]
            manual: Some(manual),
            ..self
        }
    }

    /// Returns how well the route fits a request, if it does. The greatest wins. A route for `GET` also serves `HEAD`.
    pub(crate) fn fit(&self, method: &Method, path: &str) -> Option<(usize, bool)> {
        let is_exact = self.method.as_ref() == Some(method);
        let is_served = is_exact || self.method.as_ref().is_none_or(|own| own == Method::GET && method == Method::HEAD);
        (is_served && pattern::captures(self.path, path).is_some()).then(|| (pattern::precision(self.path), is_exact))
    }

    /// Returns the decoded values of the path's placeholders.
    pub(crate) fn arguments(&self, path: &str) -> Result<Vec<String>> {
        let decode = |text| match percent_decode_str(text).decode_utf8() {
            Ok(decoded) => Ok(decoded.into_owned()),
            Err(_) => Err(ApiError::invalid("malformed request path: a name in it is not UTF-8")),
        };
        pattern::captures(self.path, path).into_iter().flatten().map(decode).collect()
    }

    /// Returns the name or id of the object that a request is about. A request that creates one has none.
    pub(crate) fn object(&self, path: &str) -> Result<Option<String>> {
        Ok(self.arguments(path)?.into_iter().next())
    }

    /// Returns `path` with `id` in place of its object.
    pub(crate) fn with_object(&self, path: &str, id: &str) -> Result<String> {
        pattern::with_first(self.path, path, id)
            .ok_or_else(|| ApiError::internal(format!("the route {} names no object", self.path)))
    }

    pub(crate) fn call(&'static self, mut request: Request, state: ServerState) -> BoxFuture<'static, Response> {
        request.extensions_mut().insert(self);
        (self.handler)(request, state)
    }
}
