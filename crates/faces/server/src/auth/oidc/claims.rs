//! Finds a user's name and role in the claims of an OpenID Connect sign-in. Identity providers differ in how they name
//! and nest these claims.

use serde_json::Value;
use skep_model::admin::access::Role;
use skep_model::admin::settings::{OIDC_CLAIM, OIDC_EMAIL_DOMAINS, Settings};
use skep_model::text::plain;

use super::Error;

const EMAIL: &str = "email";
const EMAIL_VERIFIED: &str = "email_verified";

/// Returns the values of a claim that is one text or a list of them.
pub(super) fn texts(claim: &Value) -> Vec<&str> {
    claim.as_array().into_iter().flatten().chain([claim]).filter_map(Value::as_str).collect()
}

/// Finds a claim by its name, or by a path such as `realm_access.roles`. Names may have dots themselves.
fn find<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    let nested = || {
        let mut members = claims.as_object()?.iter();
        members.find_map(|(name, inner)| find(inner, path.strip_prefix(name.as_str())?.strip_prefix('.')?))
    };
    claims.get(path).filter(|claim| !claim.is_null()).or_else(nested)
}

/// Returns the values that `oidc.roles` is compared with. Those of an object are its keys.
fn values(claim: &Value) -> Vec<String> {
    match claim {
        Value::String(text) => vec![text.clone()],
        Value::Bool(_) | Value::Number(_) => vec![claim.to_string()],
        Value::Array(list) => list.iter().filter(|item| !item.is_object()).flat_map(values).collect(),
        Value::Object(members) => {
            let granted =
                members.iter().filter(|(_, value)| !value.is_null() && **value != false && **value != "false");
            granted.map(|(name, _)| name.clone()).collect()
        }
        Value::Null => Vec::new(),
    }
}

/// Returns the address if it can be trusted. At many providers, users can enter any.
fn verified_email<'a>(claims: &'a Value, settings: &Settings) -> Option<&'a str> {
    let email = claims[EMAIL].as_str()?;
    // Entra has `xms_edov` for "the owner of the address's domain is verified".
    let is_verified = [EMAIL_VERIFIED, "xms_edov"].iter().any(|name| claims[name] == true || claims[name] == "true");
    let is_trusted = email.rsplit_once('@').is_some_and(|(_, domain)| {
        let mut trusted = settings.text(OIDC_EMAIL_DOMAINS).split_terminator(',');
        trusted.any(|trusted| trusted.trim().eq_ignore_ascii_case(domain))
    });
    (is_verified || is_trusted).then_some(email)
}

/// Whether the groups are too many for a token, so that it only says where they are.
fn is_overage(claims: &Value, claim: &str) -> bool {
    !claims["_claim_names"][claim].is_null() || (claim == "groups" && claims["hasgroups"] == true)
}

/// Whether the claims lack something that the userinfo endpoint may have.
pub(super) fn are_incomplete(claims: &Value, settings: &Settings) -> bool {
    match settings.text(OIDC_CLAIM) {
        EMAIL => verified_email(claims, settings).is_none() && claims[EMAIL_VERIFIED].is_null(),
        claim => find(claims, claim).is_none() && !is_overage(claims, claim),
    }
}

/// Adds the claims of the userinfo endpoint if they are about the same user.
pub(super) fn merge(claims: &mut Value, more: Value) {
    let is_same_user = more["sub"] == claims["sub"];
    let (Value::Object(claims), Value::Object(more), true) = (claims, more, is_same_user) else { return };
    if more.get(EMAIL).is_some_and(|email| claims.get(EMAIL) != Some(email)) {
        // These were about the other address.
        claims.retain(|name, _| name != EMAIL_VERIFIED && name != "xms_edov");
    }
    claims.extend(more);
}

/// Returns the user's name and role. The name ends with `sub`, because only that tells two users apart (OIDC Core 5.7).
pub(super) fn user(claims: &Value, settings: &Settings) -> Result<(String, Role), Error> {
    let email = verified_email(claims, settings);
    let shown = plain(email.or(claims["preferred_username"].as_str()).unwrap_or("user"));
    let name = format!("{shown:.200} [sub {:.255}]", plain(claims["sub"].as_str().unwrap_or_default()));
    let claim = settings.text(OIDC_CLAIM);
    let cause = match find(claims, claim).map(values) {
        None if is_overage(claims, claim) => format!(
            "the provider left out the claim {claim} because it has too many values; in Entra, send only the groups \
            that are assigned to the application, or use app roles with oidc.claim=roles"
        ),
        None => {
            let sent: Vec<_> = claims.as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
            format!("the provider sent no claim {claim}, only {}; check oidc.claim and oidc.scopes", sent.join(", "))
        }
        Some(_) if claim == EMAIL && email.is_none() => format!(
            "the provider does not vouch for the address {}: email_verified is {}; if users cannot choose their own \
            address there, add its domain to oidc.email-domains",
            claims[EMAIL],
            claims.get(EMAIL_VERIFIED).map_or_else(|| "missing".to_owned(), Value::to_string),
        ),
        Some(values) => match settings.oidc_role(&Vec::from_iter(values.iter().map(String::as_str))) {
            Some(role) => return Ok((name, role)),
            None => format!("oidc.roles names none of the {claim} {values:?}"),
        },
    };
    Err(Error::NoRole { user: name, cause })
}
