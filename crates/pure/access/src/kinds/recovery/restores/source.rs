//! Decides how a snapshot is restored: as the files of a volume, as the files of a host's folder, or by loading a
//! database dump.

use skep_model::containers::container::HealthConfig;
use skep_model::data::backup::policy::{self, CONSISTENCY_LABEL, DUMP, LOAD_LABEL};
use skep_model::data::backup::{Load, Loader, Policy, Restoration, Snapshot};
use skep_model::data::volume::database::Database;
use skep_model::data::volume::mounts::is_within;
use skep_model::deploys::stack::Content;
use skep_model::services::service::Service;
use skep_model::services::task::{Mount, MountKind, RestartCondition, RestartPolicy, TaskSpec};
use skep_store::View;

use crate::volume_use::written_mounts;

/// The folders in which a server writes its socket, its lock and its log.
const SCRATCH_FOLDERS: [&str; 4] = ["/run", "/var/run", "/var/log", "/tmp"];

/// `command` replaces the label's, unless it is empty. With `content`, a dump is loaded by that revision's database.
pub(crate) fn in_place(
    view: &View,
    name: &str,
    snapshot: &Snapshot,
    command: &str,
    content: Option<&Content>,
) -> Result<Restoration, String> {
    // The snapshot's own path is not trusted: any host that has had the volume could have written it.
    let folder = view.protection(name).and_then(|policy| policy.folder.clone());
    if snapshot.is_hollow() {
        return Err(format!("snapshot {} holds nothing; choose another", snapshot.short_id()));
    }
    if let Some(path) = snapshot.details.folder.as_ref().filter(|_| folder.is_none()) {
        return Err(format!(
            "it is the folder {path} of a host, which no service of this swarm mounts. Deploy its stack first, or \
             restore it with --as"
        ));
    }
    let loader = snapshot.is_dump().then(|| loader(view, name, command, content, snapshot)).transpose().map_err(|reason| {
        format!(
            "its backup is the output of a hook, and {reason}. `skep backup restore {name} --as {name}-dump` puts that \
             file into a new volume"
        )
    })?;
    Ok(Restoration { folder, loader: loader.map(Box::new), ..Restoration::new(name, snapshot.clone()) })
}

/// The reason why a dump of the volume would not come back by itself.
pub fn why_not_loadable(view: &View, name: &str, dump: &Snapshot) -> Option<String> {
    loader(view, name, "", None, dump).err()
}

pub(super) fn loader(
    view: &View,
    name: &str,
    command: &str,
    content: Option<&Content>,
    dump: &Snapshot,
) -> Result<Loader, String> {
    let is_own_dump = dump.details.labels.get(CONSISTENCY_LABEL).is_some_and(|value| value == DUMP);
    let mut writers = Vec::new();
    for live in view.services() {
        let of_revision = content.and_then(|content| content.services.get(&live.spec.name)).map(|entry| &entry.spec);
        for mount in written_mounts(view, live).into_iter().filter(|mount| mount.name == name) {
            let policy = Policy::of_mount(&live.spec, &mount).unwrap_or_default();
            let earlier = of_revision.map(|spec| written_mounts(view, &Service::new(live.id.clone(), spec.clone())));
            let mount = earlier.into_iter().flatten().find(|mount| mount.name == name).unwrap_or(mount);
            writers.push((of_revision.unwrap_or(&live.spec), mount.target, policy));
        }
    }
    let writer = writers.into_iter().max_by_key(|(spec, _, policy)| {
        (policy.load.is_some(), policy.hook.is_some(), is_own_dump && Database::of(&spec.task.container).is_some())
    });
    let (spec, mount_point, policy) = writer.ok_or("no service writes to the volume: deploy its database first")?;
    let database = Database::of(&spec.task.container);
    let command = match database.filter(|_| command.is_empty() && (is_own_dump || policy.is_dump)) {
        Some(database) => database.load_command(),
        None => {
            let load = match command {
                "" => policy.load.ok_or(format!("no command loads it: set the label {LOAD_LABEL}, or give --load"))?,
                given => policy::hook(given).map_err(|invalid| format!("--load {invalid}"))?,
            };
            database.map(|database| database.after_own_load(&load)).unwrap_or(load)
        }
    };
    let mount = spec.task.container.mounts.iter().find(|mount| mount.target == mount_point && spec.workload.is_none());
    let mount = mount.ok_or("only a service's main container can load a dump, not a sidecar or a pod")?;
    let subpath = mount.volume.as_ref().map(|volume| volume.subpath.clone()).unwrap_or_default();
    Ok(Loader { task: isolated(&spec.task, &mount_point), load: Load { mount_point, subpath, command } })
}

