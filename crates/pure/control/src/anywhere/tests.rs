//! Tests of the leader with the setting `network.anywhere`: assignments, tunnel keys, and the longer timeouts of
//! distant hosts.

use std::time::Duration;

use skep_model::containers::secret::SecretBytes;
use skep_model::networking::anywhere::{HOSTS_SUBNET, hosts_network_id};
use skep_model::nodes::node::ManagerInfo;
use skep_model::resource::Resource;
use skep_store::Change;

use super::*;
use crate::dispatch::{KEY_HURRY, Liveness, LivenessTimeouts, assignments, rotate_tunnel_keys};
use crate::membership;
use crate::tests::{World, node_id};

fn secret(byte: u8) -> SecretBytes {
    SecretBytes(vec![byte; 32])
}

/// n1 is the manager, n2 is behind NAT, and n3 is in another cloud.
pub(crate) fn spread_out() -> World {
    let mut world = World::new(3);
    let manager = Some(ManagerInfo { raft_id: 1, address: "192.168.0.1:2377".parse().unwrap() });
    world.apply(vec![Change::Migrate, Change::SetNodeManager { node_id: node_id("n1"), manager }]);
    for (name, known_as, own) in [("n2", "192.168.0.2", "10.9.0.2"), ("n3", "192.0.2.3", "192.0.2.3")] {
        let mut description = world.view().node(&node_id(name)).unwrap().description.clone();
        description.inventory.addresses.insert(own.parse().unwrap());
        world.apply(membership::ready(world.view(), &node_id(name), &description, known_as.parse().ok(), world.now));
    }
    world.settle();
    world
}

pub(crate) fn turn_on(world: &mut World) {
    let keys = TunnelKeys(NetworkKeys::new(secret(1), secret(2), world.now));
    world.apply(vec![world.view().put(Resource::new(ONLY, keys))]);
}

#[test]
fn all_overlays_take_the_tunnel_only_with_the_setting_and_also_without_keys() {
    let mut world = spread_out();
    let own = node_id("n2");
    let off = skep_agent::dataplane::plan(&assignments(world.view(), &own), &own, 0);
    assert!(off.paths.is_none() && off.overlays.values().all(|overlay| overlay.keys.is_none()));
    turn_on(&mut world);
    let mut set = assignments(world.view(), &own);
    set.tunnel_keys.clear();
    let on = skep_agent::dataplane::plan(&set, &own, 0);
    assert!(on.overlays.contains_key(&hosts_network_id()) && on.overlays.len() == 2);
    for overlay in on.overlays.values() {
        assert!(overlay.keys.is_some());
        assert_eq!(overlay.remote.values().filter(|host| HOSTS_SUBNET.contains(*host)).count(), 2);
    }
}

#[test]
fn distant_hosts_may_be_silent_for_ten_seconds_and_near_ones_may_not() {
    let mut world = spread_out();
    let mut liveness = Liveness::with(world.now, LivenessTimeouts::default());
    ["n1", "n2", "n3"].into_iter().for_each(|name| liveness.heard(&node_id(name), world.now));
    let down = |world: &World, after| liveness.expire(world.view(), world.now.plus(Duration::from_secs(after))).0.len();
    assert_eq!(down(&world, 2), 3);
    turn_on(&mut world);
    assert_eq!([2, 9, 10].map(|seconds| down(&world, seconds)), [1, 1, 3]);
}

#[test]
fn a_removed_node_soon_knows_no_key_of_the_tunnel() {
    let mut world = spread_out();
    turn_on(&mut world);
    world.apply(vec![Change::RemoveNode { node_id: node_id("n3") }]);
    for _ in 0..5 {
        world.now = world.now.plus(KEY_HURRY);
        world.apply(Vec::from_iter(rotate_tunnel_keys(world.view(), world.now, || secret(9))));
    }
    let keys = keys(world.view()).unwrap();
    assert!(keys.current == 4 && keys.keys.iter().all(|key| key.secret == secret(9)));
}
