//! Preserves a service's Compose-only settings when a Docker client updates the service. Docker's clients do not know
//! these settings, and would drop them.
//!
//! The module also handles a skep deploy of a service that `docker stack deploy` created. If the deploy only adds
//! Compose's defaults, the service keeps its task template, so its tasks do not restart.

use std::mem::take;

use super::{Extras, volumes};
use crate::containers::reference::Reference;
use crate::path::clean;
use crate::services::service::{KEPT_CONSTRAINTS_LABEL, PortConfig, ServiceSpec};

/// Copies the fields that Docker's API lacks from a service's `present` spec to the `spec` that replaces it. A field
/// goes when its port, network or volume goes. `id_of` returns the id of the network that a client named.
pub fn carry_over(spec: &mut ServiceSpec, present: &ServiceSpec, id_of: &dyn Fn(&str) -> Option<String>) {
    carry_constraints(spec, present);
    let container = &mut spec.task.container;
    let mounts = &container.mounts;
    let is_mounted = |path: &str| mounts.iter().any(|mount| clean(&mount.target) == clean(path));
    if container.extras.is_none()
        && let Some(mut extras) = present.task.container.extras.clone()
    {
        extras.tmpfs.retain(|path, _| !is_mounted(path));
        let repository = |image: &str| image.parse::<Reference>().ok().map(|image| image.name());
        if repository(&container.image) != repository(&present.task.container.image) {
            extras.database.clear();
        }
        container.extras = extras.into_field();
    }
    if container.shipped.is_empty() {
        // A seed needs its volume, and a read-only tree needs its path for itself.
        let kept = present.task.container.shipped.iter().filter(|files| files.is_seed == is_mounted(&files.target));
        container.shipped = kept.cloned().collect();
    }
    // Clients are not shown a stored name server that is no address. Without it, a scale would replace all tasks.
    if let (Some(dns), Some(earlier)) = (&mut container.dns, &present.task.container.dns)
        && dns.nameservers == earlier.usable_nameservers()
    {
        dns.nameservers.clone_from(&earlier.nameservers);
    }
    let fixed: Vec<_> = present.networks().iter().filter(|attachment| attachment.address.is_some()).collect();
    for earlier in fixed {
        for attachment in spec.task.networks.iter_mut().chain(&mut spec.networks) {
            if attachment.target == earlier.target || id_of(&attachment.target).is_some_and(|id| id == earlier.target) {
                attachment.address = attachment.address.or(earlier.address);
            }
        }
    }
    if let (Some(endpoint), Some(earlier)) = (&mut spec.endpoint, &present.endpoint) {
        carry_addresses(&mut endpoint.ports, &earlier.ports);
    }
}

/// Keeps the constraints by which a takeover holds a service with its data. A stack's file has neither them nor their
/// label, while `--constraint-rm` leaves the label.
fn carry_constraints(spec: &mut ServiceSpec, present: &ServiceSpec) {
    let Some(kept) = present.labels.get(KEPT_CONSTRAINTS_LABEL) else { return };
    let names_node = spec
        .task
        .constraints()
        .any(|constraint| constraint.starts_with("node.id") || constraint.starts_with("node.hostname"));
    if !names_node && !spec.labels.contains_key(KEPT_CONSTRAINTS_LABEL) {
        let still_kept = present.task.constraints().filter(|constraint| kept.split(',').any(|own| own == *constraint));
        spec.task.placement.get_or_insert_default().constraints.extend(still_kept.cloned());
        spec.labels.insert(KEPT_CONSTRAINTS_LABEL.to_owned(), kept.clone());
    }
}

/// Pairs each port with an earlier one: first those with the same two numbers, then those with one of them. So a port
/// that gets another number stays as private as it was, and a port that is added is open to all.
fn carry_addresses(ports: &mut [PortConfig], earlier: &[PortConfig]) {
    type PortMatch = fn(&PortConfig, &PortConfig) -> bool;
    let likenesses: [PortMatch; 3] = [
        |new, old| new.published_port == old.published_port && new.target_port == old.target_port,
        |new, old| new.published_port == old.published_port && new.published_port != 0,
        |new, old| new.target_port == old.target_port,
    ];
    let mut earlier: Vec<&PortConfig> = earlier.iter().collect();
    let mut unpaired: Vec<&mut PortConfig> = ports.iter_mut().collect();
    for are_alike in likenesses {
        unpaired.retain_mut(|port| {
            let found = earlier.iter().position(|old| old.protocol == port.protocol && are_alike(port, old));
            let Some(index) = found else { return true };
            port.host_ip = port.host_ip.or(earlier.remove(index).host_ip);
            false
        });
    }
}

/// Keeps the template of a service that `docker stack deploy` made, if `spec` only adds what every Compose service
/// gets without asking. Its tasks run on, and the additions come with the first real change.
pub fn keep_equivalent_template(spec: &mut ServiceSpec, live: &ServiceSpec) {
    if live.task.container.extras.is_some() {
        return;
    }
    let mut plain = spec.task.clone();
    plain.container.mounts.retain(|mount| !volumes::is_of_image(spec, mount));
    let extras = take(&mut plain.container.extras).unwrap_or_default();
    let asked = Extras {
        patient_start: false,
        resolves_own_names: false,
        image_volumes: Vec::new(),
        database: String::new(),
        expose: Vec::new(),
        ..*extras
    };
    if asked == Extras::default() && super::stock::is_alike(&live.task, &plain) {
        spec.task = live.task.clone();
    }
}
