//! `skep account …`, `skep token …`, and the audit log.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use skep_model::access::{Account, Role, Token, check_name};
use skep_model::record::Record;
use skep_os::clock::now;
use skep_store::View;

use crate::auth::session::SigningKey;
use crate::auth::{password, token};
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Params};
use crate::state::ServerState;

pub(crate) fn routes() -> Router<ServerState> {
    Router::new()
        .route("/skep/accounts", get(list_accounts).post(create_account))
        .route("/skep/accounts/{name}", post(update_account).delete(remove::<Account>))
        .route("/skep/tokens", get(list_tokens).post(create_token))
        .route("/skep/tokens/{name}", delete(remove::<Token>))
        .route("/skep/audit", get(audit))
}

fn existing<T: Record>(view: &View, name: &str) -> Result<T> {
    view.record(name).ok_or_else(|| ApiError::not_found(format!("{} {name} not found", T::KIND)))
}

fn check_new<T: Record>(view: &View, name: &str) -> Result<()> {
    match view.record_id::<T>(name) {
        Some(_) => Err(ApiError::new(StatusCode::CONFLICT, format!("{} {name} already exists", T::KIND))),
        None => Ok(check_name(name)?),
    }
}

async fn list_accounts(State(state): State<ServerState>) -> Result<Json<Value>> {
    let row =
        |(name, it): (&str, Account)| json!({ "Name": name, "Role": it.role, "CreatedAt": it.created_at.to_string() });
    Ok(Json(state.node().view()?.records().map(row).collect()))
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct NewAccount {
    name: String,
    role: Role,
    password: String,
}

async fn create_account(State(state): State<ServerState>, OwnJson(new): OwnJson<NewAccount>) -> Result<StatusCode> {
    let (node, view) = (state.node(), state.node().view()?);
    check_new::<Account>(&view, &new.name)?;
    let account = Account { role: new.role, password_hash: password::hash(new.password).await?, created_at: now() };
    if view.record_id::<SigningKey>("").is_none() {
        node.write_record(&view, "", Some(&SigningKey(token::random()))).await?;
    }
    node.write_record(&view, &new.name, Some(&account)).await?;
    node.audit().note("account.create", &format!("{} ({})", new.name, account.role));
    Ok(StatusCode::CREATED)
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct AccountUpdate {
    role: Option<Role>,
    password: Option<String>,
}

async fn update_account(
    State(state): State<ServerState>,
    Path(name): Path<String>,
    OwnJson(update): OwnJson<AccountUpdate>,
) -> Result<()> {
    let view = state.node().view()?;
    let mut account: Account = existing(&view, &name)?;
    account.role = update.role.unwrap_or(account.role);
    let action = if update.password.is_some() { "account.password" } else { "account.update" };
    if let Some(password) = update.password {
        account.password_hash = password::hash(password).await?;
    }
    state.node().write_record(&view, &name, Some(&account)).await?;
    state.node().audit().note(action, &format!("{name} ({})", account.role));
    Ok(())
}

async fn remove<T: Record>(State(state): State<ServerState>, Path(name): Path<String>) -> Result<StatusCode> {
    let view = state.node().view()?;
    existing::<T>(&view, &name)?;
    state.node().write_record::<T>(&view, &name, None).await?;
    state.node().audit().note(&format!("{}.remove", T::KIND), &name);
    Ok(StatusCode::NO_CONTENT)
}

async fn list_tokens(State(state): State<ServerState>) -> Result<Json<Value>> {
    let row = |(name, it): (&str, Token)| {
        let expires = it.expires_at.map(|at| at.to_string()).unwrap_or_default();
        json!({ "Name": name, "Role": it.role, "CreatedAt": it.created_at.to_string(), "ExpiresAt": expires })
    };
    Ok(Json(state.node().view()?.records().map(row).collect()))
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct NewToken {
    name: String,
    role: Role,
    /// Zero for a token that never expires.
    #[serde(rename = "TTLSeconds", default)]
    ttl: u64,
}

async fn create_token(
    State(state): State<ServerState>,
    OwnJson(new): OwnJson<NewToken>,
) -> Result<(StatusCode, Json<Value>)> {
    let (view, text) = (state.node().view()?, token::generate(&new.name));
    check_new::<Token>(&view, &new.name)?;
    let expires_at = (new.ttl > 0).then(|| now().plus(Duration::from_secs(new.ttl)));
    let token = Token { role: new.role, digest: token::digest(&text), created_at: now(), expires_at };
    state.node().write_record(&view, &new.name, Some(&token)).await?;
    state.node().audit().note("token.create", &format!("{} ({})", new.name, token.role));
    Ok((StatusCode::CREATED, Json(json!({ "Token": text }))))
}

/// The last lines of this manager's log.
async fn audit(State(state): State<ServerState>, query: Params) -> Result<Json<Vec<Value>>> {
    let count = query.number("tail")?.unwrap_or(1000).min(10_000);
    Ok(Json(skep_os::blocking(move || state.node().audit().tail(count)).await))
}
