//! Chooses between `start-first` and `stop-first` for updates and rollbacks, when the Compose file sets no order.

use skep_model::deploys::stack::Content;
use skep_model::deploys::stack::request::{ServiceRequest, StackRequest};
use skep_model::nodes::node::{Availability, NodeState};
use skep_model::services::overlap;
use skep_model::services::service::{ServiceSpec, UpdateOrder};
use skep_model::services::task::Resources;
use skep_store::View;
use skep_store::apply::same_template;

use super::present::replicas;

/// The specs must be complete, because an image's volumes and a pod's other containers count too.
pub(super) fn choose(requested: &StackRequest, content: &mut Content) {
    for (name, service) in &requested.services {
        let Some(spec) = content.services.get_mut(name).map(|entry| &mut entry.spec) else { continue };
        let may_overlap = overlap::overlap_obstacle(spec).is_none();
        set_default(service, spec, if may_overlap { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst });
    }
}

/// Chooses `stop-first` if a new task would wait for the room that the old task reserves. The spec must be admitted, so
/// that it can be compared with the live one.
pub(super) fn fit_reservations(view: &View, service: &ServiceRequest, spec: &mut ServiceSpec) {
    let needed = spec.task.reserved();
    let Some(live) = view.service_named(&spec.name).filter(|_| needed != Resources::default()) else { return };
    let lacks_room = if same_template(&live.spec, spec) {
        // A deploy that replaces no task must not change the service because of the nodes' load.
        live.spec.update.is_some_and(|update| update.order == UpdateOrder::StopFirst)
    } else {
        let added = replicas(spec).zip(replicas(&live.spec)).map_or(0, |(new, old)| new.saturating_sub(old));
        tasks_that_fit(view, needed) <= added
    };
    if lacks_room {
        set_default(service, spec, UpdateOrder::StopFirst);
    }
}

/// Returns the number of further tasks with this reservation for which the active nodes have room.
fn tasks_that_fit(view: &View, needed: Resources) -> u64 {
    let times = |left: i64, each: i64| left.checked_div(each).map_or(u64::MAX, i64::unsigned_abs);
    let open =
        view.nodes().filter(|it| it.status.state == NodeState::Ready && it.spec.availability == Availability::Active);
    open.map(|node| view.unreserved(node))
        .map(|left| times(left.nano_cpus, needed.nano_cpus).min(times(left.memory_bytes, needed.memory_bytes)))
        .fold(0, u64::saturating_add)
}

fn set_default(service: &ServiceRequest, spec: &mut ServiceSpec, order: UpdateOrder) {
    let Some(update) = &mut spec.update else { return };
    if !service.has_own_order {
        update.order = order;
    }
    // A file that asks for stop-first has a reason that holds for a rollback, too.
    if !service.has_own_rollback_order
        && let Some(rollback) = &mut spec.rollback
    {
        rollback.order = update.order;
    }
}

#[cfg(test)]
mod tests {
    use skep_model::deploys::stack::StackService;
    use skep_model::deploys::validate::STOP_AFTER_LABEL;
    use skep_model::services::service::UpdateConfig;
    use skep_model::services::service::UpdateOrder::{StartFirst, StopFirst};

    use super::*;

    fn orders(edit: fn(&mut ServiceRequest)) -> [UpdateOrder; 2] {
        let mut service = ServiceRequest::default();
        service.spec.update = Some(UpdateConfig::default());
        service.spec.rollback = Some(UpdateConfig::default());
        edit(&mut service);
        let mut content = Content::default();
        content.services.insert("web".into(), StackService { spec: service.spec.clone(), ..StackService::default() });
        choose(&StackRequest { services: [("web".into(), service)].into(), ..StackRequest::default() }, &mut content);
        let spec = &content.services["web"].spec;
        [spec.update, spec.rollback].map(|config| config.unwrap().order)
    }

    #[test]
    fn a_deploy_starts_first_unless_the_task_must_not_run_twice_or_the_file_has_an_order() {
        assert_eq!(orders(|_| ()), [StartFirst; 2]);
        assert_eq!(orders(|web| _ = web.spec.labels.insert(STOP_AFTER_LABEL.into(), "30s".into())), [StopFirst; 2]);
        assert_eq!(orders(|web| web.has_own_order = true), [StopFirst; 2]);
        assert_eq!(orders(|web| web.has_own_rollback_order = true), [StartFirst, StopFirst]);
    }
}
