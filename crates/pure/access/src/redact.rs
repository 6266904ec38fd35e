//! Says what answers must hide: the variables that have become secret, and from non-admins the error texts that could
//! reveal the settings of skep's reverse proxy.
//!
//! For example, the settings can name a hook that creates DNS records for ACME challenges. The hook's URL may hold a
//! token, and its output may hold anything.

use skep_model::deploys::stack::variables::name_at;
use skep_model::monitoring::explain::Explanation;
use skep_model::routing::certificate::{Certificate, is_public_reason};
use skep_model::routing::proxy::ProxyStatus;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::TaskSpec;
use skep_store::View;

const HIDDEN: &str = "only an admin may see the reason";
/// Beginning of a warning about a setting.
const ABOUT_SETTINGS: &str = "settings: ";

pub fn proxy_status(status: &mut ProxyStatus) {
    for certificate in status.certificates.iter_mut().filter(|certificate| is_private(&certificate.error)) {
        HIDDEN.clone_into(&mut certificate.error);
    }
    for warning in status.warnings.iter_mut().filter(|warning| warning.starts_with(ABOUT_SETTINGS)) {
        *warning = format!("{ABOUT_SETTINGS}one is invalid; {HIDDEN}");
    }
}

/// `view` is the one that the explanation was made from.
pub fn explanation(explanation: &mut Explanation, view: &View) {
    let failures = view.all::<Certificate>().filter_map(|stored| Some(&stored.status.failure.as_ref()?.error));
    for failure in failures.filter(|failure| is_private(failure)) {
        for finding in &mut explanation.findings {
            finding.says = finding.says.replace(failure, HIDDEN);
        }
    }
}

fn is_private(failure: &str) -> bool {
    !failure.is_empty() && !is_public_reason(failure)
}

/// Returns a variable of an older spec that the service has made secret since. Its value may also stand in that spec's
/// command or health check.
pub fn later_secret<'a>(older: &TaskSpec, present: &'a ServiceSpec) -> Option<&'a str> {
    let mut secret = present.task.container.secrets.iter().filter_map(|used| name_at(&used.file.name));
    secret.find(|name| older.container.env.iter().any(|line| line.split_once('=').is_some_and(|(own, _)| own == *name)))
}
