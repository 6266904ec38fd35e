//! Lists the published ports that open a data server, or bypass a route's password, although nobody has asked for that.

use skep_access::protected_ports::{PortJudge, ProtectedPort};
use skep_model::STACK_LABEL;
use skep_model::monitoring::alerts::Problems;
use skep_model::services::service::ServiceSpec;
use skep_store::View;

pub(crate) fn find(view: &View) -> Vec<(&ServiceSpec, ProtectedPort)> {
    let judge = PortJudge::of(view);
    let specs = view.services().map(|service| &service.spec);
    specs.flat_map(|spec| judge.open_by_accident(view, spec).into_iter().map(move |found| (spec, found))).collect()
}

pub(crate) fn says(spec: &ServiceSpec, found: &ProtectedPort) -> String {
    format!("Port {}, and is open to everybody who reaches a host.", found.describe(&spec.name))
}

pub(crate) fn advice(view: &View, spec: &ServiceSpec, found: &ProtectedPort) -> String {
    if spec.labels.get(STACK_LABEL).is_some_and(|stack| view.current_files(stack).is_some()) {
        let (private, open) = (found.at("127.0.0.1"), found.at("0.0.0.0"));
        format!("Write {private} in its Compose file, and deploy. If it must stay open, write {open}.")
    } else {
        format!("Do not publish it: you have `skep port-forward {} {}`.", spec.name, found.port.target_port)
    }
}

pub fn problems(view: &View) -> Problems {
    let found = find(view).into_iter().map(|(spec, found)| {
        (format!("exposed/{}", spec.name), format!("{} {}", says(spec, &found), advice(view, spec, &found)))
    });
    found.collect()
}
