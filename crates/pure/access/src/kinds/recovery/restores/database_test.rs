//! Makes the job with which a temporary server opens a database's backup (ADR 0063).

use std::collections::BTreeMap;

use skep_model::ServiceId;
use skep_model::containers::priority::{LOW_CPU_SHARES, PREVIEW_OOM_SCORE};
use skep_model::data::backup::{DatabaseTest, FILES_PER_DUMP, Load, Loader, Snapshot};
use skep_model::data::volume::database::{self, Database, START_FILE};
use skep_model::kubernetes::pod_identity::{PodIdentity, PodNaming};
use skep_model::kubernetes::pod_setup::PodSetup;
use skep_model::services::extras::volumes::is_of_image;
use skep_model::services::lifecycle::Lifecycle;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::{ContainerSpec, Mount, Pod, START_SCRIPT_LABEL, TaskSpec};
use skep_store::View;

use super::source::{isolated, loader};
use crate::volume_use::written_mounts;

/// The memory that a server needs to start.
const SERVER_BYTES: u64 = 128 << 20;
/// Data in memory is assumed to be this many times as large as its file.
const MEMORY_PER_FILE: u64 = 3;
/// The beginning of the name under which kubectl shows the temporary server of a pod's database.
const POD_PREFIX: &str = "skep-load";

/// Returns `None` unless the snapshot is a dump that can be loaded, or has the files of a known database.
pub fn database_test(view: &View, name: &str, snapshot: &Snapshot) -> Option<DatabaseTest> {
    let (mut loader, is_partial) = if snapshot.is_dump() {
        (loader(view, name, "", None, snapshot).ok()?, false)
    } else {
        let spec = &view.service(view.derived(Servers::of).0.get(name)?)?.spec;
        let (database, mount) = data_of(spec)?;
        let of_pod = spec.task.setup().and_then(|setup| setup.containers.first()?.subpaths.get(&mount.target));
        let subpath = of_pod.or(mount.volume.as_ref().map(|volume| &volume.subpath)).cloned().unwrap_or_default();
        let load = Load { mount_point: mount.target.clone(), subpath, command: database.open_command() };
        let has_more = database::mounts(&spec.task.container).any(|other| other != mount && !is_of_image(spec, other));
        let mut task = isolated(&spec.task, &mount.target);
        task.pod = lone_pod(&spec.task, &task.container).map(Box::new);
        // Another container of the pod may prepare the server's start.
        let lacks_members = task.pod.is_some() && !spec.task.members().is_empty();
        (Loader { task, load }, has_more || lacks_members)
    };
    let container = &mut loader.task.container;
    let is_in_memory = Database::of(container).is_some_and(Database::is_in_memory);
    let script = format!("until [ -e {START_FILE} ]; do sleep 0.2; done; exec \"$@\"");
    container.labels.insert(START_SCRIPT_LABEL.to_owned(), script);
    // It has nothing to keep, and yields to production.
    "SIGKILL".clone_into(&mut container.stop_signal);
    container.oom_score_adj = PREVIEW_OOM_SCORE;
    container.extras.get_or_insert_default().cpu_shares = LOW_CPU_SHARES;
    let times = |factor: u64| snapshot.bytes.saturating_mul(factor);
    Some(DatabaseTest {
        snapshot: snapshot.id.clone(),
        is_dump: snapshot.is_dump(),
        loader,
        is_partial,
        disk_bytes: times(if snapshot.is_dump() { 1 + FILES_PER_DUMP } else { 1 }),
        memory_bytes: SERVER_BYTES.saturating_add(if is_in_memory { times(MEMORY_PER_FILE) } else { 0 }),
    })
}

/// Returns a pod with only the `isolated` main container of a Kubernetes pod. It stays in the namespace, so that its
/// host gets the same Secrets, but has no label by which a Service could select it.
fn lone_pod(original: &TaskSpec, isolated: &ContainerSpec) -> Option<Pod> {
    let pod = original.pod.as_ref()?;
    let (identity, setup) = (pod.identity.as_ref()?, pod.setup.as_ref()?);
    let mut main = setup.containers.first()?.clone();
    let is_kept = |target: &String| isolated.mounts.iter().any(|it| it.target == *target && !it.source.is_empty());
    main.subpaths.retain(|target, _| is_kept(target) || main.folder_mounts.iter().any(|it| it.target == *target));
    main.host_paths.retain(|target, _| is_kept(target));
    (main.rules, main.pull) = Default::default();
    let identity = PodIdentity {
        namespace: identity.namespace.clone(),
        naming: PodNaming::Random { prefix: POD_PREFIX.to_owned() },
        account: identity.account.clone(),
        ..PodIdentity::default()
    };
    let setup = PodSetup {
        containers: vec![main],
        folders: setup.folders.clone(),
        fs_group: setup.fs_group,
        pull_secrets: setup.pull_secrets.clone(),
        ..PodSetup::default()
    };
    let main = Lifecycle { name: pod.main.name.clone(), ..Lifecycle::default() };
    Some(Pod { main, identity: Some(identity), setup: Some(Box::new(setup)), ..Pod::default() })
}

/// The known servers, by the name of the volume with their files. It is asked for every volume, so it is computed once.
struct Servers(BTreeMap<String, ServiceId>);

impl Servers {
    fn of(view: &View) -> Self {
        let lasting = view.services().filter(|service| !service.spec.mode.is_job());
        let servers = lasting.filter_map(|service| Some((service, data_of(&service.spec)?.1)));
        let volumes = servers.flat_map(|(service, mount)| {
            let with_data = written_mounts(view, service).into_iter().filter(|it| it.target == mount.target);
            with_data.map(|volume| (volume.name, service.id.clone()))
        });
        Self(volumes.collect())
    }
}

/// Returns the known server that a service runs, with the mount that has its files.
fn data_of(spec: &ServiceSpec) -> Option<(Database<'_>, &Mount)> {
    let container = &spec.task.container;
    let database = Database::of(container)?;
    Some((database, &container.mounts[database.data_mount()?]))
}
