//! Tests how memory allocations grow with these inputs: the size of a secret or config, the number of join tokens, the
//! number of volumes in a backup, and a node's number of devices and addresses.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use serde_json::json;
use skep_access::{BlobKind, Intent, Selection, TargetAddress, TargetRequest};
use skep_control::membership;
use skep_model::containers::secret::{MAX_CONFIG_BYTES, MAX_SECRET_BYTES, SecretBytes};
use skep_model::data::backup::{BackupRun, MAX_VOLUMES_PER_RUN, Stage};
use skep_model::deploys::stack::Outcome;
use skep_model::nodes::inventory::{Inventory, MAX_REPORTED};
use skep_model::nodes::node::Role;

use super::{assert_linear, assert_linear_in_bytes, growth_of, named};
use crate::swarm::{Swarm, address, node_id};

const MAX_JOIN_TOKENS: usize = 1000;

/// As in Docker, the data must be smaller than the limit.
#[test]
fn bytes_of_a_secret_and_of_a_config() {
    for (kind, limit) in [(BlobKind::Secret, MAX_SECRET_BYTES), (BlobKind::Config, MAX_CONFIG_BYTES)] {
        let key = &format!("{}s", kind.noun());
        let web = json!({"image": "app", key: ["large"]});
        let compose = json!({"services": {"web": web}, key: {"large": {"external": true}}}).to_string();
        let input = |bytes| (Swarm::new(3), SecretBytes(vec![b'x'; bytes]));
        assert_linear_in_bytes(limit - 1, input, |(mut swarm, data)| {
            swarm.write(&Intent::SetBlob { kind, name: "large".into(), data, author: "root".into() }, false);
            assert_eq!(swarm.deploy(&compose), Outcome::Deployed);
        });
    }
}

#[test]
fn join_tokens() {
    let intent = Intent::CreateJoinToken { role: Role::Worker, life: Some(Duration::from_hours(1)), uses: None };
    let input = |count| (Swarm::new(1), count);
    assert_linear(MAX_JOIN_TOKENS, input, |(mut swarm, count)| {
        for _ in 0..count {
            swarm.write(&intent, false);
            swarm.settle();
        }
        assert_eq!(swarm.view().join_tokens().count(), count);
    });
}

/// The service asks for every device.
#[test]
fn devices_and_addresses_of_a_node() {
    let input = |count: usize| {
        let inventory = Inventory {
            devices: (0..count).map(|number| format!("/dev/video{number}")).collect(),
            cdi_devices: (0..count).map(|number| format!("nvidia.com/gpu={number}")).collect(),
            addresses: (0x0a80_0001..).take(count).map(Ipv4Addr::from_bits).map(IpAddr::V4).collect(),
        };
        let devices = Vec::from_iter(inventory.devices.iter().chain(&inventory.cdi_devices));
        let compose = json!({"services": {"web": {"image": "app", "devices": devices}}}).to_string();
        (Swarm::new(3), inventory, compose)
    };
    assert_linear(MAX_REPORTED, input, |(mut swarm, inventory, compose)| {
        let id = node_id(2);
        let mut description = swarm.view().node(&id).unwrap().description.clone();
        description.inventory = inventory;
        swarm.commit(membership::ready(swarm.view(), &id, &description, Some(address(2).into()), swarm.now));
        assert_eq!(swarm.deploy(&compose), Outcome::Deployed);
    });
}

/// Counts the work until the hosts have their jobs, which these hosts do not run. Each snapshot names all volumes
/// of its stack, so that part of the output is a square, and the bar is wider.
#[test]
fn volumes_of_a_backup() {
    let input = |count| {
        let mut swarm = Swarm::new(3);
        let services = named("s", count, |number| json!({"image": "app", "volumes": [format!("v{number}:/data")]}));
        let compose = json!({"services": services, "volumes": named("v", count, |_| json!({}))});
        assert_eq!(swarm.deploy(&compose.to_string()), Outcome::Deployed);
        let address = TargetAddress { url: "/backups".into(), ..TargetAddress::default() };
        let target = TargetRequest { address, schedule: "off".into(), ..TargetRequest::default() };
        swarm.write(&Intent::SetBackupTarget(Box::new(target)), false);
        swarm.settle();
        (swarm, count)
    };
    let growth = growth_of(MAX_VOLUMES_PER_RUN, input, |(mut swarm, count)| {
        let name = swarm.write(&Intent::BackUp(Selection::All), false).id;
        swarm.settle();
        let run = swarm.view().get::<BackupRun>(&name).unwrap();
        assert_eq!((run.spec.work.volumes().len(), &run.status.stage), (count, &Stage::Preparing));
    });
    assert!(growth <= 20.0, "{growth:.1}");
}
