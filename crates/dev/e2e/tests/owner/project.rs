//! The application that the randomized data-loss test deploys: services with every kind of mount, written as a Compose
//! file, docker commands or Kubernetes manifests. This module does no I/O.

use std::fmt;

use serde_json::json;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Face {
    /// `skep deploy`
    Stack,
    /// `docker service create`
    Docker,
    /// `kubectl apply`
    Kubernetes,
}

/// A way to keep data. Its name in lower case is also that of the volume, folder or file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A named volume, or a claim.
    Orders,
    /// A volume with a `name` of its own, without the stack's.
    Unprefixed,
    /// An external volume that was filled by hand.
    Inherited,
    /// The same, which two replicas only read.
    Media,
    Anonymous,
    /// The image's `VOLUME`.
    Implicit,
    /// A volume for each slot, or the claims of a StatefulSet.
    Shards,
    /// A folder of the host.
    Hostdir,
    /// A folder of the project that looks like PostgreSQL's.
    Pgdata,
    /// A folder of the project whose name shows that it is data.
    Uploads,
    /// A folder of the project with no sign of what it is.
    Stuff,
    /// A folder of the project with tracked sources. Tasks write beside them, and change a tracked file.
    Webroot,
    /// A single file of the project.
    Onefile,
}

use Kind::*;

impl Face {
    pub(crate) fn kinds(self) -> &'static [Kind] {
        match self {
            Self::Stack => &[
                Orders, Unprefixed, Inherited, Media, Anonymous, Implicit, Hostdir, Pgdata, Uploads, Stuff, Webroot,
                Onefile,
            ],
            // As with Docker, a volume without a name ends with its task.
            Self::Docker => &[Orders, Inherited, Media, Shards, Hostdir],
            Self::Kubernetes => &[Orders, Shards, Hostdir],
        }
    }
}

impl Kind {
    pub(crate) fn is_in_project(self) -> bool {
        matches!(self, Pgdata | Uploads | Stuff | Webroot | Onefile)
    }

    /// Whether nobody but the owner can tell its data from shipped files.
    pub(crate) fn is_doubtful(self) -> bool {
        matches!(self, Stuff | Webroot | Onefile)
    }

    pub(crate) fn is_external(self) -> bool {
        matches!(self, Inherited | Media)
    }

    pub(crate) fn is_unnamed(self) -> bool {
        matches!(self, Anonymous | Implicit)
    }

    pub(crate) fn is_per_slot(self) -> bool {
        self.is_unnamed() || self == Shards
    }
}

impl fmt::Display for Face {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

#[derive(Clone)]
pub(crate) struct Service {
    /// Says nothing of the kind, so that a message that names the service has not yet named the data.
    pub(crate) name: String,
    pub(crate) kind: Kind,
    /// Name of its image, without the tag.
    pub(crate) repository: &'static str,
    /// Name of its volume, folder or file.
    pub(crate) source: String,
    /// Name of its rows for the judge. It changes when the owner agrees to start empty.
    pub(crate) ledger: String,
    /// The path inside the source that it mounts: empty, `/rows` or `/ledger`.
    pub(crate) part: &'static str,
    pub(crate) writes: bool,
    pub(crate) replicas: usize,
    /// A host that a constraint excludes.
    pub(crate) avoids: Option<usize>,
}

impl Service {
    fn new(number: usize, kind: Kind) -> Self {
        Self {
            name: format!("app{number}"),
            kind,
            repository: "keeper",
            source: kind.to_string(),
            ledger: if kind.is_per_slot() { format!("{kind}.SLOT") } else { kind.to_string() },
            part: "",
            writes: kind != Media,
            replicas: if kind == Media { 2 } else { 1 },
            avoids: None,
        }
    }

    pub(crate) fn image(&self) -> String {
        format!("{}:{}", self.repository, if self.kind == Implicit { "volume" } else { "plain" })
    }

    fn target(&self) -> String {
        if self.kind == Onefile { "/data/ledger".to_owned() } else { format!("/data{}", self.part) }
    }

    fn mode(&self) -> &'static str {
        if self.writes { "rw" } else { "ro" }
    }

