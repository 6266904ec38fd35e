//! `skep account …`, `skep token …`, and the audit log.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde_json::Value;
use skep_api::account::{self as api, AccountUpdate, CreatedToken, NewAccount, NewToken};
use skep_model::access::SessionKey;
use skep_model::access::{Account, Token, check_name};
use skep_model::resource::Kind;
use skep_os::clock::now;
use skep_store::View;

use crate::auth::{password, token};
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Params, Path};
use crate::route::{FORM_BYTES, Forward, Need, Route, delete, doc, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/accounts", Need::Admin, list_accounts)
            .unaudited()
            .manual(doc("Lists the accounts.").returns::<Vec<api::Account>>()),
        post("/skep/accounts", Need::Admin, create_account)
            .unaudited()
            .body(FORM_BYTES)
            .manual(doc("Creates an account.").takes::<NewAccount>().status(201)),
        post("/skep/accounts/{name}", Need::Admin, update_account)
            .unaudited()
            .body(FORM_BYTES)
            .manual(doc("Changes an account's role or password.").takes::<AccountUpdate>()),
        delete("/skep/accounts/{name}", Need::Admin, remove::<Account>)
            .unaudited()
            .manual(doc("Removes an account, and ends its sessions.").status(204)),
        get("/skep/tokens", Need::Admin, list_tokens)
            .unaudited()
            .manual(doc("Lists the tokens.").returns::<Vec<api::Token>>()),
        post("/skep/tokens", Need::Admin, create_token)
            .unaudited()
            .body(FORM_BYTES)
            .manual(doc("Creates a token.").takes::<NewToken>().status(201).returns::<CreatedToken>()),
        delete("/skep/tokens/{name}", Need::Admin, remove::<Token>)
            .unaudited()
            .manual(doc("Removes a token, and ends its streams.").status(204)),
        get("/skep/audit", Need::Admin, audit).unaudited().forward(Forward::ToNamedNode).manual(
            doc("Returns the last lines of this manager's audit log, the newest first.")
                .query("tail", "Number of lines: 1,000 by default, at most 10,000.")
                .returns::<Vec<api::AuditLine>>(),
        ),
    ]
}

fn existing<T: Kind>(view: &View, name: &str) -> Result<T> {
    view.get::<T>(name)
        .map(|stored| stored.spec.clone())
        .ok_or_else(|| ApiError::not_found(format!("{} {name} not found", T::KIND)))
}

fn check_new<T: Kind>(view: &View, name: &str) -> Result<()> {
    match view.get::<T>(name) {
        Some(_) => Err(ApiError::new(StatusCode::CONFLICT, format!("{} {name} already exists", T::KIND))),
        None => Ok(check_name(name)?),
    }
}

async fn list_accounts(State(state): State<ServerState>) -> Result<Json<Vec<api::Account>>> {
    let row = |(name, account): (&str, Account)| api::Account {
        name: name.to_owned(),
        role: account.role,
        created_at: account.created_at.to_string(),
    };
    Ok(Json(state.node().view()?.all::<Account>().map(|stored| (stored.name, stored.spec.clone())).map(row).collect()))
}

async fn create_account(State(state): State<ServerState>, OwnJson(new): OwnJson<NewAccount>) -> Result<StatusCode> {
    let (node, view) = (state.node(), state.node().view()?);
    check_new::<Account>(&view, &new.name)?;
    let account = Account { role: new.role, password_hash: password::hash(new.password).await?, created_at: now() };
    if view.get::<SessionKey>("").is_none() {
        node.write_record(&view, "", Some(&SessionKey(token::random()))).await?;
    }
    node.write_record(&view, &new.name, Some(&account)).await?;
    node.audit().note("account.create", &format!("{} ({})", new.name, account.role));
    Ok(StatusCode::CREATED)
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

async fn remove<T: Kind>(State(state): State<ServerState>, Path(name): Path<String>) -> Result<StatusCode> {
    let view = state.node().view()?;
    existing::<T>(&view, &name)?;
    state.node().write_record::<T>(&view, &name, None).await?;
    state.node().audit().note(&format!("{}.remove", T::KIND), &name);
    Ok(StatusCode::NO_CONTENT)
}

async fn list_tokens(State(state): State<ServerState>) -> Result<Json<Vec<api::Token>>> {
    let row = |(name, token): (&str, Token)| api::Token {
        name: name.to_owned(),
        role: token.role,
        created_at: token.created_at.to_string(),
        expires_at: token.expires_at.map_or_else(String::new, |at| at.to_string()),
    };
    Ok(Json(state.node().view()?.all::<Token>().map(|stored| (stored.name, stored.spec.clone())).map(row).collect()))
}

async fn create_token(
    State(state): State<ServerState>,
    OwnJson(new): OwnJson<NewToken>,
) -> Result<(StatusCode, Json<CreatedToken>)> {
    let (view, text) = (state.node().view()?, token::generate(&new.name));
    check_new::<Token>(&view, &new.name)?;
    let expires_at = (new.ttl_seconds > 0).then(|| now().plus(Duration::from_secs(new.ttl_seconds)));
    let token = Token { role: new.role, digest: token::digest(&text), created_at: now(), expires_at };
    state.node().write_record(&view, &new.name, Some(&token)).await?;
    state.node().audit().note("token.create", &format!("{} ({})", new.name, token.role));
    Ok((StatusCode::CREATED, Json(CreatedToken { token: text })))
}

/// The last lines of this manager's log.
async fn audit(State(state): State<ServerState>, query: Params) -> Result<Json<Vec<Value>>> {
    let count = query.number("tail")?.unwrap_or(1000).min(10_000);
    Ok(Json(skep_os::blocking(move || state.node().audit().tail(count)).await))
}
