//! Decides for which services the hosts measure load, such as CPU use or requests in flight.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_model::ServiceId;
use skep_model::admin::settings::Settings;
use skep_model::deploys::automation::AutomationRecord;
use skep_model::deploys::automation::canary::Canary;
use skep_model::deploys::automation::scale::Scale;
use skep_model::deploys::stack::chores::ServiceStop;
use skep_model::deploys::stack::previews::Preview;
use skep_model::routing::load::{CanaryShare, Meter};
use skep_model::services::service::Service;
use skep_routes::selection::may_have_routes;
use skep_store::{Event, Object, View};

/// Every host gets all of them, because a request can arrive at any.
pub(crate) struct Meters(pub(crate) BTreeMap<ServiceId, Meter>);

impl Meters {
    pub(crate) fn of(view: &View) -> Arc<Self> {
        view.derived(|view| {
            let records = view.all::<AutomationRecord>();
            let measured = records.filter(|record| record.spec.scaling.is_some() || record.spec.trial.is_some());
            let services = measured.filter_map(|record| view.find_service(record.name).ok());
            let services = services.chain(view.all::<Preview>().flat_map(|preview| view.services_of(preview.name)));
            Self(services.filter_map(|service| Some((service.id.clone(), meter(view, service)?))).collect())
        })
    }

    pub(crate) fn depend_on(event: &Event) -> bool {
        matches!(event.object, Object::Service(..))
            || event.is_about::<AutomationRecord>()
            || event.is_about::<Settings>()
            || event.is_about::<ServiceStop>()
            || event.is_about::<Preview>()
    }
}

fn meter(view: &View, service: &Service) -> Option<Meter> {
    let mut meter = Meter::default();
    if let Some(scale) = view.policy::<Scale>(&service.spec) {
        meter.cpu_after = scale.needs_usage().then_some(scale.warm_up);
        meter.reads_memory = scale.memory.is_some();
        meter.counts_requests = scale.needs_proxy();
        meter.may_sleep = scale.may_sleep();
        meter.ignore = scale.ignore;
    }
    if let Some(Canary { percent, .. }) = view.holding_trial(service).and_then(|_| view.policy(&service.spec)) {
        let spec_version = service.spec_version;
        let tasks = view.tasks_of_service(&service.id).filter(|task| task.spec_version == spec_version);
        meter.canary = Some(CanaryShare { spec_version, percent, tasks: tasks.map(|task| task.id.clone()).collect() });
        meter.counts_requests = true;
    }
    if view.preview_with(&service.spec).is_some() && may_have_routes(&service.spec) {
        (meter.counts_requests, meter.may_sleep) = (true, true);
    }
    // No request wakes a service that a user has stopped.
    (meter != Meter::default() && (view.is_sleeper(service) || !view.is_stopped(&service.id))).then_some(meter)
}
