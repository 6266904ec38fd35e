//! API routes for the registry logins that the swarm keeps. Docker has no such routes.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use base64::prelude::{BASE64_URL_SAFE, Engine};
use serde_json::{Value, json};
use skep_access::{Intent, stack_of};
use skep_api::stack::{ChoreReply, LoginRow};
use skep_builder::ClassicRequest;
use skep_image::RegistryAuth;
use skep_model::admin::access::Role;
use skep_model::containers::reference::Reference;
use skep_model::containers::registry_login::RegistryLogin;
use skep_model::containers::secret::SecretBytes;

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Params, Path};
use crate::route::{Need, Route, delete, doc, get, post};
use crate::state::ServerState;

const MAX_LOGIN_BYTES: usize = 8 << 10;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/registries", Need::Read, list)
            .manual(doc("Lists the stored logins of registries, without their passwords.").returns::<Vec<LoginRow>>()),
        post("/skep/registries", Need::AnyStack, log_in).body(MAX_LOGIN_BYTES).manual(
            doc("Tries a login, and stores it for a stack or the swarm.").takes::<LoginRow>().returns::<ChoreReply>(),
        ),
        delete("/skep/registries/{name}", Need::AnyStack, log_out).manual(
            doc("Removes the stored login of a registry.")
                .query("stack", "Its stack; by default the swarm.")
                .returns::<ChoreReply>(),
        ),
    ]
}

fn as_json(registry: &str, login: &RegistryAuth) -> Value {
    json!({
        "username": login.username,
        "password": login.password,
        "serveraddress": registry,
        "identitytoken": login.identitytoken,
        "registrytoken": login.registrytoken,
    })
}

/// Returns a value of `X-Registry-Auth`.
pub(crate) fn encode(registry: &str, login: &RegistryAuth) -> SecretBytes {
    SecretBytes(BASE64_URL_SAFE.encode(as_json(registry, login).to_string()).into())
}

/// Gives a manager's build of a stack's image the stored logins that the request lacks.
pub(crate) fn with_stored_logins(state: &ServerState, role: &Role, mut build: ClassicRequest) -> ClassicRequest {
    let names =
        Vec::from_iter(build.query.get("t").into_iter().flatten().filter_map(|name| name.parse::<Reference>().ok()));
    let stack = names.iter().find_map(stack_of).filter(|stack| role.may_change(stack));
    let stored =
        stack.zip(state.node().view().ok()).map(|(stack, view)| view.registry_logins(stack)).unwrap_or_default();
    if !stored.is_empty() {
        let stored =
            stored.into_iter().filter_map(|(registry, auth)| Some((registry, skep_node::registry_auth(Some(&auth))?)));
        let sent = RegistryAuth::by_domain(&build.logins).into_iter().filter(|(_, login)| !login.is_empty());
        let all = BTreeMap::from_iter(
            stored.chain(sent).map(|(registry, login)| (registry.clone(), as_json(&registry, &login))),
        );
        build.logins = BASE64_URL_SAFE.encode(json!(all).to_string());
    }
    build
}

async fn list(State(state): State<ServerState>) -> Result<Json<Vec<LoginRow>>> {
    let row = |RegistryLogin { stack, registry, username, .. }| LoginRow {
        registry,
        stack,
        username,
        password: String::new(),
    };
    Ok(Json(state.node().view()?.all::<RegistryLogin>().map(|stored| row(stored.spec.clone())).collect()))
}

async fn write(admission: Admission, intent: Intent) -> Result<Json<ChoreReply>> {
    Ok(Json(ChoreReply { warnings: admission.write(intent).await?.warnings, ..ChoreReply::default() }))
}

async fn log_in(
    State(state): State<ServerState>,
    admission: Admission,
    OwnJson(login): OwnJson<LoginRow>,
) -> Result<Json<ChoreReply>> {
    let LoginRow { registry, stack, username, password } = login;
    skep_access::check_login(&admission.caller().role, &stack, &registry).map_err(skep_node::node_error)?;
    let serveraddress = registry.clone();
    let given = RegistryAuth { username: username.clone(), password, serveraddress, ..RegistryAuth::default() };
    let auth = encode(&registry, &given);
    let refused = |error| ApiError::invalid(format!("the login was not stored: {}", ApiError::from(error).message));
    state.images().login(given).await.map_err(refused)?;
    write(admission, Intent::StoreLogin(Box::new(RegistryLogin { stack, registry, username, auth }))).await
}

async fn log_out(admission: Admission, Path(registry): Path<String>, query: Params) -> Result<Json<ChoreReply>> {
    write(admission, Intent::RemoveLogin { stack: query.text("stack").to_owned(), registry }).await
}
