//! The table of all known labels that begin with `skep.`, and the errors and warnings for an unknown `skep.` label.
//!
//! A service or node with an unknown `skep.` label is refused, because a misspelt `skep.network.allow-from` would leave
//! a service open. On a container, a misspelt label opens nothing, so it causes only a warning.
//! `docs/reference/labels.md` is generated from the table.

use crate::Labels;
use crate::error::{Invalid, invalid};

/// Beginning of every label that belongs to skep.
pub const PREFIX: &str = "skep.";
/// Limit of warnings about one object's labels.
const MAX_WARNINGS: usize = 10;

/// Kind of object that a label is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Object {
    Service,
    Node,
    Secret,
    Container,
    /// A node's engine. Its labels are in `docker node inspect`, and constraints can use them.
    Engine,
    Image,
    Volume,
    Swarm,
}

impl Object {
    /// The object's name with its article, for sentences.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Service => "a service",
            Self::Node => "a node",
            Self::Secret => "a secret",
            Self::Container => "a container",
            Self::Engine => "a node's engine",
            Self::Image => "an image",
            Self::Volume => "a volume",
            Self::Swarm => "the swarm",
        }
    }
}

#[derive(Debug)]
pub struct Label {
    /// The key. A final `*` stands for any text.
    pub key: &'static str,
    pub on: Object,
    /// False for a label that skep writes itself.
    pub set_by_user: bool,
    /// Accepted values, in Markdown.
    pub value: &'static str,
    /// Effect of the label, in Markdown. Links are relative to `docs/reference`.
    pub meaning: &'static str,
}

impl Label {
    fn matches(&self, key: &str) -> bool {
        match self.key.strip_suffix('*') {
            Some(beginning) => key.starts_with(beginning),
            None => key == self.key,
        }
    }
}

const fn by_user(key: &'static str, on: Object, value: &'static str, meaning: &'static str) -> Label {
    Label { key, on, set_by_user: true, value, meaning }
}

const fn by_skep(key: &'static str, on: Object, value: &'static str, meaning: &'static str) -> Label {
    Label { key, on, set_by_user: false, value, meaning }
}

const AS_ON_A_SERVICE: &str = "As on a service, for this volume alone";

const PROBE: &str = "`http://:PORT/PATH`, `https://…`, `tcp://:PORT`, `grpc://:PORT[/SERVICE]`, `cmd:COMMAND`";
const TIMING: &str = "options such as `interval=5s,failures=2`";
const COMMAND: &str = "a shell command, or a JSON list of words";

