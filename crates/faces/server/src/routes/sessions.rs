//! Signing in to the dashboard and out of it.

use std::net::IpAddr;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use futures_util::TryFutureExt;
use skep_access::Intent;
use skep_api::session::{Authorization, Identity, OidcStart, PasswordChange, SignIn, SignInMethods, SignedIn};
use skep_model::access::{Account, Role};
use skep_model::error::sentence;
use skep_model::settings::OIDC_ISSUER;
use skep_node::{audit, node_error};
use skep_os::clock::now;
use skep_store::View;

use crate::auth::oidc::Provider;
use crate::auth::session::Session;
use crate::auth::{Caller, password};
use crate::door::Door;
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, header};
use crate::gate::limit_audit_rate;
use crate::route::{FORM_BYTES, Need, Route, doc, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/sign-in", Need::Nothing, methods)
            .body(FORM_BYTES)
            .manual(doc("Returns the ways to sign in.").returns::<SignInMethods>()),
        post("/skep/sign-in", Need::Nothing, sign_in)
            .body(FORM_BYTES)
            .manual(doc("Begins a session with a password.").takes::<SignIn>().returns::<SignedIn>()),
        get("/skep/sign-in/oidc", Need::Nothing, begin_oidc)
            .body(FORM_BYTES)
            .manual(doc("Starts a single sign-on.").returns::<OidcStart>()),
        post("/skep/sign-in/oidc", Need::Nothing, finish_oidc)
            .body(FORM_BYTES)
            .manual(doc("Begins a session with the provider's code.").takes::<Authorization>().returns::<SignedIn>()),
        get("/skep/session", Need::Read, inspect)
            .manual(doc("Returns the caller's name and role.").returns::<Identity>()),
        post("/skep/session/end", Need::Read, end).manual(doc("Ends the caller's session.")),
        post("/skep/session/password", Need::Read, change_password).body(FORM_BYTES).manual(
            doc("Changes the caller's password, and ends all sessions of the account.").takes::<PasswordChange>(),
        ),
    ]
}

async fn methods(State(state): State<ServerState>) -> Result<Json<SignInMethods>> {
    Ok(Json(SignInMethods { oidc: !state.node().view()?.settings().text(OIDC_ISSUER).is_empty() }))
}

/// `view` is the one in which the user was checked.
async fn begin(
    state: &ServerState,
    view: &View,
    user: &str,
    oidc_role: Option<Role>,
    client: IpAddr,
) -> Result<Response> {
    let name = format!("{} {user}", if oidc_role.is_some() { "oidc" } else { "account" });
    let role = oidc_role.as_ref().or_else(|| Some(&view.get::<Account>(user)?.spec.role));
    limit_audit_rate(&name, role.unwrap_or(&Role::ReadOnly), user)?;
    let who = format!("{name} ({client})");
    let (cookie, csrf) = Session::begin(view, user, oidc_role, now())
        .ok_or_else(|| ApiError::internal("there is no key for sessions; creating an account makes one"))?;
    audit::by(who, async { state.node().audit().note("session.begin", user) }).await;
    Ok(([("set-cookie", cookie)], Json(SignedIn { csrf })).into_response())
}

async fn check_password(view: &View, name: &str, password: String, client: IpAddr) -> Result<Account> {
    let attempt = async {
        password::verify(view.get::<Account>(name).map(|stored| stored.spec.clone()), password)
            .await
            .ok_or_else(|| ApiError::forbidden("wrong name or password"))
    };
    password::throttled(client, attempt).await
}

async fn sign_in(
    State(state): State<ServerState>,
    Extension(client): Extension<IpAddr>,
    OwnJson(body): OwnJson<SignIn>,
) -> Result<Response> {
    let (view, name) = (state.node().view()?, body.name.trim().to_lowercase());
    check_password(&view, &name, body.password, client).await?;
    begin(&state, &view, &name, None, client).await
}

/// The provider accepts only the URLs that were registered with it.
fn redirect(headers: &HeaderMap) -> String {
    format!("https://{}/", header(headers, "host"))
}

fn oidc_failed(error: crate::auth::oidc::Error) -> ApiError {
    let is_temporary = matches!(&error, crate::auth::oidc::Error::Http(error) if error.is_temporary());
    let status = if is_temporary { http::StatusCode::SERVICE_UNAVAILABLE } else { http::StatusCode::FORBIDDEN };
    ApiError::new(status, format!("single sign-on failed: {}", sentence(&error)))
}

async fn begin_oidc(
    State(state): State<ServerState>,
    Extension(client): Extension<IpAddr>,
    headers: HeaderMap,
) -> Result<Json<OidcStart>> {
    let settings = state.node().view()?.settings();
    let attempt = async { Provider::discover(settings).await?.begin(&redirect(&headers)) };
    password::throttled(client, attempt.map_err(oidc_failed)).await.map(Json)
}

async fn finish_oidc(
    State(state): State<ServerState>,
    Extension(client): Extension<IpAddr>,
    headers: HeaderMap,
    OwnJson(body): OwnJson<Authorization>,
) -> Result<Response> {
    let view = state.node().view()?;
    let attempt = async {
        Provider::discover(view.settings()).await?.finish(&redirect(&headers), &body.code, &body.verifier).await
    };
    let (user, role) = password::throttled(client, attempt.map_err(oidc_failed)).await?;
    begin(&state, &view, &user, Some(role), client).await
}

async fn inspect(caller: Option<Extension<Caller>>) -> Json<Identity> {
    Json(match caller {
        Some(Extension(Caller { name, role, .. })) => Identity { name, role },
        None => Identity { name: "owner".to_owned(), role: Role::Admin },
    })
}

async fn end(door: Door) -> Result<()> {
    door.write(Intent::EndSession).await.map(drop)
}

/// Ends all sessions of the account.
async fn change_password(
    State(state): State<ServerState>,
    door: Door,
    client: Option<Extension<IpAddr>>,
    OwnJson(body): OwnJson<PasswordChange>,
) -> Result<()> {
    let caller = door.caller();
    let name = caller.own_account().map_err(node_error)?;
    let Extension(client) = client.ok_or_else(|| ApiError::invalid("the session has no account"))?;
    let verified_hash = check_password(&state.node().view()?, name, body.current, client).await?.password_hash;
    door.write(Intent::ChangePassword { verified_hash, new_hash: password::hash(body.new).await? }).await.map(drop)
}
