//! Updates the settings of the dashboard, single sign-on, metrics, alerts and failover.

mod anywhere;
mod encryption;
mod kubernetes;

use std::collections::BTreeMap;

use skep_model::resource::{ONLY, Resource};
use skep_store::Format;

use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::kinds::identities::lockout;
use crate::request::Request;

pub(crate) fn update(request: &Request<'_>, changes: &BTreeMap<String, Option<String>>) -> Result<Admitted> {
    let mut settings = request.view.settings();
    for (key, value) in changes {
        if value.is_some()
            && request.view.format() < Format::THIRD
            && skep_model::admin::settings::OF_THIRD_FORMAT.iter().any(|setting| setting.key == key)
        {
            return Err(Denied::BadRequest(format!(
                "{key} needs a newer release of skep on every manager: upgrade them first"
            )));
        }
        settings.set(key, value.clone()).map_err(|invalid| Denied::BadRequest(invalid.0))?;
    }
    crate::ports::check_kubernetes_port(request.view, &settings).map_err(Denied::BadRequest)?;
    lockout::check_settings(request, &settings)?;
    let keys = Vec::from_iter(changes.keys().map(String::as_str)).join(" ");
    let stored = request.view.put(Resource::new(ONLY, settings.clone()));
    let admitted = anywhere::follow(
        request,
        &settings,
        request.admit_as(
            "settings.update",
            keys,
            [stored].into_iter().chain(encryption::follow(request, &settings)).collect(),
        ),
    )?;
    kubernetes::follow(request, &settings, admitted)
}