pub const ALL: &[Label] = &[
    by_user(
        "skep.http",
        Object::Service,
        "`[http:// or https://]host[/prefix]`, separated by commas",
        "Names under which [the proxy](proxy.md) serves the service. Certificates come from the \
         resolver `default`",
    ),
    by_user(
        "skep.http.port",
        Object::Service,
        "a port; default: the lowest task port that is published, else the only exposed one, else 80",
        "Port of the tasks to which the proxy sends requests",
    ),
    by_user("skep.http.middlewares", Object::Service, "names of middlewares", "Middlewares of the `skep.http` routes"),
    by_user(
        "skep.check",
        Object::Service,
        "a path, `port` or `off`; default: the path of its route",
        "Page that the leader asks each task for, to judge whether visitors are served",
    ),
    by_user("skep.domains.take-from", Object::Service, "a stack", "Takes domains that this other stack has"),
    by_user(
        "skep.domains.share-with",
        Object::Service,
        "a stack",
        "Allows the same domains and routers as in this other stack",
    ),
    by_user("skep.east-west", Object::Service, "a port", "Port on which other services call this one by mutual TLS"),
    by_user(
        "skep.east-west.allow",
        Object::Service,
        "a rule, which may use ``Caller(`name`)``; default: every service on a shared network",
        "Calls that are allowed. Within a stack the short name is enough. `skep.network.allow-from` applies as well",
    ),
    by_user(
        "skep.east-west.middlewares",
        Object::Service,
        "names of middlewares",
        "Middlewares of calls, which run on the task's host. Their client is the calling proxy; count by the header \
         `X-Skep-Caller`",
    ),
    by_user(
        "skep.east-west.retries",
        Object::Service,
        "a number; default: 2",
        "Repeats of an idempotent call that got no answer",
    ),
    by_user(
        "skep.east-west.split",
        Object::Service,
        "`service:weight,…`",
        "Services that share the calls. Each needs `skep.east-west`, and has its own `allow`",
    ),
    by_user("skep.east-west.timeout", Object::Service, "a duration; default: none", "Time limit for a response's head"),
    by_user(
        "skep.mesh.source",
        Object::Service,
        "`client` (default), `snat`",
        "Address that tasks see of clients of published ports: the client's own, or that of the host it connected to \
         (`10.0.0.x`), as with Docker",
    ),
    by_user(
        "skep.mesh.policy",
        Object::Service,
        "`cluster` (default), `local`",
        "With `local`, a host's published ports lead only to tasks of that host. A host without one refuses at once",
    ),
    by_user(
        "skep.mesh.proxy-protocol",
        Object::Service,
        "`none` (default), `v2`",
        "Connections to published TCP ports begin with a PROXY protocol header",
    ),
    by_user(
        "skep.balance.affinity",
        Object::Service,
        "`none` (default), `client`",
        "All connections from one address go to the same task, by published ports of any host and by the service's name",
    ),
    by_user(
        "skep.network.allow-from",
        Object::Service,
        "`*` (default), `none`, or services such as `web,api`",
        "Services whose tasks [may connect](networking.md#steering-connections) to this one's. Published ports stay \
         open to everybody",
    ),
    by_user(
        "skep.failover-delay",
        Object::Service,
        "`0s`, or 10 s to 24 h",
        "Time for which a task's node must be down [before the task is \
         replaced](tasks.md#when-a-host-is-away). Not for global services",
    ),
    by_user(
        "skep.stop-after",
        Object::Service,
        "3 s to 24 h",
        "Time after which a host that no manager answers stops the task. Its replacement waits for that, so the task \
         never runs twice",
    ),
    by_user(
        "skep.volume.scope",
        Object::Service,
        "`swarm` (default), `node`",
        "With `node`, the service's volumes have no [home](volumes.md#homes): a task may start on any \
         node, and uses that node's copy, as with Docker",
    ),
    by_user(
        "skep.volume.unguarded",
        Object::Container,
        "volumes and absolute paths, separated by commas",
        "A plain container may mount these [although a service writes to \
         them](volumes.md#plain-containers), or their home is another node",
    ),
    by_user(
        "skep.volume.leave",
        Object::Service,
        "volumes, absolute paths and variables, separated by commas",
        "`--give-up` for `docker service update`, `docker stack deploy` and `kubectl`, which have no such flag",
    ),
    by_user(
        "skep.volume.replicas",
        Object::Service,
        "`apart`, `together`",
        "With `together`, a volume that all replicas use has a home, so they run on one node and share its files. \
         It also allows [a second writer](volumes.md#several-replicas-with-one-volume)",
    ),
    by_user(
        "skep.volume.folders",
        Object::Service,
        "absolute paths, separated by commas",
        "Folders of the host whose mounts follow [a home](compose.md#folders-of-the-host), so tasks stay with the data",
    ),
    by_user(
        "skep.backup",
        Object::Service,
        "a schedule such as `30 2 * * *`, `@daily` or `@every 6h`; or `off`. Default: the target's",
        "Times at which the service's volumes are [backed up](backups.md)",
    ),
    by_user(
        "skep.backup.keep",
        Object::Service,
        "counts such as `last=3,daily=7`, also `hourly`, `weekly`, `monthly`, `yearly`. Default: the target's",
        "Snapshots that are kept",
    ),
    by_user(
        "skep.backup.exclude",
        Object::Service,
        "paths in the container, separated by commas",
        "Files and folders that backups [leave out](backups.md#schedule-and-retention)",
    ),
    by_user(
        "skep.backup.consistency",
        Object::Service,
        "`paused` (default), `live`, `dump`",
        "With `live`, no task is frozen, and the files may be of different instants. `dump` dumps a known database",
    ),
    by_user(
        "skep.backup.hook",
        Object::Service,
        "a shell command",
        "Command in the task, such as `pg_dumpall -U postgres`, whose output is backed up instead of the files",
    ),
    by_user(
        "skep.backup.hook.file",
        Object::Service,
        "a file name; default: `dump`",
        "Name of the hook's output in the snapshot",
    ),
    by_user(
        "skep.backup.hook.load",
        Object::Service,
        "a shell command",
        "Command that reads the hook's dump into a new, empty database in a restore",
    ),
    by_skep(
        "skep.backup.loader",
        Object::Service,
        "a key",
        "The service opens a backup, and ends with its restore or test",
    ),
    by_user(
        "skep.volume.copies",
        Object::Service,
        "`2`, or `1` (default)",
        "Experimental: [every write is on two hosts](standbys.md#replicated-volumes). It holds until you set `1`",
    ),
    by_user(
        "skep.volume.min-copies",
        Object::Service,
        "`2`, or `1` (default)",
        "With `2`, the tasks of a replicated volume are stopped while only one copy is valid",
    ),
    by_user(
        "skep.volume.size",
        Object::Service,
        "`128M` to `1T`",
        "Size of a replicated volume. Without it, the volume begins with 2 GiB and grows with its data",
    ),
    by_user(
        "skep.volume.max-pause",
        Object::Service,
        "1 s to 10 min; default: `30s`",
        "Time after which tasks that are frozen for a backup or a standby are thawed, and that attempt fails",
    ),
    by_user(
        "skep.volume.standby",
        Object::Service,
        "1 s to 24 h, or `off` (default)",
        "Time between the updates of [a standby](standbys.md) of the service's volumes",
    ),
    by_user(
        "skep.volume.standby.promote",
        Object::Service,
        "1 s to 168 h",
        "Greatest age at which a standby takes over by itself when its home is down. Needs `skep.stop-after`",
    ),
    by_user(
        "skep.update-deadline",
        Object::Service,
        "1 s to 168 h; default: `10m`",
        "Time after which an update's new task that does not run counts as failed",
    ),
    by_user(
        "skep.try",
        Object::Service,
        "`always`, `skip`",
        "With `always`, each release of the service's stack is first tried on a [sealed copy](deploys.md#sealed-copies). \
         With `skip`, sealed copies do not have this service",
    ),
    by_user(
        "skep.cron",
        Object::Service,
        "a schedule such as `30 2 * * *`, `@daily` or `@every 6h`; or `off`",
        "Times at which the service [runs as a job](automation.md#schedules). With `off` it runs only on request",
    ),
    by_user(
        "skep.cron.zone",
        Object::Service,
        "a name such as `Europe/Berlin`; default: `UTC`",
        "Time zone of the schedule",
    ),
    by_user(
        "skep.cron.overlap",
        Object::Service,
        "`skip` (default), `wait`, `replace`",
        "Action when a run is due and the last one has not ended",
    ),
    by_user(
        "skep.cron.deadline",
        Object::Service,
        "1 s to 30 d; default: `1h`",
        "Time after its due time until which a run may start",
    ),
    by_user(
        "skep.cron.timeout",
        Object::Service,
        "1 s to 30 d; default: none",
        "Time after which a run is stopped, and has failed",
    ),
    by_user(
        "skep.cron.tasks",
        Object::Service,
        "1 to 1000; default: the replicas, or 1",
        "Number of tasks in each run of a replicated service",
    ),
    by_user(
        "skep.scale",
        Object::Service,
        "`MIN..MAX`, such as `2..10`",
        "Bounds between which the number of tasks [follows the load](automation.md#autoscaling)",
    ),
    by_user("skep.scale.cpu", Object::Service, "a number such as `0.5`", "Target of cores for each task"),
    by_user("skep.scale.memory", Object::Service, "a size such as `512M`", "Target of memory for each task"),
    by_user(
        "skep.scale.requests",
        Object::Service,
        "a number such as `20`",
        "Target of requests in flight for each task",
    ),
    by_user(
        "skep.scale.cooldown",
        Object::Service,
        "4 s to 24 h; default: `5m`",
        "Time for which the load must have been lower before tasks are removed",
    ),
    by_user(
        "skep.scale.warm-up",
        Object::Service,
        "0 s to 1 h; default: `30s`",
        "Time after a task's start in which its CPU and memory do not count",
    ),
    by_user(
        "skep.scale.ignore",
        Object::Service,
        "a rule such as ``Path(`/health`)``",
        "Requests that neither count as load nor wake the service",
    ),
    by_user(
        "skep.rebalance",
        Object::Service,
        "1 s to 24 h",
        "Time for which a node must have been ready before [tasks move to it](automation.md#placement)",
    ),
    by_user(
        "skep.place.with",
        Object::Service,
        "services such as `db,cache`; `/NAME` for one outside the stack",
        "Services that must have a task on the node",
    ),
    by_user(
        "skep.place.apart",
        Object::Service,
        "as `skep.place.with`",
        "Services that must have no task on the node. It holds both ways",
    ),
    by_user(
        "skep.priority",
        Object::Service,
        "-1000 to 1000; default: `0`",
        "On full nodes, the service's tasks evict those with a lower priority. Only admins set it",
    ),
    by_user(
        "skep.image.update",
        Object::Service,
        "a schedule such as `@daily`",
        "Times at which the leader [looks for a newer image](images.md#automatic-updates), and installs it",
    ),
    by_user(
        "skep.image.min-age",
        Object::Service,
        "up to 365 d; default: `0s`",
        "Time for which the swarm must have known an image",
    ),
    by_user(
        "skep.image.tags",
        Object::Service,
        "a range such as `^1.4`; default: only the present tag",
        "Tags to which the service may move",
    ),
    by_user(
        "skep.image.action",
        Object::Service,
        "`update` (default), `notify`",
        "With `notify`, a newer image only raises an alert",
    ),
    by_user(
        "skep.canary",
        Object::Service,
        "a share and a time, such as `10%,10m`",
        "An update first [tries the new version](automation.md#canaries) on this share of the requests",
    ),
    by_user(
        "skep.sidecars",
        Object::Service,
        "services such as `vpn:required,logs`",
        "Services whose containers run [in each task](tasks.md#pods), from before the main one until after it",
    ),
    by_user(
        "skep.init",
        Object::Service,
        "services such as `fetch,migrate`",
        "Services whose containers run to completion in each task, in this order, before the main one",
    ),
    by_user(
        "skep.share",
        Object::Service,
        "absolute paths, separated by commas",
        "Empty folders that the containers of a task share, and that end with the task",
    ),
    by_user(
        "skep.pid",
        Object::Service,
        "`private` (default), `shared`",
        "With `shared`, the containers of a task see the processes of each other",
    ),
    by_user(
        "skep.job.completed",
        Object::Service,
        "`true`, `false` (default)",
        "A new job counts as completed, and first runs at its next update. `skep takeover` sets it",
    ),
    by_user(
        "skep.kept-constraints",
        Object::Service,
        "constraints, with commas",
        "`docker stack deploy` keeps these, unless the file names a node. `skep takeover` sets it",
    ),
    by_user(
        "skep.userns",
        Object::Service,
        "`true`, `false` (default)",
        "The tasks run in a [user namespace](access.md#user-namespaces), so their root is nobody on the host",
    ),
    by_user(
        "skep.devices",
        Object::Service,
        "paths such as `/dev/net/tun`",
        "Devices of the host for the service's container",
    ),
    by_user(
        "skep.probe.startup",
        Object::Service,
        PROBE,
        "Test that must pass once before the container counts as started",
    ),
    by_user("skep.probe.readiness", Object::Service, PROBE, "Test that must pass for the task to get new connections"),
    by_user("skep.probe.liveness", Object::Service, PROBE, "Test whose failure restarts the container"),
    by_user("skep.probe.startup.timing", Object::Service, TIMING, "[Timing](tasks.md#probes) of the startup probe"),
    by_user("skep.probe.readiness.timing", Object::Service, TIMING, "[Timing](tasks.md#probes) of the readiness probe"),
    by_user("skep.probe.liveness.timing", Object::Service, TIMING, "[Timing](tasks.md#probes) of the liveness probe"),
    by_user("skep.hook.post-start", Object::Service, COMMAND, "Command in the container after each start"),
    by_user("skep.hook.pre-stop", Object::Service, COMMAND, "Command in the container before its stop signal"),
    by_user(
        "skep.balance.weight",
        Object::Node,
        "`1` (default) to `10`",
        "Number of connections that a task of this node gets for each one on a node without the label",
    ),
    by_user(
        "skep.stands-in",
        Object::Node,
        "constraints such as `node.hostname==db1`, separated by commas",
        "Constraints that count as met, because the node [stands in for lost hosts](backups.md)",
    ),
    by_user(
        "skep.builder",
        Object::Node,
        "`true`, `false`",
        "The node [builds for stacks](hosts.md#small-servers), and others trust its [image names and \
         build steps](images.md#which-image-a-name-means)",
    ),
    by_user(
        "skep.proxy",
        Object::Secret,
        "`certificate`, `default-certificate`, `file`",
        "Gives the secret to [the proxy](proxy.md): a key with its chain, the same for unknown \
         names too, or a file that an option names",
    ),
    by_skep("skep.disk", Object::Engine, "`nearly-full`", "The node [gets no new tasks](hosts.md#disk-space)"),
    by_skep("skep.kernel.*", Object::Engine, "`missing`", "The node's kernel lacks this feature"),
    by_user("skep.volume.scope", Object::Volume, "`swarm` (default), `node`", AS_ON_A_SERVICE),
    by_user("skep.backup", Object::Volume, "as on a service", AS_ON_A_SERVICE),
    by_user("skep.backup.keep", Object::Volume, "as on a service", AS_ON_A_SERVICE),
    by_user("skep.backup.consistency", Object::Volume, "as on a service", AS_ON_A_SERVICE),
    by_user("skep.backup.hook", Object::Volume, "as on a service", AS_ON_A_SERVICE),
    by_user("skep.backup.hook.file", Object::Volume, "as on a service", AS_ON_A_SERVICE),
    by_user("skep.backup.hook.load", Object::Volume, "as on a service", AS_ON_A_SERVICE),
    by_user("skep.volume.copies", Object::Volume, "as on a service", AS_ON_A_SERVICE),
    by_user("skep.volume.min-copies", Object::Volume, "as on a service", AS_ON_A_SERVICE),
    by_user("skep.volume.size", Object::Volume, "as on a service", AS_ON_A_SERVICE),
    by_user("skep.volume.max-pause", Object::Volume, "as on a service", AS_ON_A_SERVICE),
    by_user("skep.volume.standby", Object::Volume, "as on a service", AS_ON_A_SERVICE),
    by_user("skep.volume.standby.promote", Object::Volume, "as on a service", AS_ON_A_SERVICE),
    by_skep(
        "skep.volume.folder",
        Object::Volume,
        "a path",
        "The volume is empty, and stands for this folder of its home. It never moves",
    ),
    by_skep(
        "skep.volume.former-names",
        Object::Volume,
        "names",
        "On the record of a renamed volume: the names that no service may mount until they have a home again",
    ),
    by_skep("skep.task", Object::Container, "a task's name", "Task of a container that is not its main one"),
    by_skep("skep.container", Object::Container, "a name", "Name of that container in its task"),
    by_skep(
        "skep.needs",
        Object::Container,
        "services",
        "At a shutdown, the task stops before those of these services",
    ),
    by_skep("skep.builtin", Object::Image, "`true`", "Marks the built-in image `skep/whoami`"),
    by_skep(
        "skep.confined",
        Object::Volume,
        "any",
        "[An operator](access.md) added the mount that made the volume. Such a mount takes only a plain volume \
         of its own stack",
    ),
    by_skep(
        "skep.proxy.subject",
        Object::Secret,
        "a name or a path",
        "Path of Traefik's file that a secret stands for",
    ),
    by_skep(
        "skep.proxy.hosts",
        Object::Secret,
        "host names",
        "Hosts that the certificate of a Kubernetes Secret may serve",
    ),
    by_skep(
        "skep.proxy.detail",
        Object::Secret,
        "text",
        "Issuer or number of failed orders on a hidden secret of the proxy, in state format 1",
    ),
    by_skep(
        "skep.proxy.issuer",
        Object::Secret,
        "text",
        "Issuer of a failed order on a hidden secret of the proxy, in state format 1",
    ),
    by_skep(
        "skep.proxy.retry-after",
        Object::Secret,
        "text",
        "Time before which a failed order is not repeated, on a hidden secret of the proxy, in state format 1",
    ),
    by_skep("skep.proxy.*", Object::Swarm, "the setting's value", "A setting of the proxy, in state format 1"),
];

