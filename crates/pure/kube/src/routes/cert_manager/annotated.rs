//! Creates and maintains a Certificate for each TLS Secret of an Ingress or Gateway that has cert-manager's issuer
//! annotation.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skep_model::kubernetes::ObjectName;
use skep_model::routing::certificate_request::CertificateRequest;

use super::{request, secrets};
use crate::json::Json;
use crate::meta;
use crate::routes::annotations;
use crate::routes::objects::Objects;
use crate::routes::values::Field;
use crate::write::Write;

enum Form {
    Text,
    Number,
    List,
}

/// Annotations below `cert-manager.io/`, each with its field in the Certificate's spec.
const OPTIONS: [(&str, &str, Form); 13] = [
    ("common-name", "commonName", Form::Text),
    ("duration", "duration", Form::Text),
    ("renew-before", "renewBefore", Form::Text),
    ("renew-before-percentage", "renewBeforePercentage", Form::Number),
    ("usages", "usages", Form::List),
    ("email-sans", "emailAddresses", Form::List),
    ("subject-countries", "subject.countries", Form::List),
    ("subject-organizations", "subject.organizations", Form::List),
    ("subject-organizationalunits", "subject.organizationalUnits", Form::List),
    ("private-key-algorithm", "privateKey.algorithm", Form::Text),
    ("private-key-encoding", "privateKey.encoding", Form::Text),
    ("private-key-rotation-policy", "privateKey.rotationPolicy", Form::Text),
    ("private-key-size", "privateKey.size", Form::Number),
];
const ISSUER_KIND: &str = "cert-manager.io/issuer-kind";

fn owns(owner: &Value, certificate: &Value) -> bool {
    certificate["metadata"]["ownerReferences"]
        .items()
        .iter()
        .any(|reference| reference["uid"] == owner["metadata"]["uid"])
}

/// Returns the `issuerRef` that the annotations mean, if that issuer exists. One that was deleted still counts, so
/// that its names are not ordered from a public authority in its place.
fn issuer_of(objects: &dyn Objects, owner: &Value) -> Option<Value> {
    let name = annotations::issuer(owner)?;
    let all = &owner["metadata"]["annotations"];
    let is_near = all["cert-manager.io/issuer"] == name && all[ISSUER_KIND] != "ClusterIssuer";
    let (kind, plural, namespace) =
        if is_near { ("Issuer", "issuers", owner.namespace()) } else { ("ClusterIssuer", "clusterissuers", "") };
    let reference = json!({"group": "cert-manager.io", "kind": kind, "name": name});
    let has_used_it = |certificate: &Value| owns(owner, certificate) && certificate["spec"]["issuerRef"] == reference;
    let is_known = objects.object(plural, namespace, name).is_some()
        || objects.objects("certificates", Some(owner.namespace())).iter().any(has_used_it);
    is_known.then_some(reference)
}

/// Returns the resolver of the proxy that stands in for the issuer in the annotations, if there is no such object.
pub(in crate::routes) fn resolver<'a>(objects: &dyn Objects, owner: &'a Value) -> Option<&'a str> {
    if issuer_of(objects, owner).is_some() { None } else { annotations::issuer(owner) }
}

/// Compiles the annotated objects again that the present issuer or Certificate may concern.
pub(super) fn recompile(write: &mut Write<'_>) {
    let namespace = Some(write.name.namespace.clone()).filter(|namespace| !namespace.is_empty());
    for plural in ["ingresses", "gateways"] {
        for owner in
            write.documents(plural, namespace.as_deref()).iter().filter(|owner| annotations::issuer(owner).is_some())
        {
            write.recompile(ObjectName::new(plural, owner.namespace(), owner.name()));
        }
    }
}

/// Returns the keys of the annotations that it has used. A fault is a warning, because this also runs when the issuer
/// is created.
pub(in crate::routes) fn keep_certificates(write: &mut Write<'_>, owner: &Value) -> Vec<String> {
    let namespace = write.document("namespaces", "", owner.namespace());
    if meta::is_terminating(owner) || namespace.as_ref().is_some_and(meta::is_terminating) {
        return Vec::new();
    }
    let issuer = issuer_of(&*write, owner);
    let wanted = if issuer.is_some() { hosts_by_secret(owner) } else { BTreeMap::new() };
    let present = write.documents("certificates", Some(owner.namespace()));
    for stale in present.iter().filter(|other| owns(owner, other) && !wanted.contains_key(other.name())) {
        write.delete(ObjectName::new("certificates", stale.namespace(), stale.name()));
    }
    let Some(issuer) = issuer else { return Vec::new() };
    for (secret, hosts) in wanted {
        let is_in_the_way = |other: &Value| other.name() == secret || other["spec"]["secretName"] == secret;
        if !present.iter().any(|other| !owns(owner, other) && is_in_the_way(other)) {
            put(
                write,
                owner,
                with_options(json!({"secretName": secret, "dnsNames": hosts, "issuerRef": issuer}), owner),
            );
        }
    }
    OPTIONS.iter().map(|(name, ..)| format!("cert-manager.io/{name}")).chain([ISSUER_KIND.to_owned()]).collect()
}

fn hosts_by_secret(owner: &Value) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut found = BTreeMap::<_, BTreeSet<_>>::new();
    for tls in owner["spec"]["tls"].items() {
        found.entry(tls["secretName"].text()).or_default().extend(tls["hosts"].items().iter().map(Json::text));
    }
    let is_near = |secret: &&Value| secret["namespace"].as_str().is_none_or(|namespace| namespace == owner.namespace());
    for listener in owner["spec"]["listeners"].items() {
        for secret in listener["tls"]["certificateRefs"].items().iter().filter(is_near) {
            found.entry(secret["name"].text()).or_default().extend(listener["hostname"].as_str());
        }
    }
    found
}

fn with_options(mut spec: Value, owner: &Value) -> Value {
    for (name, path, form) in OPTIONS {
        let Some(text) = owner["metadata"]["annotations"][format!("cert-manager.io/{name}")].as_str() else { continue };
        let field = path.split('.').fold(&mut spec, |parent, member| &mut parent[member]);
        *field = match (form, text.parse::<u32>()) {
            (Form::Number, Ok(number)) => number.into(),
            (Form::List, _) => text.split(',').map(str::trim).collect(),
            _ => text.into(),
        };
    }
    spec
}

fn put(write: &mut Write<'_>, owner: &Value, spec: Value) {
    let name = ObjectName::new("certificates", owner.namespace(), spec["secretName"].text());
    let stored = write.document(&name.resource, &name.namespace, &name.name);
    let mut certificate = stored.unwrap_or_else(|| secrets::new_object(write, &name));
    if certificate["spec"] != spec {
        certificate["metadata"]["generation"] =
            (certificate["metadata"]["generation"].as_u64().unwrap_or(0) + 1).into();
        certificate["spec"] = spec;
    }
    certificate["metadata"]["ownerReferences"] = json!([meta::owner_reference(owner)]);
    for (key, value) in owner["metadata"]["labels"].text_map() {
        certificate["metadata"]["labels"][key] = value.into();
    }
    match request::compile(&Field::spec(write, &certificate), owner.namespace()) {
        Ok(request) => {
            // Only an admin writes the hosts and these annotations of an Ingress or a Gateway.
            secrets::store_request(write, &certificate, CertificateRequest { is_approved: true, ..request });
            write.objects.insert(name, Some(certificate));
        }
        Err(status) => write
            .warn(format!("no Certificate is made; check secretName, hosts and the annotations: {}", status.message())),
    }
}
