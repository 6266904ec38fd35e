//! Updates the proxy's settings, and has failed orders of certificates repeated.

use std::collections::BTreeMap;

use skep_model::MAX_CHANGES_PER_BATCH;
use skep_model::certificate::{Certificate, Issuance};
use skep_model::proxy::ProxySettings;
use skep_model::resource::{ONLY, Resource};

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::Errand;
use crate::request::Request;

pub(crate) fn update(request: &Request<'_>, changes: &BTreeMap<String, Option<String>>) -> Result<Admitted> {
    let view = request.view;
    let ProxySettings(mut settings) = view.only();
    let mut warnings = Vec::new();
    for (given_key, value) in changes {
        let Some(key) = skep_routes::settings::key_of(given_key) else {
            warnings.push(format!("{given_key} has no effect in skep, and was left out"));
            continue;
        };
        if let Some(value) = value {
            settings.insert(key, value.clone());
        } else if settings.extract_if(.., |other, _| is_at_or_below(other, &key)).count() == 0 {
            return Err(Denied::Invalid(format!("there is no setting {key}")));
        }
    }
    match &request.facts.proxy_problems {
        None => return Err(Denied::Lacks(Errand::TryProxySettings(settings))),
        Some(problems) if !problems.is_empty() => return Err(Denied::Invalid(problems.join("\n"))),
        Some(_) => {}
    }
    let mut changes = vec![view.put(Resource::new(ONLY, ProxySettings(settings)))];
    let failed = view.all::<Certificate>().filter(|stored| stored.status.failure.is_some());
    let retries = failed.map(|stored| stored.with_status(Issuance { failure: None, ..stored.status.clone() }));
    changes.extend(retries.map(|certificate| view.put(certificate)).take(MAX_CHANGES_PER_BATCH - 1));
    Ok(request.admit_as("swarm.update", "proxy settings", changes).warning(warnings))
}

fn is_at_or_below(key: &str, section: &str) -> bool {
    key.strip_prefix(section).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}
