//! Reads dockerd's data root, and describes its objects as API requests. Changes nothing there.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::bolt::{self, Pair};
use super::containerd::{self, Containerd};

const NETWORKS: &str = "network/files/local-kv.db";
const NETWORK_PREFIX_BYTES: usize = 8;
/// The local network that dockerd makes when it joins a swarm.
const GATEWAY: &str = "docker_gwbridge";

pub(super) struct Source {
    root: PathBuf,
    /// A host that has switched to containerd's store still has its earlier images in overlay2.
    pub(super) containerd: Option<Containerd>,
}

/// A volume, network or container.
pub(super) struct Object {
    pub(super) name: String,
    /// Body of the request that creates it.
    pub(super) request: Value,
    /// Content of a volume, or the writable layer of a container.
    pub(super) files: Option<PathBuf>,
}

pub(super) fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

fn read_json(path: &Path) -> anyhow::Result<Value> {
    serde_json::from_slice(&read(path)?).with_context(|| format!("cannot parse {}", path.display()))
}

/// Sorted names in a directory, which dockerd may not have made yet.
fn names(directory: &Path) -> anyhow::Result<Vec<String>> {
    let listed = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.and_then(Iterator::collect::<Result<Vec<_>, _>>),
    };
    let entries = listed.with_context(|| format!("cannot list {}", directory.display()))?;
    let mut names: Vec<String> = entries.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    Ok(names)
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

pub(super) use skep_provision::json::text;

/// Name of a container, from its saved state or its inspection.
pub(super) fn name_of(saved: &Value) -> &str {
    text(&saved["Name"]).trim_start_matches('/')
}

/// Names of the volumes in a container's saved state.
pub(super) fn volumes_of(saved: &Value) -> impl Iterator<Item = &str> {
    let mounts = members(&saved["MountPoints"]).map(|(_, mount)| mount);
    mounts.filter(|mount| mount["Type"] == "volume").map(|mount| text(&mount["Name"]))
}

pub(super) fn is_task(saved: &Value) -> bool {
    saved["Managed"] == true
}

fn is_in_containerd(saved: &Value) -> bool {
    saved["Driver"] == "overlayfs"
}

impl Source {
    /// Fails while dockerd runs, unless nothing will be copied.
    pub(super) fn open(root: &Path, containerd_root: Option<&Path>, dry_run: bool) -> anyhow::Result<Self> {
        let canonical = root.canonicalize().with_context(|| format!("cannot open {}", root.display()))?;
        let mut source = Self { root: canonical, containerd: None };
        let path = source.root.join("volumes/metadata.db");
        let database = std::fs::File::open(&path).with_context(|| {
            format!("cannot open {}: run this as root, with dockerd's data root as --from", path.display())
        })?;
        ensure!(dry_run || database.try_lock_shared().is_ok(), "dockerd still uses {}: stop it first", root.display());
        // With live-restore, containers outlive dockerd and go on writing.
        for saved in source.containers().into_iter().flatten().filter(|_| !dry_run) {
            let groups = std::fs::read_to_string(format!("/proc/{}/cgroup", saved["State"]["Pid"])).unwrap_or_default();
            ensure!(
                !groups.contains(text(&saved["ID"])),
                "container {} still runs: stop it with dockerd first",
                text(&saved["Name"])
            );
        }
        let containerd_root = containerd_root.map(Path::to_owned).or_else(|| source.find_containerd());
        source.containerd = containerd_root.as_deref().map(Containerd::open).transpose()?;
        Ok(source)
    }

    /// The system's containerd may serve another dockerd, so it counts only if this one shows signs of its store.
    fn find_containerd(&self) -> Option<PathBuf> {
        let has_snapshots = || self.containers().iter().flatten().any(is_in_containerd);
        let system = (!self.store().is_dir() || has_snapshots()).then(containerd::system_root);
        std::iter::once(self.root.join("containerd/daemon")).chain(system).find(|root| Containerd::is_at(root))
    }

    /// Returns containerd's store if it holds this container.
    pub(super) fn containerd_of(&self, saved: &Value) -> anyhow::Result<Option<&Containerd>> {
        let advice = "its files are in containerd's store: name that with --containerd-root";
        is_in_containerd(saved).then(|| self.containerd.as_ref().context(advice)).transpose()
    }

    pub(super) fn store(&self) -> PathBuf {
        self.root.join("image/overlay2")
    }

    /// Directory of the layer whose id is in `id_file`.
    pub(super) fn files(&self, id_file: &Path) -> anyhow::Result<PathBuf> {
        Ok(self.root.join("overlay2").join(String::from_utf8(read(id_file)?)?).join("diff").canonicalize()?)
    }