/// The main container without its networks, its labels and its way to change any data.
pub(crate) fn isolated(task: &TaskSpec, mount_point: &str) -> TaskSpec {
    let mut container = task.container.clone();
    container.labels.clear();
    // A health check may need the tables.
    container.healthcheck = Some(HealthConfig { test: vec!["NONE".to_owned()], ..HealthConfig::default() });
    let extras = container.extras.get_or_insert_default();
    extras.no_network = true;
    extras.container_name.clear();
    extras.mac_address.clear();
    container.shipped.retain(|files| files.target != mount_point);
    for files in container.shipped.iter_mut().filter(|files| files.is_seed) {
        files.is_seed = false;
        container.mounts.retain(|mount| mount.target != files.target);
    }
    // A socket takes commands also through a read-only mount.
    container.mounts.retain(|mount| mount.kind != MountKind::Bind || mount.source.rsplit('.').next() != Some("sock"));
    for mount in container.mounts.iter_mut().filter(|mount| !mount.read_only) {
        let is_scratch = mount.kind == MountKind::Bind
            && SCRATCH_FOLDERS.iter().any(|folder| is_within(&mount.target, folder))
            && !is_within(&mount.target, "/run/secrets");
        if mount.kind == MountKind::Volume || mount.target == mount_point || is_scratch {
            *mount = Mount { kind: MountKind::Volume, target: mount.target.clone(), ..Mount::default() };
        }
        mount.read_only = mount.kind == MountKind::Bind;
    }
    let mut resources = task.resources.clone();
    resources.iter_mut().for_each(|resources| resources.reservations = None);
    let restart = RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() };
    TaskSpec { container, resources, restart: Some(restart), ..TaskSpec::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loader_gets_no_socket_and_writes_to_no_folder_of_the_host() {
        let bind = |source: &str, target: &str, read_only| Mount {
            kind: MountKind::Bind,
            source: source.into(),
            target: target.into(),
            read_only,
            ..Mount::default()
        };
        let scratch = |target: &str| Mount { kind: MountKind::Volume, target: target.into(), ..Mount::default() };
        for (mount, expected) in [
            (bind("/srv/agent.sock", "/agent.sock", true), None),
            (bind("/srv/agent.sock", "/run/agent.sock", false), None),
            (bind("/srv/db", "/data", false), Some(scratch("/data"))),
            (bind("/srv/sockets", "/var/run/postgresql", false), Some(scratch("/var/run/postgresql"))),
            (bind("/srv/logs", "/var/log/mysql", false), Some(scratch("/var/log/mysql"))),
            (bind("/srv/keys", "/run/secrets/db", false), Some(bind("/srv/keys", "/run/secrets/db", true))),
            (bind("/srv/keys", "/run/keys", true), Some(bind("/srv/keys", "/run/keys", true))),
            (bind("/srv/settings", "/etc/db", false), Some(bind("/srv/settings", "/etc/db", true))),
            (Mount { source: "uploads".into(), ..scratch("/uploads") }, Some(scratch("/uploads"))),
        ] {
            let mut task = TaskSpec::default();
            task.container.mounts.push(mount.clone());
            assert_eq!(isolated(&task, "/data").container.mounts, Vec::from_iter(expected), "{}", mount.target);
        }
    }
}
