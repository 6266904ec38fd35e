//! Routes of the main API that support the Kubernetes API. They serve `skep kubeconfig`, and the requests that managers
//! send to a pod's host.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_api::settings::KubernetesApi;

use crate::error::{ApiError, Result};
use crate::kubernetes::on_host;
use crate::route::{Forward, Need, Route, doc, get, post};
use crate::state::ServerState;

/// Time that the port gets to open after a change of the settings.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/kubernetes", Need::Read, describe)
            .manual(doc("Returns where this manager serves the Kubernetes API.").returns::<KubernetesApi>()),
        post(on_host::PATH, Need::Admin, on_host::serve).forward(Forward::ToNamedNode).manual(
            doc("Serves kubectl's logs, exec, attach or port-forward for a container here. Managers call it.")
                .status(101),
        ),
    ]
}

async fn describe(State(state): State<ServerState>) -> Result<Json<KubernetesApi>> {
    let off = |why: &str| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("the Kubernetes API is off: {why}"));
    let port = skep_access::kubernetes_port(&state.node().view()?.settings());
    let port = port.ok_or_else(|| off("switch it on with `skep settings set kubernetes.enabled=true`"))?;
    let mut served = state.kubernetes_port().subscribe();
    if tokio::time::timeout(OPEN_TIMEOUT, served.wait_for(|served| *served == Some(Ok(port)))).await.is_err() {
        let reason = served.borrow().clone().and_then(Result::err);
        return Err(off(reason.as_deref().unwrap_or("this host has not opened its port")));
    }
    let root = state.node().swarm_inspect()?.root_ca;
    let authority = root.cert_pem + root.rotation.as_ref().map_or("", |next| &next.cert_pem);
    Ok(Json(KubernetesApi { address: state.node().info().node_addr, port, authority }))
}