    /// JSON values of a database, by key. Each has `prefix` other bytes in front.
    fn database(&self, name: &str, prefix: usize) -> anyhow::Result<BTreeMap<String, Value>> {
        let file = read(&self.root.join(name))?;
        let pairs = bolt::pairs(&file).with_context(|| format!("{name} is damaged"))?.into_iter();
        Ok(pairs
            .filter_map(|Pair { path, value }| {
                Some((
                    String::from_utf8_lossy(path.last()?).into_owned(),
                    serde_json::from_slice(value.get(prefix..)?).ok()?,
                ))
            })
            .collect())
    }

    /// Tags by image id in overlay2, without the intermediate images of builds.
    pub(super) fn images(&self) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
        let has_other_store = self.containerd.as_ref().is_some_and(|containerd| !containerd.targets.is_empty());
        if has_other_store && !self.store().join("repositories.json").exists() {
            return Ok(BTreeMap::new());
        }
        let advice = "only overlay2 and containerd's image store can be read: use --containerd-root or `docker save`";
        let repositories = read_json(&self.store().join("repositories.json")).context(advice)?;
        let ids = names(&self.store().join("imagedb/content/sha256"))?;
        let parent = |id: &String| {
            std::fs::read_to_string(self.store().join(format!("imagedb/metadata/sha256/{id}/parent"))).ok()
        };
        let parents: Vec<String> = ids.iter().filter_map(parent).collect();
        let mut images: BTreeMap<_, Vec<_>> = ids
            .into_iter()
            .filter(|id| !parents.contains(&format!("sha256:{id}")))
            .map(|id| (id, Vec::new()))
            .collect();
        for (name, id) in members(&repositories["Repositories"]).flat_map(|(_, names)| members(names)) {
            images
                .entry(text(id).replace("sha256:", ""))
                .or_default()
                .extend((!name.contains('@')).then(|| name.clone()));
        }
        Ok(images)
    }

    /// Local volumes. Plugins report their own.
    pub(super) fn volumes(&self) -> anyhow::Result<Vec<Object>> {
        let mut known = self.database("volumes/metadata.db", 0)?;
        let volume = |name: String| {
            let data = Some(self.root.join("volumes").join(&name).join("_data")).filter(|data| data.is_dir())?;
            let saved = known.remove(&name).unwrap_or_default();
            let request =
                json!({ "Name": name, "Driver": "local", "Labels": saved["Labels"], "DriverOpts": saved["Options"] });
            // The data of a volume with a device is on that device.
            Some(Object { name, request, files: saved["Options"]["device"].is_null().then_some(data) })
        };
        Ok(names(&self.root.join("volumes"))?.into_iter().filter_map(volume).collect())
    }

    /// Networks that users made on this host, configuration networks first.
    pub(super) fn networks(&self) -> anyhow::Result<Vec<Object>> {
        let saved = self.database(NETWORKS, NETWORK_PREFIX_BYTES)?.into_iter();
        let is_users = |saved: &Value| {
            saved["dynamic"] != true && !matches!(text(&saved["name"]), "bridge" | "host" | "none" | GATEWAY)
        };
        let mut all: Vec<Object> = saved
            .filter(|(key, saved)| key.contains("/v1.0/network/") && is_users(saved))
            .map(|(_, saved)| network(&saved))
            .collect::<anyhow::Result<_>>()?;
        all.sort_by_key(|network| network.request["ConfigOnly"] != true);
        Ok(all)
    }

    /// Whether dockerd is or may have been in a swarm. Leaving one empties `swarm/`, but keeps the gateway's network.
    pub(super) fn was_in_swarm(&self) -> bool {
        let Ok(networks) = self.database(NETWORKS, NETWORK_PREFIX_BYTES) else { return true };
        self.root.join("swarm/docker-state.json").exists() || networks.values().any(|saved| saved["name"] == GATEWAY)
    }

    /// Saved state of all containers and tasks, oldest first, because they refer to older ones.
    pub(super) fn containers(&self) -> Vec<anyhow::Result<Value>> {
        let directory = self.root.join("containers");
        let load = |id: &String| {
            let mut saved = read_json(&directory.join(id).join("config.v2.json"))?;
            ensure!(saved["Config"].is_object(), "container {id} has no configuration");
            saved["Config"]["HostConfig"] = read_json(&directory.join(id).join("hostconfig.json"))?;
            Ok(saved)
        };
        let ids = match names(&directory) {
            Ok(ids) => ids,
            Err(error) => return vec![Err(error)],
        };
        let mut all: Vec<_> = ids.iter().map(load).collect();
        all.sort_by_key(|saved| saved.as_ref().ok().map(|saved| text(&saved["Created"]).to_owned()));
        all
    }

    /// `all` has the other containers, whose ids are replaced by their names.
    pub(super) fn container(&self, saved: &Value, all: &[Value]) -> anyhow::Result<Object> {
        let mut request = saved["Config"].clone();
        let host = &mut request["HostConfig"];
        let mut endpoints = json!({});
        for (name, endpoint) in
            members(&saved["NetworkSettings"]["Networks"]).filter(|(name, _)| !matches!(name.as_str(), "host" | "none"))
        {
            for key in ["IPAMConfig", "Links", "Aliases", "DriverOpts", "GwPriority"] {
                endpoints[name][key] = endpoint[key].clone();
            }
            endpoints[name]["MacAddress"] = endpoint["DesiredMacAddress"].clone();
        }
        for mode in ["NetworkMode", "IpcMode", "PidMode"] {
            if let Some(other) = all.iter().find(|other| host[mode] == format!("container:{}", text(&other["ID"]))) {
                host[mode] = json!(format!("container:{}", name_of(other)));
            }
        }
        // Anonymous and inherited volumes get their names, so that the container finds its data.
        let mut binds = host["Binds"].as_array().cloned().unwrap_or_default();
        let mut mounts = host["Mounts"].as_array().cloned().unwrap_or_default();
        mounts.retain(|mount| mount["Type"] != "volume" || !text(&mount["Source"]).is_empty());
        for (target, mount) in members(&saved["MountPoints"]) {
            let mut given = binds
                .iter()
                .filter_map(|bind| text(bind).split(':').nth(1))
                .chain(mounts.iter().map(|mount| text(&mount["Target"])));
            if !given.any(|given| Path::new(given) == Path::new(target)) {
                let source = text(&mount[if mount["Type"] == "volume" { "Name" } else { "Source" }]);
                binds.push(json!(format!("{source}:{target}:{}", if mount["RW"] == true { "rw" } else { "ro" })));
            }
        }
        (host["Binds"], host["Mounts"], host["VolumesFrom"]) = (json!(binds), json!(mounts), Value::Null);
        request["NetworkingConfig"] = json!({ "EndpointsConfig": endpoints });
        // The saved command is complete: the image's entrypoint must not come back.
        if request["Entrypoint"].is_null() {
            request["Entrypoint"] = json!([]);
        }
        if request["HostConfig"]["UTSMode"] == "host" {
            request["Hostname"] = Value::Null;
        }
        let files = match self.containerd_of(saved)? {
            Some(containerd) => containerd.files(text(&saved["ID"]))?,
            None => self.files(&self.store().join("layerdb/mounts").join(text(&saved["ID"])).join("mount-id"))?,
        };
        Ok(Object { name: name_of(saved).to_owned(), request, files: Some(files) })
    }
}

