//! cert-manager's kind Certificate, which asks for a TLS certificate in a Secret.

use serde_json::{Value, json};
use skep_control::certificates::issuers::is_for_admins;
use skep_kubeapi::{Status, catalog, validate};
use skep_model::kubernetes::ObjectName;
use skep_model::routing::certificate_request::{CertificateIssuer, CertificateRequest};
use skep_store::View;

use super::{annotated, request, secrets, status};
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::routes::values::Field;
use crate::shared_tls;
use crate::write::Write;

const OWN_ISSUERS: &str = "skep runs no external issuers; name an Issuer or a ClusterIssuer";
const SPEC_FIELDS: Fields = &[
    ("secretName secretTemplate.labels secretTemplate.annotations issuerRef.name isCA usages", Use::Done),
    ("commonName dnsNames ipAddresses uris emailAddresses duration renewBefore renewBeforePercentage", Use::Done),
    ("subject.countries subject.provinces subject.localities subject.streetAddresses subject.postalCodes", Use::Done),
    ("subject.organizations subject.organizationalUnits subject.serialNumber", Use::Done),
    ("privateKey.algorithm privateKey.size", Use::Done),
    ("privateKey.encoding", Use::Only(&["PKCS1", "PKCS8"], "use PKCS1 or PKCS8")),
    ("privateKey.rotationPolicy", Use::Only(&["Always", "Never"], "use Always or Never")),
    ("issuerRef.kind", Use::Only(&["Issuer", "ClusterIssuer"], OWN_ISSUERS)),
    ("issuerRef.group", Use::Only(&["cert-manager.io"], OWN_ISSUERS)),
    ("additionalOutputFormats.type", Use::Only(&["CombinedPEM", "DER"], "use CombinedPEM or DER")),
    ("revisionHistoryLimit encodeUsagesInRequest", Use::NoEffect("there are no CertificateRequests")),
    ("keystores.jks.create keystores.pkcs12.create", Use::Only(&["false"], "convert the PEM in an init container")),
    ("keystores.jks keystores.pkcs12", Use::NoEffect("no keystore is made")),
    ("literalSubject", Use::Refused("use subject and commonName")),
    ("signatureAlgorithm", Use::Refused("leave it out, and the issuer's key decides")),
    ("nameConstraints otherNames", Use::Refused("make this certificate elsewhere, and store it as a Secret")),
];

pub(crate) struct Certificates;

impl Kind for Certificates {
    fn resource(&self) -> &'static str {
        "certificates"
    }

    fn fields(&self) -> Fields {
        &[("spec", Use::Like(SPEC_FIELDS))]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        shared_tls::guard_change(write, object, old);
        let view = write.view;
        let spec = Field::spec(write, object);
        let mut request = request::compile(&spec, object.namespace())?;
        check_template(&spec)?;
        let requested = &request.requested;
        if let Some(same) =
            view.get::<CertificateRequest>(&write.name.to_string()).filter(|stored| stored.spec.requested == *requested)
        {
            request.is_approved = same.spec.is_approved;
        } else {
            claim_secret(write, object)?;
            let secret = ObjectName::new("secrets", object.namespace(), object["spec"]["secretName"].text());
            shared_tls::guard(write, &secret);
            // The issuer may come or change later, so the leader checks this again.
            if view
                .get::<CertificateIssuer>(&requested.issuer)
                .is_some_and(|issuer| is_for_admins(issuer.name, issuer.spec))
            {
                write.needs_right_to_publish(format!("a certificate from {}", requested.issuer));
            }
            request.is_approved = write.is_by_admin || write.may_publish();
        }
        secrets::store_request(write, object, request);
        Ok(())
    }

    /// The Secret stays, as with cert-manager. An Ingress that asks for it gets a Certificate again.
    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        let request = write.view.get::<CertificateRequest>(&write.name.to_string());
        if request.is_some_and(|request| write.view.get::<CertificateIssuer>(&request.spec.requested.issuer).is_some())
        {
            annotated::recompile(write);
        }
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        status::add_to_certificate(view, object)
    }

    fn columns(&self) -> &'static [Column] {
        &[
            status::READY,
            Column { name: "Secret", is_wide: false, cell: |object, _| object["spec"]["secretName"].clone() },
            Column { name: "Issuer", is_wide: true, cell: |object, _| object["spec"]["issuerRef"]["name"].clone() },
            status::MESSAGE,
        ]
    }
}

/// Refuses a name, labels or annotations that no Secret can have.
fn check_template(spec: &Field<'_>) -> Result<(), Status> {
    let template = spec.get("secretTemplate");
    let (labels, annotations) = (template.get("labels").text_map()?, template.get("annotations").text_map()?);
    let secret = json!({"metadata": {"name": spec.value["secretName"], "labels": labels, "annotations": annotations}});
    match catalog::by_plural("secrets").and_then(|resource| validate::object(resource, &secret, None).pop()) {
        Some(cause) => Err(spec.invalid(format!("{} of the Secret: {}", cause.field, cause.message))),
        None => Ok(()),
    }
}

/// Two Certificates for one Secret would replace each other without end. One that an annotation has made gives way.
fn claim_secret(write: &mut Write<'_>, object: &Value) -> Result<(), Status> {
    let is_rival =
        |other: &Value| other.name() != object.name() && other["spec"]["secretName"] == object["spec"]["secretName"];
    for rival in write.documents("certificates", Some(object.namespace())).into_iter().filter(is_rival) {
        if !write.is_by_admin
            || !["Ingress", "Gateway"].contains(&rival["metadata"]["ownerReferences"][0]["kind"].text())
        {
            return Err(write.invalid(
                "spec.secretName",
                format!("the Certificate {} has this Secret: delete it, or choose another", rival.name()),
            ));
        }
        write.delete(ObjectName::new("certificates", rival.namespace(), rival.name()));
    }
    Ok(())
}
