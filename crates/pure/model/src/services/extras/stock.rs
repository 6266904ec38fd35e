//! Compares the task template that `docker stack deploy` made from a Compose file with the template that skep makes
//! from the same file.
//!
//! If the two are equivalent, skep can take over the service without restarting its tasks.

use crate::services::task::{BindOptions, FileTarget, RestartCondition, RestartPolicy, TaskSpec, VolumeOptions};

/// Whether the two differ only in spelling, in order, and in defaults that do not matter to a task that already runs.
pub(super) fn is_alike(stock: &TaskSpec, ours: &TaskSpec) -> bool {
    let mut ours = canonical(ours);
    // The stock CLI sends no policy for `restart: no`, nor if the key is absent.
    let is_implied = |policy: &RestartPolicy| {
        RestartPolicy { condition: RestartCondition::Any, ..*policy } == RestartPolicy::default()
    };
    if stock.restart.is_none() && ours.restart.as_ref().is_some_and(is_implied) {
        ours.restart = None;
    }
    canonical(stock) == ours
}

fn canonical(template: &TaskSpec) -> TaskSpec {
    let mut template = template.clone();
    template.resources.get_or_insert_default();
    template.placement.get_or_insert_default().platforms.clear();
    template.networks.sort_by(|a, b| a.target.cmp(&b.target));
    for network in &mut template.networks {
        network.aliases.sort();
        network.aliases.dedup();
    }
    let container = &mut template.container;
    container.pull_auth = None;
    container.privileges.get_or_insert_default();
    container.env.sort();
    container.hosts.sort();
    container.mounts.sort_by(|a, b| a.target.cmp(&b.target));
    for mount in &mut container.mounts {
        if let Some(bind) = &mut mount.bind {
            // The folder of a running task exists.
            bind.create_mountpoint = false;
            if bind.propagation == "rprivate" {
                bind.propagation.clear();
            }
        }
        mount.bind.take_if(|bind| *bind == BindOptions::default());
        mount.volume.take_if(|volume| *volume == VolumeOptions::default());
    }
    container.secrets.iter_mut().for_each(|secret| make_absolute(&mut secret.file, "/run/secrets/"));
    container.secrets.sort_by(|a, b| a.file.name.cmp(&b.file.name));
    container.configs.iter_mut().for_each(|config| make_absolute(&mut config.file, "/"));
    container.configs.sort_by(|a, b| a.file.name.cmp(&b.file.name));
    template
}

fn make_absolute(file: &mut FileTarget, folder: &str) {
    if !file.name.starts_with('/') {
        file.name.insert_str(0, folder);
    }
}
