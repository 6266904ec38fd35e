//! Reserves and assigns the fixed addresses that tasks ask for (`ipv4_address` in a Compose file).

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use skep_model::deploys::stack::{Revision, Stack};
use skep_model::networking::network::Network;
use skep_store::{AddressOwner, View};

/// The addresses on a network that services ask for, which nobody else may get. This includes services that a deploy
/// has not created yet. Only a network with a chosen subnet is searched, because only there a user knows its addresses.
pub(super) fn reserved(view: &View, network: &Network) -> BTreeSet<Ipv4Addr> {
    if network.spec.subnet.is_none() {
        return BTreeSet::new();
    }
    let wanted =
        view.all::<Stack>().filter_map(|stack| view.get::<Revision>(&Revision::key(stack.name, stack.spec.wanted)));
    let coming = wanted.flat_map(|revision| revision.spec.content.services.values()).map(|service| &service.spec);
    let specs = view.services().map(|service| &service.spec).chain(coming);
    let attachments = specs.flat_map(|spec| spec.networks()).filter(|asked| asked.target == network.id.as_str());
    attachments.filter_map(|asked| asked.address).collect()
}

/// Returns the address with its network's prefix length, or why a task cannot have it now.
pub(super) fn take(view: &View, network: &Network, address: Ipv4Addr) -> Result<Ipv4Net, String> {
    let refused = |reason: String| Err(format!("the address {address} on network {} {reason}", network.spec.name));
    let Some(subnet) = network.allocation.as_ref().map(|allocation| allocation.subnet) else {
        return refused("has no subnet yet".to_owned());
    };
    if !subnet.contains(&address) {
        return refused(format!("is not in its subnet {subnet}"));
    }
    if !network.gives(address) || address == subnet.network() || address == subnet.broadcast() {
        return refused("is reserved".to_owned());
    }
    let owner = view.addresses(&network.id).and_then(|addresses| addresses.owner(address));
    match owner.filter(|_| view.abandoned_by(&network.id, address).is_none()) {
        Some(owner) => refused(format!("is in use by {}", name_of(view, owner))),
        None => Ipv4Net::new(address, subnet.prefix_len()).map_err(|error| error.to_string()),
    }
}

fn name_of(view: &View, owner: &AddressOwner) -> String {
    let name = match owner {
        AddressOwner::Service(id) => view.service(id).map(|service| format!("the service {}", service.spec.name)),
        AddressOwner::Task(id) => view.task(id).map(|task| format!("the task {}", task.name())),
        AddressOwner::Node(id) => view.node(id).map(|node| format!("the node {}", node.description.hostname)),
        AddressOwner::Container(id) => Some(format!("the container {}", id.short())),
    };
    name.unwrap_or_else(|| "another endpoint".to_owned())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use skep_model::ServiceId;
    use skep_model::networking::network::NetworkSpec;
    use skep_store::Change;

    use super::*;
    use crate::tests::{World, join, replicas};

    fn world() -> World {
        let mut world = World::new(2);
        let subnet = Some("10.9.0.0/28".parse().unwrap());
        let spec = NetworkSpec { name: "net".into(), driver: "overlay".into(), subnet, ..NetworkSpec::default() };
        world.apply(vec![Change::CreateNetwork(Box::new(Network::new("net".parse().unwrap(), spec)))]);
        world
    }

    fn create(world: &mut World, name: &str, count: u64, last: Option<u8>) -> ServiceId {
        world.create(name, |spec| {
            replicas(spec, count);
            join(spec, "net");
            spec.task.networks[0].address = last.map(|last| [10, 9, 0, last].into());
        })
    }

    #[test]
    fn a_fixed_address_is_given_to_nobody_else() {
        let mut world = world();
        let (web, dns) = (create(&mut world, "web", 4, None), create(&mut world, "dns", 0, Some(3)));
        world.settle();
        assert_eq!(world.running(&web).len(), 4);
        world.update(&dns, |spec| replicas(spec, 1));
        world.settle();
        assert_eq!(world.running(&dns)[0].networks[0].address.to_string(), "10.9.0.3/28");
        for (last, reason) in [(3, "is in use by the task dns.1."), (1, "is reserved"), (99, "is not in its subnet")] {
            let other = create(&mut world, &format!("other{last}"), 1, Some(last));
            world.settle();
            let error = &world.tasks(&other)[0].status.error;
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn a_fixed_address_passes_to_the_next_task_after_an_update_and_after_a_hosts_death() {
        let mut world = world();
        let dns = create(&mut world, "dns", 1, Some(3));
        world.settle();
        let wanted_task = |world: &World| {
            let task = world.running(&dns).into_iter().find(|task| task.is_wanted()).unwrap();
            assert_eq!(task.networks[0].address.to_string(), "10.9.0.3/28");
            task
        };
        let first = wanted_task(&world);
        world.update(&dns, |spec| spec.task.force_update += 1);
        world.pass(Duration::from_secs(30));
        let second = wanted_task(&world);
        assert_ne!(second.id, first.id);
        world.kill(second.node_id.as_ref().unwrap().as_str());
        world.pass(Duration::from_secs(30));
        assert_ne!(wanted_task(&world).node_id, second.node_id);
        assert_eq!(world.view().task(&second.id).unwrap().networks, []);
    }
}
