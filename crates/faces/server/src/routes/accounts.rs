//! API routes for accounts, tokens and the audit log. They serve `skep account …` and `skep token …`.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use skep_access::Intent;
use skep_api::account::{self as api, AccountUpdate, CreatedToken, NewAccount, NewToken};
use skep_api::volume_home::Effect;
use skep_model::admin::access::{Account, Token};
use skep_model::resource::{ResourceKey, Stored};
use skep_monitor::sentences;

use crate::admission::Admission;
use crate::auth::{password, token};
use crate::error::Result;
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
        post("/skep/accounts/{name}", Need::Admin, update_account).unaudited().body(FORM_BYTES).manual(
            doc("Changes an account's role or password. `Consequences` names the tokens that are concerned.")
                .takes::<AccountUpdate>()
                .returns::<Effect>(),
        ),
        delete("/skep/accounts/{name}", Need::Admin, remove_account).unaudited().manual(
            doc("Removes an account, and ends its sessions and its tokens.")
                .query("keepTokens", "With `1`, its tokens stay, and the caller becomes their owner.")
                .query("effect", "With `1`, answers 200, with `Consequences`: what has ended, and the keys to change.")
                .status(204),
        ),
        delete("/skep/accounts/{name}/second-factor", Need::Admin, reset_second_factor)
            .unaudited()
            .manual(doc("Removes an account's second factor, and ends its sessions.").status(204)),
        get("/skep/tokens", Need::Admin, list_tokens)
            .unaudited()
            .manual(doc("Lists the tokens.").returns::<Vec<api::Token>>()),
        post("/skep/tokens", Need::Admin, create_token)
            .unaudited()
            .body(FORM_BYTES)
            .manual(doc("Creates a token.").takes::<NewToken>().status(201).returns::<CreatedToken>()),
        delete("/skep/tokens/{name}", Need::Admin, remove_token).unaudited().manual(
            doc("Removes a token, and ends its streams.")
                .query("effect", "With `1`, answers 200, with `Consequences`: what has ended.")
                .status(204),
        ),
        get("/skep/audit", Need::Admin, audit).unaudited().forward(Forward::ToNamedNode).manual(
            doc("Returns the last lines of this manager's audit log, the newest first.")
                .query("tail", "Number of lines: 1,000 by default, at most 10,000.")
                .returns::<Vec<api::AuditLine>>(),
        ),
    ]
}

async fn list_accounts(State(state): State<ServerState>) -> Result<Json<Vec<api::Account>>> {
    let row = |Stored { name, spec: account, .. }: Stored<'_, Account>| api::Account {
        name: name.to_owned(),
        role: account.role.clone(),
        created_at: account.created_at.to_string(),
        recovery_codes: account.second_factor.as_ref().map(|factor| factor.recovery_digests.len()),
    };
    Ok(Json(state.node().view()?.all::<Account>().map(row).collect()))
}

async fn create_account(admission: Admission, OwnJson(new): OwnJson<NewAccount>) -> Result<StatusCode> {
    let password_hash = password::hash(new.password).await?;
    admission.write(Intent::CreateAccount { name: new.name, role: new.role, password_hash }).await?;
    Ok(StatusCode::CREATED)
}

async fn update_account(
    admission: Admission,
    Path(name): Path<String>,
    OwnJson(update): OwnJson<AccountUpdate>,
) -> Result<Json<Effect>> {
    let password_hash = match update.password {
        Some(password) => Some(password::hash(password).await?),
        None => None,
    };
    let consequences =
        admission.write(Intent::UpdateAccount { name, role: update.role, password_hash }).await?.warnings;
    Ok(Json(Effect { consequences, ..Effect::default() }))
}

async fn remove_account(admission: Admission, Path(name): Path<String>, query: Params) -> Result<Response> {
    let heir = query.flag("keepTokens").then(|| admission.person());
    let consequences = admission.write(Intent::RemoveAccount { name, heir }).await?.warnings;
    Ok(removal_response(consequences, &query))
}

fn removal_response(consequences: Vec<String>, query: &Params) -> Response {
    match query.flag("effect") {
        true => Json(Effect { consequences, ..Effect::default() }).into_response(),
        false => StatusCode::NO_CONTENT.into_response(),
    }
}

async fn reset_second_factor(admission: Admission, Path(name): Path<String>) -> Result<StatusCode> {
    admission.write(Intent::ResetSecondFactor { name }).await.map(|_| StatusCode::NO_CONTENT)
}

async fn list_tokens(State(state): State<ServerState>) -> Result<Json<Vec<api::Token>>> {
    let view = state.node().view()?;
    let row = |Stored { name, spec: token, .. }: Stored<'_, Token>| api::Token {
        name: name.to_owned(),
        role: skep_access::token::role(&view, token).unwrap_or_else(|| token.role.clone()),
        created_at: token.created_at.to_string(),
        expires_at: token.expires_at.map_or_else(String::new, |at| at.to_string()),
        made_by: token.made_by.clone(),
        used_at: token.used_at.map_or_else(String::new, |at| at.to_string()),
    };
    Ok(Json(view.all::<Token>().map(row).collect()))
}

async fn create_token(
    admission: Admission,
    OwnJson(new): OwnJson<NewToken>,
) -> Result<(StatusCode, Json<CreatedToken>)> {
    let text = token::generate(&new.name);
    let life = (new.ttl_seconds > 0).then(|| Duration::from_secs(new.ttl_seconds));
    let digest = token::digest(&text);
    let made_by = new.account.map_or_else(|| admission.person(), |account| format!("account {account}"));
    admission.write(Intent::CreateToken { name: new.name, role: new.role, digest, life, made_by }).await?;
    Ok((StatusCode::CREATED, Json(CreatedToken { token: text })))
}

async fn remove_token(admission: Admission, Path(name): Path<String>, query: Params) -> Result<Response> {
    let consequences = admission.write(Intent::RemoveResource(ResourceKey::of::<Token>(&name))).await?.warnings;
    Ok(removal_response(consequences, &query))
}

/// The last lines of this manager's log.
async fn audit(State(state): State<ServerState>, query: Params) -> Result<Json<Vec<api::AuditLine>>> {
    let view = state.node().view().unwrap_or_default();
    let count = query.number("tail")?.unwrap_or(1000).min(10_000);
    let lines = skep_os::blocking(move || state.node().audit().tail(count)).await;
    let decode = |line| {
        let decoded = serde_json::from_value(line);
        decoded.inspect_err(|error| tracing::warn!(%error, "skipping a damaged line of audit.log")).ok()
    };
    let mut lines: Vec<api::AuditLine> = lines.into_iter().filter_map(decode).collect();
    let repeats = sentences::repeats(&Vec::from_iter(lines.iter().map(|line| sentences::Line {
        at: &line.at,
        who: &line.who,
        what: &line.what,
        name: &line.name,
    })));
    for (line, repeats) in lines.iter_mut().zip(repeats) {
        // A node that is created in the same batch has no name in its line.
        let node = line.id.parse().ok().and_then(|id| view.node(&id)).filter(|_| line.name.is_empty());
        let name = node.map_or(&line.name, |node| &node.description.hostname);
        line.sentence = sentences::audit(&line.who, &line.what, &line.id, name);
        line.repeats = repeats;
    }
    Ok(Json(lines))
}