/// Address pools of a network. `key` names a member that is JSON inside a string.
fn pools(network: &Value, key: &str) -> anyhow::Result<Vec<Value>> {
    match text(&network[key]) {
        "" | "null" => Ok(Vec::new()),
        json => serde_json::from_str(json)
            .with_context(|| format!("cannot parse the subnets of the network {}", text(&network["name"]))),
    }
}

fn network(saved: &Value) -> anyhow::Result<Object> {
    let mut request = json!({
        "Name": saved["name"],
        "Driver": saved["networkType"],
        "Internal": saved["internal"],
        "Attachable": saved["attachable"],
        "ConfigOnly": saved["configOnly"],
        "ConfigFrom": { "Network": saved["configFrom"] },
    });
    if text(&saved["configFrom"]).is_empty() {
        let pools = pools(saved, "ipamV4Config")?.into_iter().chain(pools(saved, "ipamV6Config")?);
        let pool = |p: Value| json!({ "Subnet": p["PreferredPool"], "IPRange": p["SubPool"], "Gateway": p["Gateway"], "AuxiliaryAddresses": p["AuxAddresses"] });
        let pools: Vec<Value> = pools.filter(|pool| pool["PreferredPool"] != "").map(pool).collect();
        request["IPAM"] = json!({ "Driver": saved["ipamType"], "Options": saved["ipamOptions"], "Config": pools });
        request["Options"] = saved["generic"]["com.docker.network.generic"].clone();
        for (key, from) in [("Labels", "labels"), ("EnableIPv4", "enableIPv4"), ("EnableIPv6", "enableIPv6")] {
            request[key] = saved[from].clone();
        }
    }
    Ok(Object { name: text(&saved["name"]).to_owned(), request, files: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_with_damaged_subnets_is_reported_and_gets_no_others() {
        let with = |pools: &str| network(&json!({ "name": "front", "ipamV4Config": pools }));
        let adopted = with(r#"[{"PreferredPool":"10.1.0.0/24"}]"#).unwrap();
        assert_eq!(adopted.request["IPAM"]["Config"][0]["Subnet"], "10.1.0.0/24");
        assert!(with("null").is_ok());
        assert_eq!(with("[{").err().unwrap().to_string(), "cannot parse the subnets of the network front");
    }
}
