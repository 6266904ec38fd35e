//! Chooses between `start-first` and `stop-first` for updates and rollbacks, when the Compose file sets no order.

use skep_model::deploys::stack::Content;
use skep_model::deploys::stack::request::StackRequest;
use skep_model::nodes::node::{Availability, NodeState};
use skep_model::services::overlap;
use skep_model::services::service::{ServiceSpec, UpdateOrder};
use skep_model::services::task::Resources;
use skep_store::View;
use skep_store::apply::same_template;

/// The specs must be complete, because an image's volumes and a pod's other containers count too.
pub(super) fn choose(view: &View, requested: &StackRequest, content: &mut Content) {
    for (name, service) in &requested.services {
        let Some(spec) = content.services.get_mut(name).map(|entry| &mut entry.spec) else { continue };
        let may_overlap = overlap::overlap_obstacle(spec).is_none() && has_room_for_one_more(view, spec);
        let Some(update) = &mut spec.update else { continue };
        if !service.has_own_order {
            update.order = if may_overlap { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst };
        }
        // A file that asks for stop-first has a reason that holds for a rollback, too.
        if !service.has_own_rollback_order
            && let Some(rollback) = &mut spec.rollback
        {
            rollback.order = update.order;
        }
    }
}

/// Whether a new task's reservation fits beside the running tasks. If not, `start-first` would wait for ever.
fn has_room_for_one_more(view: &View, spec: &ServiceSpec) -> bool {
    let needed = spec.task.reserved();
    let Some(live) = view.service_named(&spec.name).filter(|_| needed != Resources::default()) else { return true };
    // A deploy that replaces no task must not change the service because of the nodes' load.
    if same_template(&live.spec, spec) {
        return live.spec.update.is_none_or(|update| update.order == UpdateOrder::StartFirst);
    }
    let open =
        view.nodes().filter(|it| it.status.state == NodeState::Ready && it.spec.availability == Availability::Active);
    let mut left = open.map(|node| view.unreserved(node));
    left.any(|left| left.nano_cpus >= needed.nano_cpus && left.memory_bytes >= needed.memory_bytes)
}

#[cfg(test)]
mod tests {
    use skep_model::deploys::stack::StackService;
    use skep_model::deploys::stack::request::ServiceRequest;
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
        choose(
            &View::default(),
            &StackRequest { services: [("web".into(), service)].into(), ..StackRequest::default() },
            &mut content,
        );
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
