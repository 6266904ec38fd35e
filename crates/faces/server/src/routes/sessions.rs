//! Signing in to the dashboard and out of it.

use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use futures_util::TryFutureExt;
use skep_access::Intent;
use skep_api::session::{
    Authorization, Enrolment, Identity, OidcStart, PasswordChange, SessionRow, SignIn, SignInMethods, SignedIn,
};
use skep_model::admin::access::{Account, OpenSession, Role};
use skep_model::admin::settings::OIDC_ISSUER;
use skep_model::error::sentence;
use skep_model::resource::Stored;
use skep_node::{audit, node_error};
use skep_os::clock::now;
use skep_store::View;

use crate::admission::Admission;
use crate::auth::oidc::Provider;
use crate::auth::second_factor::{self, Attempts};
use crate::auth::session::Session;
use crate::auth::{Caller, password};
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Params, Path, header};
use crate::gate::limit_audit_rate;
use crate::route::{FORM_BYTES, Need, Route, delete, doc, get, post};
use crate::state::ServerState;

/// Time for which a sign-in waits for the leader. People must get in when the swarm has none.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/sign-in", Need::Nothing, methods)
            .body(FORM_BYTES)
            .manual(doc("Returns the ways to sign in.").returns::<SignInMethods>()),
        post("/skep/sign-in", Need::Nothing, sign_in).body(FORM_BYTES).manual(
            doc("Begins a session with a password. 401 asks for `Code`, and 428 for `NewKey` and `NewCode`.")
                .takes::<SignIn>()
                .returns::<SignedIn>(),
        ),
        get("/skep/sign-in/enrolment", Need::Nothing, enrolment).body(FORM_BYTES).manual(
            doc("Makes a key for a second factor.")
                .query("name", "The account, for the entry in the app.")
                .returns::<Enrolment>(),
        ),
        get("/skep/sign-in/oidc", Need::Nothing, begin_oidc)
            .body(FORM_BYTES)
            .manual(doc("Starts a single sign-on.").returns::<OidcStart>()),
        post("/skep/sign-in/oidc", Need::Nothing, finish_oidc)
            .body(FORM_BYTES)
            .manual(doc("Begins a session with the provider's code.").takes::<Authorization>().returns::<SignedIn>()),
        get("/skep/session", Need::Read, inspect)
            .manual(doc("Returns the caller's name and role.").returns::<Identity>()),
        get("/skep/sessions", Need::Read, list)
            .manual(doc("Lists the caller's sessions; for an admin, all.").returns::<Vec<SessionRow>>()),
        delete("/skep/sessions/{id}", Need::Read, end_named)
            .manual(doc("Ends one of these sessions, or all of the user with this name.").status(204)),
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
    (client, headers): (IpAddr, &HeaderMap),
    recovery_codes: Vec<String>,
) -> Result<Response> {
    let name = format!("{} {user}", if oidc_role.is_some() { "oidc" } else { "account" });
    let role = oidc_role.as_ref().or_else(|| Some(&view.get::<Account>(user)?.spec.role));
    limit_audit_rate(&name, role.unwrap_or(&Role::ReadOnly), user)?;
    let who = format!("{name} ({client})");
    let (session, cookie, csrf) = Session::begin(view, user, oidc_role, now())
        .ok_or_else(|| ApiError::internal("there is no key for sessions; creating an account makes one"))?;
    audit::by(who, async { state.node().audit().note("session.begin", user) }).await;
    let key_digest = session.key_digest(view).unwrap_or_default();
    let Session { id, user, oidc_role, ends } = session;
    let browser = format!("{:.200}", header(headers, "user-agent"));
    let session =
        Box::new(OpenSession { user, oidc_role, address: client.to_string(), browser, began: now(), ends, key_digest });
    if let Err(error) = write_soon(state, Intent::RecordSession { id, session }).await {
        tracing::info!(reason = error.message, "a new session is not listed");
    }
    Ok(([("set-cookie", cookie)], Json(SignedIn { csrf, recovery_codes })).into_response())
}

async fn check_password(view: &View, name: &str, password: String, client: IpAddr) -> Result<Account> {
    let attempt = async {
        password::verify(view.get::<Account>(name).map(|stored| stored.spec.clone()), password)
            .await
            .ok_or_else(|| ApiError::forbidden("wrong name or password"))
    };
    password::throttled(client, attempt).await
}