/// Refuses a label with skep's prefix that means nothing on this kind of object.
pub fn check(object: Object, labels: &Labels) -> Result<(), Invalid> {
    match warnings(object, labels).into_iter().next() {
        Some(problem) => invalid(problem),
        None => Ok(()),
    }
}

/// Returns a sentence for each label with skep's prefix that means nothing on this kind of object.
pub fn warnings(object: Object, labels: &Labels) -> Vec<String> {
    let ours = labels.keys().filter(|key| key.starts_with(PREFIX));
    ours.filter_map(|key| problem(object, key)).take(MAX_WARNINGS).collect()
}

fn problem(object: Object, key: &str) -> Option<String> {
    // Containers inherit the labels of their image, and tools that create one anew send those back.
    let fits = |label: &Label| label.on == object || (label.on, object) == (Object::Image, Object::Container);
    if ALL.iter().any(|label| label.matches(key) && fits(label)) {
        return None;
    }
    let nearest = nearest(key)?;
    let nearest = ALL.iter().find(|label| label.key == nearest.key && label.on == object).unwrap_or(nearest);
    let place = match (nearest.on, object) {
        (Object::Service, Object::Container) => "a service (in a stack file: below deploy.labels)",
        _ => nearest.on.noun(),
    };
    Some(if nearest.key == key {
        format!("label {key} has no effect on {}: it belongs on {place}", object.noun())
    } else if nearest.on == object {
        format!("unknown label {key}: the nearest known one is {}", nearest.key)
    } else {
        format!("unknown label {key}: the nearest known one is {}, which belongs on {place}", nearest.key)
    })
}

