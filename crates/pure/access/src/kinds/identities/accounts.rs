//! Creates and updates accounts and API tokens.

use std::time::Duration;

use skep_model::admin::access::{Account, Role, SessionKey, Token, check_name};
use skep_model::admin::settings::OIDC_ROLES;
use skep_model::resource::{Kind, ONLY, Resource};
use skep_store::{Format, LookupError, Refused, View};

use super::{leavers, lockout};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::request::Request;

pub(crate) fn create(request: &Request<'_>, name: &str, role: &Role, password_hash: &str) -> Result<Admitted> {
    let view = request.view;
    check_new::<Account>(view, name)?;
    let account = Account {
        role: role.clone(),
        password_hash: password_hash.to_owned(),
        created_at: request.facts.now,
        second_factor: None,
        signed_out_at: None,
    };
    let mut changes = vec![view.put(Resource::new(name, account))];
    if view.get::<SessionKey>(ONLY).is_none() {
        let key = request.facts.keys[0].iter().map(|byte| format!("{byte:02x}")).collect();
        changes.push(view.put(Resource::new(ONLY, SessionKey(key))));
    }
    Ok(request.admit_as("account.create", format!("{name} ({role})"), changes))
}

pub(crate) fn update(
    request: &Request<'_>,
    name: &str,
    role: Option<&Role>,
    password_hash: Option<&str>,
) -> Result<Admitted> {
    let present = request.view.get::<Account>(name).ok_or_else(|| not_found::<Account>(name))?.spec;
    let role = role.unwrap_or(&present.role);
    let account = Account {
        role: role.clone(),
        password_hash: password_hash.unwrap_or(&present.password_hash).to_owned(),
        ..present.clone()
    };
    lockout::check_account(request, name, Some(role))?;
    let consequences = leavers::after_new_role(request, name, &present.role, role);
    let action = if password_hash.is_some() { "account.password" } else { "account.update" };
    Ok(request
        .admit_as(action, format!("{name} ({role})"), vec![request.view.put(Resource::new(name, account))])
        .warning(consequences))
}

/// Also ends the account's sessions, which may be on the lost device.
pub(crate) fn reset_second_factor(request: &Request<'_>, name: &str) -> Result<Admitted> {
    let present = request.view.get::<Account>(name).ok_or_else(|| not_found::<Account>(name))?.spec;
    let account = Account { second_factor: None, signed_out_at: Some(request.facts.now), ..present.clone() };
    Ok(request.admit_as("account.reset-second-factor", name, vec![request.view.put(Resource::new(name, account))]))
}

pub(crate) fn create_token(
    request: &Request<'_>,
    name: &str,
    role: &Role,
    digest: &str,
    life: Option<Duration>,
    made_by: &str,
) -> Result<Admitted> {
    check_new::<Token>(request.view, name)?;
    let created_at = request.facts.now;
    let expires_at = life.map(|life| created_at.plus(life));
    let mut token = Token::new(role.clone(), digest.to_owned(), created_at, expires_at);
    if request.view.format() >= Format::FOURTH {
        made_by.clone_into(&mut token.made_by);
    }
    if let Some(owner) = token.account() {
        let limit = &request.view.get::<Account>(owner).ok_or_else(|| not_found::<Account>(owner))?.spec.role;
        if role.within(limit).as_ref() != Some(role) {
            return Err(Denied::BadRequest(format!(
                "a token of {owner} cannot have the role {role}, because that account has {limit}: use --role {limit}"
            )));
        }
    }
    Ok(request.admit_as("token.create", format!("{name} ({role})"), vec![request.view.put(Resource::new(name, token))]))
}

pub(crate) fn note_use(request: &Request<'_>, name: &str) -> Result<Admitted> {
    let present = request.view.get::<Token>(name).ok_or_else(|| not_found::<Token>(name))?.spec;
    let token = Token { used_at: Some(request.facts.now), ..present.clone() };
    Ok(Admitted { audit: Vec::new(), ..request.admit(vec![request.view.put(Resource::new(name, token))]) })
}

/// Whether an account, a token or single sign-on makes somebody an operator of the stack.
pub(crate) fn has_operator(view: &View, stack: &str) -> bool {
    let operates = |role: &Role| matches!(role, Role::Operator(stacks) if stacks.contains(stack));
    let settings = view.settings();
    let mapped = settings.text(OIDC_ROLES).split(';').filter_map(|pair| pair.rsplit_once('='));
    view.all::<Account>().any(|account| operates(&account.spec.role))
        || view.all::<Token>().any(|token| operates(&token.spec.role))
        || mapped.filter_map(|(_, role)| role.trim().parse().ok()).any(|role| operates(&role))
}

fn check_new<K: Kind>(view: &View, name: &str) -> Result<()> {
    if view.get::<K>(name).is_some() {
        return Err(Denied::Store(Refused::NameConflict(format!("{} {name} already exists", K::KIND))));
    }
    check_name(name).map_err(|invalid| Denied::BadRequest(invalid.0))
}

fn not_found<K: Kind>(name: &str) -> LookupError {
    LookupError::NotFound { kind: K::KIND, reference: name.to_owned() }
}
