//! Checks that a node has the devices and host addresses that a task asks for.

use std::net::IpAddr;

use skep_model::containers::container::DeviceRequest;
use skep_model::nodes::node::Node;
use skep_model::services::service::PortConfig;
use skep_model::services::task::TaskSpec;

#[derive(Clone, Debug, Default)]
pub(crate) struct Hardware {
    paths: Vec<String>,
    requests: Vec<DeviceRequest>,
    pub(crate) addresses: Vec<IpAddr>,
}

impl Hardware {
    pub(crate) fn of(spec: &TaskSpec, ports: &[PortConfig]) -> Self {
        let addresses = ports.iter().filter_map(PortConfig::bound_address).collect();
        let mut hardware = Self { addresses, ..Self::default() };
        for extras in spec.containers().filter_map(|container| container.extras.as_ref()) {
            hardware.paths.extend(extras.devices.iter().map(|device| device.path_on_host.clone()));
            hardware.requests.extend_from_slice(&extras.device_requests);
        }
        hardware
    }

    pub(crate) fn has_devices(&self, node: &Node) -> bool {
        let inventory = &node.description.inventory;
        self.paths.iter().all(|path| inventory.has_device(path))
            && self.requests.iter().all(|request| inventory.satisfies(request))
    }

    pub(crate) fn has_addresses(&self, node: &Node) -> bool {
        self.addresses.iter().all(|address| node.description.inventory.has_address(*address))
    }

    /// The devices in words.
    pub(crate) fn devices(&self) -> Vec<String> {
        let named = |request: &DeviceRequest| {
            let gpu = format!("{} GPU", request.driver);
            let gpu = gpu.trim_start();
            match (request.driver.as_str(), request.device_ids.join(", "), request.count) {
                ("cdi", ids, _) => ids,
                (_, ids, _) if !ids.is_empty() => format!("{gpu} {ids}"),
                (_, _, count @ 2..) => format!("{count} {gpu}s"),
                _ => format!("one {gpu}"),
            }
        };
        self.paths.iter().cloned().chain(self.requests.iter().map(named)).collect()
    }

    pub(crate) fn needs_cdi(&self) -> bool {
        !self.requests.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use skep_model::containers::container::DeviceMapping;
    use skep_model::nodes::inventory::Inventory;
    use skep_model::services::service::{EndpointSpec, Mode, PublishMode, ServiceSpec};
    use skep_store::Change;

    use super::*;
    use crate::tests::{World, node_id, replicas};

    fn report(world: &mut World, node: &str, edit: fn(&mut Inventory)) {
        let node_id = node_id(node);
        let mut description = Box::new(world.view().node(&node_id).unwrap().description.clone());
        edit(&mut description.inventory);
        world.apply(vec![Change::SetNodeDescription { node_id, description }]);
        world.settle();
    }

    fn publish(spec: &mut ServiceSpec, last: u8) {
        let host_ip = Some([192, 0, 2, last].into());
        let mode = PublishMode::Host;
        let ports = vec![PortConfig { target_port: 53, published_port: 53, mode, host_ip, ..PortConfig::default() }];
        spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
    }

    #[test]
    fn a_task_waits_for_the_node_with_its_device_or_address_and_explain_names_it() {
        type Case = (fn(&mut ServiceSpec), fn(&mut Inventory), &'static str);
        let cases: [Case; _] = [
            (
                |spec| {
                    let device = DeviceMapping { path_on_host: "/dev/dri".into(), ..DeviceMapping::default() };
                    spec.task.container.extras.get_or_insert_default().devices.push(device);
                },
                |inventory| _ = inventory.devices.insert("/dev/dri/card0".into()),
                "Its node must have /dev/dri",
            ),
            (
                |spec| {
                    let request = DeviceRequest { driver: "nvidia".into(), count: 1, ..DeviceRequest::default() };
                    spec.task.container.extras.get_or_insert_default().device_requests.push(request);
                },
                |inventory| _ = inventory.cdi_devices.insert("nvidia.com/gpu=0".into()),
                "Its node must have one nvidia GPU",
            ),
            (
                |spec| publish(spec, 1),
                |inventory| _ = inventory.addresses.insert([192, 0, 2, 1].into()),
                "Its ports are published on 192.0.2.1",
            ),
        ];
        for ((need, provide, advice), mode) in
            cases.iter().flat_map(|case| [(case, Mode::default()), (case, Mode::Global)])
        {
            let mut world = World::new(3);
            let service = world.create("web", |spec| {
                need(spec);
                spec.mode = mode;
            });
            world.settle();
            assert_eq!(world.running(&service).len(), 0);
            let explained = crate::explain::explain(world.view(), world.view().service(&service).unwrap(), world.now);
            assert!(explained.findings.iter().any(|finding| finding.advice.contains(advice)), "{explained:?}");
            report(&mut world, "n2", *provide);
            assert_eq!((world.spread(&service).as_str(), world.tasks(&service).len()), ("n2:1", 1));
        }
    }

    #[test]
    fn services_share_a_host_port_on_different_addresses() {
        let mut world = World::new(1);
        report(&mut world, "n1", |inventory| {
            inventory.addresses.extend([1, 2].map(|last| IpAddr::from([192, 0, 2, last])))
        });
        let first = world.create("first", |spec| publish(spec, 1));
        let second = world.create("second", |spec| {
            publish(spec, 2);
            replicas(spec, 2);
        });
        world.settle();
        assert_eq!((world.running(&first).len(), world.running(&second).len()), (1, 1));
    }
}