/// Finds the label of users that is most like `key`. Counting common pairs of letters also finds a key of which a
/// whole part was left out, and the edit distance decides where that says nothing.
fn nearest(key: &str) -> Option<&'static Label> {
    /// Keys come from requests, and comparing takes time in proportion to their length.
    const COMPARED_CHARACTERS: usize = 64;
    let name: String = key.trim_start_matches(PREFIX).chars().take(COMPARED_CHARACTERS).collect();
    let name = name.to_lowercase();
    let likeness = |label: &Label| {
        let known = label.key.trim_start_matches(PREFIX);
        strsim::sorensen_dice(&name, known) + strsim::normalized_damerau_levenshtein(&name, known)
    };
    let candidates = ALL.iter().filter(|label| label.set_by_user).map(|label| (likeness(label), label));
    candidates.max_by(|(left, _), (right, _)| left.total_cmp(right)).map(|(_, label)| label)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labelled(keys: &[&str]) -> Labels {
        keys.iter().map(|key| ((*key).to_owned(), String::new())).collect()
    }

    #[test]
    fn a_misspelt_label_is_named_with_the_nearest_known_one() {
        for (written, meant) in [
            ("skep.network.allow-form", "skep.network.allow-from"),
            ("skep.allow-from", "skep.network.allow-from"),
            ("skep.htpp", "skep.http"),
            ("skep.https", "skep.http"),
            ("skep.HTTP.Port", "skep.http.port"),
            ("skep.stop_after", "skep.stop-after"),
            ("skep.eastwest.timeout", "skep.east-west.timeout"),
            ("skep.affinity", "skep.balance.affinity"),
        ] {
            let expected = format!("unknown label {written}: the nearest known one is {meant}");
            assert_eq!(warnings(Object::Service, &labelled(&[written])), [expected]);
        }
    }

    #[test]
    fn a_label_on_the_wrong_object_is_named_with_its_place() {
        assert_eq!(
            warnings(Object::Container, &labelled(&["skep.http", "skep.weight"])),
            [
                "label skep.http has no effect on a container: it belongs on a service (in a stack file: below \
                 deploy.labels)",
                "unknown label skep.weight: the nearest known one is skep.balance.weight, which belongs on a node",
            ]
        );
        let refusal = check(Object::Service, &labelled(&["skep.builder"])).unwrap_err();
        assert_eq!(refusal.0, "label skep.builder has no effect on a service: it belongs on a node");
    }

    #[test]
    fn known_labels_and_those_of_others_pass() {
        for label in ALL {
            let key = label.key.replace('*', "anything");
            assert!(check(label.on, &labelled(&[&key, "skeptic", "com.example.skep.a"])).is_ok(), "{key}");
        }
        assert!(check(Object::Container, &labelled(&["skep.builtin"])).is_ok());
    }

    #[test]
    fn a_flood_of_unknown_labels_gets_a_few_warnings() {
        let flood: Labels = (0..1000).map(|number| (format!("skep.{number}"), String::new())).collect();
        assert_eq!(warnings(Object::Container, &flood).len(), MAX_WARNINGS);
    }
}