async fn write_soon(state: &ServerState, intent: Intent) -> Result<()> {
    let written = tokio::time::timeout(WRITE_TIMEOUT, state.node().write(&skep_access::Caller::OWNER, intent)).await;
    written.map_err(|_| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the leader does not answer"))??;
    Ok(())
}

async fn sign_in(
    State(state): State<ServerState>,
    Extension(client): Extension<IpAddr>,
    headers: HeaderMap,
    OwnJson(body): OwnJson<SignIn>,
) -> Result<Response> {
    let name = body.name.trim().to_lowercase();
    let mut account = check_password(&state.node().view()?, &name, body.password.clone(), client).await?;
    let checked =
        audit::by(format!("account {name} ({client})"), check_second_factor(&state, &name, &mut account, &body));
    let recovery_codes = checked.await.inspect_err(
        |error| tracing::info!(%client, name, reason = error.message, "a right password gave no session"),
    )?;
    let view = state.node().view()?;
    let factors = |account: &Account| {
        (account.password_hash.clone(), account.second_factor.as_ref().map(|factor| factor.key.clone()))
    };
    if view.get::<Account>(&name).is_none_or(|present| factors(present.spec) != factors(&account)) {
        return Err(ApiError::forbidden("the account has just changed: sign in again"));
    }
    begin(&state, &view, &name, None, (client, &headers), recovery_codes).await
}

/// Uses up the request's code, and stores its new key if it has one. Returns the recovery codes of that.
async fn check_second_factor(
    state: &ServerState,
    name: &str,
    account: &mut Account,
    body: &SignIn,
) -> Result<Vec<String>> {
    static ATTEMPTS: Mutex<Attempts> = Mutex::new(Attempts::NONE);
    let enrolled =
        (!body.new_key.is_empty()).then(|| second_factor::enrol(&body.new_key, &body.new_code, now())).transpose()?;
    let spent = match &account.second_factor {
        Some(_) if body.code.is_empty() => {
            return Err(ApiError::unauthorized("enter the code of your authenticator app, or a recovery code"));
        }
        Some(factor) => Some((skep_os::locked(&ATTEMPTS).spend(factor, &body.code, now())?, Vec::new())),
        None => None,
    };
    let Some((factor, recovery_codes)) = enrolled.or(spent) else {
        let is_missed = state.node().view()?.settings().misses_second_factor(account);
        return if is_missed {
            Err(ApiError::new(StatusCode::PRECONDITION_REQUIRED, "this account must set up a second factor"))
        } else {
            Ok(Vec::new())
        };
    };
    let verified = Box::new(account.clone());
    let old = account.second_factor.replace(factor.clone());
    let expires_anyway = old.is_some_and(|old| old.recovery_digests == factor.recovery_digests);
    let intent = Intent::StoreSecondFactor { name: name.to_owned(), verified, factor };
    if !expires_anyway {
        state.node().write(&skep_access::Caller::OWNER, intent).await?;
    } else if let Err(error) = write_soon(state, intent).await
        && error.status.is_client_error()
    {
        return Err(error);
    }
    Ok(recovery_codes)
}

async fn enrolment(query: Params, headers: HeaderMap) -> Result<Json<Enrolment>> {
    let host = header(&headers, "host").split(':').next().unwrap_or_default();
    second_factor::enrolment(&format!("{:.64}@{host:.64}", query.text("name"))).map(Json)
}

async fn list(State(state): State<ServerState>, admission: Admission) -> Result<Json<Vec<SessionRow>>> {
    let (view, caller) = (state.node().view()?, admission.caller());
    let own = view.all::<OpenSession>().filter(|open| caller.manages_sessions_of(&open.spec.user));
    let rows =
        own.filter(|open| Session::is_open(&view, open.name, open.spec, now())).map(|Stored { name, spec, .. }| {
            SessionRow {
                id: format!("{name:.12}"),
                user: spec.user.clone(),
                address: spec.address.clone(),
                browser: spec.browser.clone(),
                created_at: spec.began.to_string(),
                expires_at: spec.ends.to_string(),
                current: caller.session.as_ref().is_some_and(|session| session.id == name),
            }
        });
    Ok(Json(rows.collect()))
}

async fn end_named(admission: Admission, Path(reference): Path<String>) -> Result<StatusCode> {
    admission.write(Intent::EndSessions { reference }).await.map(|_| StatusCode::NO_CONTENT)
}

/// The provider accepts only the URLs that were registered with it.
fn redirect(headers: &HeaderMap) -> String {
    format!("https://{}/", header(headers, "host"))
}

fn oidc_failed(error: crate::auth::oidc::Error) -> ApiError {
    let is_temporary = matches!(&error, crate::auth::oidc::Error::Http(error) if error.is_temporary());
    let status = if is_temporary { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::FORBIDDEN };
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
    begin(&state, &view, &user, Some(role), (client, &headers), Vec::new()).await
}

async fn inspect(State(state): State<ServerState>, caller: Option<Extension<Caller>>) -> Json<Identity> {
    let Some(Extension(Caller { name, granted: role, session, .. })) = caller else {
        return Json(Identity { name: "owner".to_owned(), role: Role::Admin, recovery_codes: None });
    };
    let view = state.node().view().unwrap_or_default();
    let factor = session.and_then(|session| view.get::<Account>(&session.user)?.spec.second_factor.as_ref());
    Json(Identity { name, role, recovery_codes: factor.map(|factor| factor.recovery_digests.len()) })
}

async fn end(admission: Admission) -> Result<()> {
    admission.write(Intent::EndSession).await.map(drop)
}

/// Ends all sessions of the account.
async fn change_password(
    State(state): State<ServerState>,
    admission: Admission,
    client: Option<Extension<IpAddr>>,
    OwnJson(body): OwnJson<PasswordChange>,
) -> Result<()> {
    let caller = admission.caller();
    let name = caller.own_account().map_err(node_error)?;
    let Extension(client) = client.ok_or_else(|| ApiError::invalid("the session has no account"))?;
    let verified_hash = check_password(&state.node().view()?, name, body.current, client).await?.password_hash;
    admission.write(Intent::ChangePassword { verified_hash, new_hash: password::hash(body.new).await? }).await.map(drop)
}
