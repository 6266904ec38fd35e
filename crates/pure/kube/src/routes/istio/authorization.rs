//! Istio's kind `AuthorizationPolicy`.
//!
//! skep refuses a policy that has an unsupported condition. Ignoring the condition would make the policy match more
//! requests than its author meant.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::calls::{CallCondition, CallPattern, CallRule, CallTest};

use super::reach;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::routes::values::Field;
use crate::write::Write;

const DRY_RUN: &str = "istio.io/dry-run";
const NO_TOKENS: &str = "check tokens in the application, or with the annotation auth-url of an Ingress";
const KEYS: &str =
    "skep knows source.principal, source.namespace, source.ip, destination.port and request.headers[NAME]";

pub(crate) struct AuthorizationPolicies;

impl Kind for AuthorizationPolicies {
    fn resource(&self) -> &'static str {
        "authorizationpolicies"
    }

    fn fields(&self) -> Fields {
        &[
            ("spec.selector spec.rules.to spec.rules.when", Use::Done),
            ("spec.action", Use::Only(&["ALLOW", "DENY"], "use ALLOW or DENY")),
            ("spec.provider", Use::Refused(NO_TOKENS)),
            ("spec.targetRef spec.targetRefs", Use::Refused("select pods with spec.selector")),
            (
                "spec.rules.from.source",
                Use::Like(&[
                    ("principals notPrincipals namespaces notNamespaces ipBlocks notIpBlocks", Use::Done),
                    ("serviceAccounts notServiceAccounts trustDomains notTrustDomains", Use::Refused("use principals")),
                    ("requestPrincipals notRequestPrincipals", Use::Refused(NO_TOKENS)),
                    (
                        "remoteIpBlocks notRemoteIpBlocks",
                        Use::Refused("use the annotation allowlist-source-range of an Ingress"),
                    ),
                ]),
            ),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        if object["metadata"]["annotations"].get(DRY_RUN).is_some_and(|value| value != "false") {
            return Err(write.invalid(format!("metadata.annotations[{DRY_RUN}]"), "skep enforces every policy"));
        }
        let spec = Field::spec(write, object);
        let patterns = spec.get("rules").items()?.iter().map(pattern).collect::<Result<_, _>>()?;
        let denies = spec.value["action"] == "DENY";
        let pods = reach::pods(write, object)?;
        reach::store(write, Some(CallRule::Authorization { pods, denies, patterns }))
    }

    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        reach::store(write, None)
    }

    fn columns(&self) -> &'static [Column] {
        &[Column {
            name: "Action",
            is_wide: false,
            cell: |policy, _| policy["spec"]["action"].as_str().unwrap_or("ALLOW").into(),
        }]
    }
}

fn pattern(rule: &Field<'_>) -> Result<CallPattern, Status> {
    let choices = |list: &str, member: &str| -> Result<Vec<_>, Status> {
        let list = rule.get(list);
        if list.value.as_array().is_some_and(Vec::is_empty) {
            return Err(list.invalid("must not be empty"));
        }
        list.items()?.iter().map(|item| conditions(&item.get(member))).collect()
    };
    let mut all = Vec::new();
    for entry in rule.get("when").items()? {
        let key = entry.get("key");
        let wanted = condition(key.value.text(), &key, &entry.get("values"), false)?;
        let unwanted = condition(key.value.text(), &key, &entry.get("notValues"), true)?;
        if wanted.is_none() && unwanted.is_none() {
            return Err(entry.invalid("must have values or notValues"));
        }
        all.extend(wanted.into_iter().chain(unwanted));
    }
    Ok(CallPattern { sources: choices("from", "source")?, operations: choices("to", "operation")?, conditions: all })
}

/// Reads a source or an operation.
fn conditions(lists: &Field<'_>) -> Result<Vec<CallCondition>, Status> {
    let mut all = Vec::new();
    for (name, values) in lists.members()? {
        let subject = name.trim_start_matches("not").to_lowercase();
        all.extend(condition(&subject, &values, &values, name.starts_with("not"))?);
    }
    if all.is_empty() { Err(lists.invalid("must not be empty")) } else { Ok(all) }
}

/// Returns `None` if there are no values. `place` is the field that names the subject.
fn condition(
    subject: &str,
    place: &Field<'_>,
    values: &Field<'_>,
    is_negated: bool,
) -> Result<Option<CallCondition>, Status> {
    let items = values.items()?;
    if items.is_empty() {
        return Ok(None);
    }
    let texts = || items.iter().map(text).collect::<Result<Vec<_>, _>>();
    let test = match subject {
        "principals" | "source.principal" => CallTest::Principal(texts()?),
        "namespaces" | "source.namespace" => CallTest::Namespace(texts()?),
        "ipblocks" | "source.ip" => CallTest::Address(items.iter().map(network).collect::<Result<_, _>>()?),
        "ports" | "destination.port" => CallTest::Port(items.iter().map(port).collect::<Result<_, _>>()?),
        "hosts" => CallTest::Host(texts()?),
        "methods" => CallTest::Method(texts()?),
        "paths" => CallTest::Path(texts()?),
        _ => CallTest::Header(header_name(subject).ok_or_else(|| place.invalid(KEYS))?, texts()?),
    };
    Ok(Some(CallCondition { test, is_negated }))
}

fn header_name(key: &str) -> Option<String> {
    let name = key.strip_prefix("request.headers[")?.strip_suffix(']')?;
    let is_valid = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    is_valid.then(|| name.to_lowercase())
}

fn text(value: &Field<'_>) -> Result<String, Status> {
    let text = value.value.text();
    let literal = text.strip_prefix('*').or(text.strip_suffix('*')).unwrap_or(text);
    if text.is_empty() || literal.contains('*') {
        return Err(value.invalid("must be a text with at most one '*', at its beginning or its end"));
    }
    Ok(text.to_owned())
}

fn network(value: &Field<'_>) -> Result<Ipv4Net, Status> {
    let text = value.value.text();
    let parsed = text.parse().or_else(|_| text.parse::<Ipv4Addr>().map(Ipv4Net::from));
    parsed.map_err(|_| value.invalid("must be an IPv4 address or network"))
}

fn port(value: &Field<'_>) -> Result<u16, Status> {
    value.value.text().parse().map_err(|_| value.invalid("must be the number of a port"))
}