    /// The variables by which the witness knows a container. Each face adds `SLOT` in its own way.
    fn variables(&self) -> [(&'static str, String); 6] {
        let reach = match self.kind {
            Orders | Unprefixed | Inherited | Media => "name",
            Hostdir => "host",
            _ => "own",
        };
        [
            ("SERVICE", self.name.clone()),
            ("KIND", self.kind.to_string()),
            ("LEDGER", self.ledger.clone()),
            ("TARGET", self.target()),
            ("MODE", self.mode().to_owned()),
            ("REACH", reach.to_owned()),
        ]
    }

    pub(crate) fn constraint(&self) -> Option<String> {
        self.avoids.map(|host| format!("node.hostname!=node{host}"))
    }

    /// The last arguments of `docker run` and `docker service create`.
    pub(crate) fn docker_arguments(&self) -> String {
        let source = &self.source;
        let mount = match self.kind {
            Implicit => String::new(),
            Anonymous => "--mount dst=/data".to_owned(),
            Shards => format!("--mount 'src={source}-{SLOT},dst=/data'"),
            Hostdir => format!("--mount type=bind,src=$SRV/{source},dst=/data"),
            _ => format!("--mount src={source},dst=/data,ro={}", !self.writes),
        };
        let variables = self.variables().map(|(name, value)| format!("-e {name}={value}")).join(" ");
        format!("{mount} $WITNESS {variables} -e 'SLOT={SLOT}' {}", self.image())
    }

    /// Its name for kubectl.
    pub(crate) fn workload(&self) -> String {
        format!("{}/{}", if self.kind == Shards { "statefulset" } else { "deployment" }, self.name)
    }

    /// `srv` is the folder that each host has for itself.
    pub(crate) fn manifests(&self, srv: &str) -> String {
        let Self { name, source, .. } = self;
        let mut variables = Vec::from(self.variables().map(|(name, value)| json!({"name": name, "value": value})));
        variables.push(json!({"name": "SLOT", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}));
        let mounts = json!([
            {"name": source, "mountPath": "/data"},
            {"name": "witness", "mountPath": "/run/witness", "readOnly": true},
        ]);
        let container = json!({"name": "app", "image": self.image(), "env": variables, "volumeMounts": mounts});
        let mut volumes = vec![json!({"name": "witness", "hostPath": {"path": "/run/witness"}})];
        let mut claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": source},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        });
        let mut workload = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
            "spec": {"replicas": self.replicas, "selector": {"matchLabels": {"app": name}}},
        });
        let mut objects = Vec::new();
        if self.kind == Hostdir {
            claim["spec"]["storageClassName"] = json!("");
            let folder = json!({"path": format!("{srv}/{source}"), "type": "DirectoryOrCreate"});
            objects.push(json!({
                "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": source},
                "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": folder},
            }));
        }
        if self.kind == Shards {
            workload["kind"] = json!("StatefulSet");
            workload["spec"]["volumeClaimTemplates"] = json!([claim]);
        } else {
            volumes.push(json!({"name": source, "persistentVolumeClaim": {"claimName": source}}));
            objects.push(claim);
        }
        let mut pod = json!({"containers": [container], "volumes": volumes});
        if let Some(host) = self.avoids {
            let rule = json!({"key": "kubernetes.io/hostname", "operator": "NotIn", "values": [format!("node{host}")]});
            pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
                json!({"nodeSelectorTerms": [{"matchExpressions": [rule]}]});
        }
        workload["spec"]["template"] = json!({"metadata": {"labels": {"app": name}}, "spec": pod});
        objects.push(workload);
        objects.iter().map(|object| format!("---\n{object}\n")).collect()
    }
}

const SLOT: &str = "{{.Task.Slot}}";

#[derive(Clone)]
pub(crate) struct Project {
    pub(crate) face: Face,
    /// The first service of a kind is its main one. Later ones read its data.
    pub(crate) services: Vec<Service>,
    /// True if the Compose file is in `deploy/`.
    pub(crate) is_file_moved: bool,
    /// True if `x-skep` says which of the doubtful paths are data.
    pub(crate) declares_data: bool,
}

impl Project {
    pub(crate) fn new(face: Face, kinds: &[Kind]) -> Self {
        let services = (1..).zip(kinds).map(|(number, kind)| Service::new(number, *kind)).collect();
        Self { face, services, is_file_moved: false, declares_data: false }
    }

    pub(crate) fn service(&self, kind: Kind) -> &Service {
        self.services.iter().find(|service| service.kind == kind).expect("a step is about a service of its story")
    }

    pub(crate) fn service_mut(&mut self, kind: Kind) -> &mut Service {
        self.users(kind).next().expect("a step is about a service of its story")
    }

    pub(crate) fn users(&mut self, kind: Kind) -> impl Iterator<Item = &mut Service> {
        self.services.iter_mut().filter(move |service| service.kind == kind)
    }

    pub(crate) fn file(&self) -> &'static str {
        if self.is_file_moved { "deploy/compose.yaml" } else { "compose.yaml" }
    }

    /// The project's folder, as the Compose file names it.
    pub(crate) fn root(&self) -> &'static str {
        if self.is_file_moved { ".." } else { "." }
    }

    pub(crate) fn compose(&self, srv: &str) -> String {
        let root = self.root();
        let mut text = "name: shop\nservices:\n".to_owned();
        let mut volumes = json!({});
        let mut data = std::collections::BTreeSet::new();
        for service in &self.services {
            let Service { name, kind, source, part, .. } = service;
            let mount = |folder: &str| format!("{folder}{source}{part}:{}:{}", service.target(), service.mode());
            let mut mounts = match kind {
                Implicit => Vec::new(),
                Anonymous => vec![service.target()],
                Hostdir => vec![mount(&format!("{srv}/"))],
                _ if kind.is_in_project() => vec![mount(&format!("{root}/"))],
                _ => vec![mount("")],
            };
            mounts.extend([format!("{root}/nginx.conf:/nginx.conf:ro"), "/run/witness:/run/witness:ro".to_owned()]);
            match kind {
                Orders => volumes[source] = json!({}),
                Unprefixed => volumes[source] = json!({"name": source}),
                Inherited | Media => volumes[source] = json!({"external": true}),
                Stuff | Onefile => data.extend([format!("{root}/{source}")]),
                Webroot => data.extend([format!("{root}/{source}/ledger"), format!("{root}/{source}/rows")]),
                _ => {}
            }
            let variables = service.variables().map(|(name, value)| format!("{name}={value}")).join(", ");
            let mut deploy = json!({"replicas": service.replicas});
            if let Some(constraint) = service.constraint() {
                deploy["placement"]["constraints"] = json!([constraint]);
            }
            text +=
                &format!("  {name}:\n    image: {}\n    pull_policy: never\n    restart: always\n", service.image());
            text += &format!("    environment: [{variables}, 'SLOT={SLOT}']\n");
            text += &format!("    volumes: {mounts:?}\n    deploy: {deploy}\n");
        }
        if self.declares_data {
            text += &format!("x-skep: {}\n", json!({"data": data}));
        }
        text + &format!("volumes: {volumes}\n")
    }
}
