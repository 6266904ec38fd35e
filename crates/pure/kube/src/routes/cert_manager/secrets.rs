//! Stores a cert-manager Certificate as a request to the swarm's leader. Once the leader has issued the certificate,
//! this module writes it to the Secret that the Certificate names.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use skep_control::certificates::requests::is_in_secret;
use skep_model::Labels;
use skep_model::kubernetes::data::DataSet;
use skep_model::kubernetes::{Document, ObjectName};
use skep_model::resource::{Owner, Resource, ResourceKey};
use skep_model::routing::certificate_request::{
    AUTHORITY, CHAIN, CertificateRequest, GrantedCertificate, IssuerAttempt, PRIVATE_KEY, RequestProgress,
    RequestedCertificate,
};
use skep_store::{Change, View};

use crate::json::Json;
use crate::write::Write;
use crate::{meta, names};

/// Annotation of a Secret: a hash of all that its certificate was made for.
const REQUEST_HASH: &str = "skep/certificate-hash";
const COMBINED: &str = "tls-combined.pem";
const KEY_AS_DER: &str = "key.der";

/// The Certificates whose Secret the next compilation writes.
pub(crate) fn undelivered(view: &View) -> Vec<ObjectName> {
    let waiting = view.all::<CertificateRequest>().filter(|stored| {
        stored
            .status
            .granted
            .as_ref()
            .is_some_and(|granted| !granted.is_delivered && granted.requested == stored.spec.requested)
    });
    waiting.filter_map(|stored| ObjectName::parse(stored.name)).collect()
}

/// Begins an object that the swarm stores in a client's place.
pub(super) fn new_object(write: &mut Write<'_>, name: &ObjectName) -> Value {
    let seed = write.random().to_string();
    let mut object = meta::derived(&name.resource, &name.namespace, &name.name, &seed, write.now, 0);
    object["metadata"].remove_member("resourceVersion");
    object
}

pub(super) fn store_request(write: &mut Write<'_>, certificate: &Value, request: CertificateRequest) {
    let name = ObjectName::new("certificates", certificate.namespace(), certificate.name());
    let secret = write.document("secrets", certificate.namespace(), certificate["spec"]["secretName"].text());
    let mut progress = match write.view.get::<CertificateRequest>(&name.to_string()) {
        Some(stored) if stored.spec.requested == request.requested => stored.status.clone(),
        Some(stored) => RequestProgress {
            granted: stored.status.granted.clone(),
            attempt: IssuerAttempt::default(),
            may_adopt: false,
        },
        None => {
            let may_adopt = secret.as_ref().is_some_and(|secret| is_made_for(secret, certificate, &request.requested));
            RequestProgress { may_adopt, ..RequestProgress::default() }
        }
    };
    let is_immutable = secret.as_ref().is_some_and(|secret| secret["immutable"].is_true());
    if let Some(granted) = progress.granted.as_mut().filter(|granted| granted.requested == request.requested)
        && (!granted.is_delivered || is_in_secret(write.view, granted))
        && !is_immutable
    {
        deliver(write, certificate, secret, granted);
        granted.is_delivered = true;
    }
    put_for(write, &name, Resource::with_status(&name.to_string(), request, progress));
}

fn put_for(write: &mut Write<'_>, owner: &ObjectName, resource: Resource) {
    let owner = Owner::Resource(ResourceKey::of::<Document>(&owner.to_string()));
    write.change(Change::Put(Box::new(resource.owned_by(Some(owner)))));
}

fn annotations(certificate: &Value, requested: &RequestedCertificate) -> Labels {
    let issuer = &certificate["spec"]["issuerRef"];
    let addresses = Vec::from_iter(requested.addresses.iter().map(ToString::to_string));
    let all = [
        ("cert-manager.io/certificate-name", certificate.name()),
        ("cert-manager.io/issuer-name", issuer["name"].text()),
        ("cert-manager.io/issuer-kind", issuer["kind"].text()),
        ("cert-manager.io/issuer-group", issuer["group"].text()),
        ("cert-manager.io/common-name", requested.common_name().unwrap_or_default()),
        ("cert-manager.io/alt-names", &requested.hosts.join(",")),
        ("cert-manager.io/ip-sans", &addresses.join(",")),
        ("cert-manager.io/uri-sans", &requested.uris.join(",")),
        (REQUEST_HASH, &names::short_hash(&json!(requested).to_string())),
    ];
    all.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

/// A Secret from cert-manager itself has no hash. The leader checks the host names in either case.
fn is_made_for(secret: &Value, certificate: &Value, requested: &RequestedCertificate) -> bool {
    let (found, wanted) = (secret["metadata"]["annotations"].text_map(), annotations(certificate, requested));
    let is_same = |key: &str| found.get(key) == wanted.get(key);
    if found.contains_key(REQUEST_HASH) {
        return is_same(REQUEST_HASH);
    }
    ["certificate-name", "issuer-name", "ip-sans", "uri-sans"]
        .iter()
        .all(|key| is_same(&format!("cert-manager.io/{key}")))
}

/// Other keys, labels and annotations of the Secret stay.
fn deliver(write: &mut Write<'_>, certificate: &Value, secret: Option<Value>, granted: &GrantedCertificate) {
    let (spec, content) = (&certificate["spec"], &granted.content);
    let name = ObjectName::new("secrets", certificate.namespace(), spec["secretName"].text());
    let mut secret = secret.unwrap_or_else(|| new_object(write, &name));
    if secret["type"].is_null() {
        secret["type"] = "kubernetes.io/tls".into();
    }
    for (key, value) in spec["secretTemplate"]["labels"].text_map() {
        secret["metadata"]["labels"][key] = value.into();
    }
    for (key, value) in
        spec["secretTemplate"]["annotations"].text_map().into_iter().chain(annotations(certificate, &granted.requested))
    {
        secret["metadata"]["annotations"][key] = value.into();
    }

    let mut own: Vec<(&str, Vec<u8>)> =
        vec![(CHAIN, content.chain.clone().into()), (PRIVATE_KEY, content.key.clone().into())];
    if !content.authority.is_empty() {
        own.push((AUTHORITY, content.authority.clone().into()));
    }
    for format in spec["additionalOutputFormats"].items() {
        if format["type"] == "DER" {
            let digits = String::from_iter(content.key.lines().filter(|line| !line.starts_with('-')));
            own.extend(BASE64_STANDARD.decode(digits).map(|der| (KEY_AS_DER, der)));
        } else {
            own.push((COMBINED, format!("{}\n{}", content.key, content.chain).into()));
        }
    }
    let earlier =
        write.view.get::<DataSet>(&granted.requested.secret).into_iter().flat_map(|stored| stored.spec.entries.iter());
    let kept =
        earlier.filter(|(key, _)| ![CHAIN, PRIVATE_KEY, AUTHORITY, COMBINED, KEY_AS_DER].contains(&key.as_str()));
    let entries = kept.map(|(key, value)| (key.as_str(), value.0.clone())).chain(own);
    let data = DataSet::from_iter(entries.map(|(key, value)| (key.to_owned(), value)));
    // The document has only the keys.
    secret["data"] = data.entries.keys().map(|key| (key.clone(), "")).collect();
    put_for(write, &name, Resource::new(&granted.requested.secret, data));
    write.objects.insert(name, Some(secret));
}
