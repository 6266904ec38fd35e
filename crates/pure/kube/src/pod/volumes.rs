//! Compiles the mounts of a pod's containers. A volume that nothing mounts has no effect, as in Kubernetes.

use serde_json::Value;
use skep_kubeapi::{Status, quantity};
use skep_model::kubernetes::data_set::{ROOT_CA_KEY, ROOT_CA_NAME};
use skep_model::kubernetes::pod_identity::PodNaming;
use skep_model::kubernetes::pod_setup::{
    ContainerSetup, DataRef, Folder, FolderMount, HostPathType, Medium, Projection, ValueSource,
};
use skep_model::services::task::{BindOptions, ContainerSpec, Mount, MountKind};

use super::values::{absolute, data_in, downward, number};
use crate::accounts::check_audience;
use crate::json::Json;
use crate::storage;
use crate::write::Write;

const ACCOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// No volume of a user can have this name.
const ACCOUNT_FOLDER: &str = "service account";
const DEFAULT_MODE: u32 = 0o644;
/// Mode of a token in a pod with `fsGroup`. A process that has given up the group cannot read it.
const GROUP_MODE: u32 = 0o640;
/// Limit of a pod's volumes, and of each container's mounts.
const MAX_MOUNTS: usize = 256;

pub(super) struct Volumes<'a> {
    pub(super) write: &'a Write<'a>,
    pub(super) pod: &'a Value,
    /// The place of the PodSpec in its object.
    pub(super) place: &'a str,
    pub(super) naming: &'a PodNaming,
    pub(super) claim_templates: &'a [Value],
    /// Those that are mounted so far.
    pub(super) folders: Vec<Folder>,
}

enum Source {
    /// A position among the pod's folders.
    Folder(usize),
    Mount(Box<Mount>, Option<HostPathType>),
}

impl Volumes<'_> {
    pub(super) fn mount(
        &mut self,
        given: &Value,
        place: &str,
        container: &mut ContainerSpec,
        setup: &mut ContainerSetup,
    ) -> Result<(), Status> {
        let write = self.write;
        for (index, asked) in given["volumeMounts"].items().iter().enumerate() {
            let invalid = |field: &str, why: &str| write.invalid(format!("{place}.volumeMounts[{index}].{field}"), why);
            let target = absolute(asked["mountPath"].text());
            if index >= MAX_MOUNTS || self.pod["volumes"].items().len() > MAX_MOUNTS {
                return Err(invalid("name", &format!("at most {MAX_MOUNTS} volumes and mounts are possible")));
            }
            if target == "/" || is_mounted(&target, container, setup) {
                return Err(invalid("mountPath", "must be unique, and not the root"));
            }
            let part = asked["subPath"].text().replace('$', "$$") + asked["subPathExpr"].text();
            let is_read_only = asked["readOnly"].is_true();
            let mut source =
                self.source(asked["name"].text())?.ok_or_else(|| invalid("name", "the pod has no such volume"))?;
            let bind = if let Source::Mount(mount, _) = &mut source { mount.bind.as_mut() } else { None };
            match (asked["mountPropagation"].text(), bind) {
                ("HostToContainer", Some(bind)) => bind.propagation = "rslave".to_owned(),
                ("Bidirectional", Some(bind)) if part.is_empty() => bind.propagation = "rshared".to_owned(),
                ("Bidirectional", _) => return Err(invalid("mountPropagation", "use a hostPath without a subPath")),
                _ => {}
            }
            setup.subpaths.extend((!part.is_empty()).then(|| (target.clone(), part)));
            match source {
                Source::Folder(folder) => setup.folder_mounts.push(FolderMount { folder, target, is_read_only }),
                // The host would take it for one of Docker's templates.
                Source::Mount(mount, _)
                    if target.contains("{{") || (mount.bind.is_some() && mount.source.contains("{{")) =>
                {
                    return Err(invalid("mountPath", "the paths of this mount cannot have {{"));
                }
                Source::Mount(mount, demand) => {
                    setup.host_paths.extend(demand.map(|kind| (target.clone(), kind)));
                    container.mounts.push(Mount { target, read_only: mount.read_only || is_read_only, ..*mount });
                }
            }
        }
        Ok(())
    }

    /// Adds the folder with the pod's token, unless the container has something else there.
    pub(super) fn mount_account(&mut self, container: &ContainerSpec, setup: &mut ContainerSetup) {
        if is_mounted(ACCOUNT_PATH, container, setup) {
            return;
        }
        let root = DataRef { is_secret: false, name: ROOT_CA_NAME.to_owned(), is_optional: false };
        let files = [
            ("token", ValueSource::Token),
            (ROOT_CA_KEY, ValueSource::Key { data: root, key: ROOT_CA_KEY.to_owned() }),
            ("namespace", ValueSource::Text(self.write.name.namespace.clone())),
        ];
        let files = files.map(|(path, source)| self.file(path, source, DEFAULT_MODE));
        let folder = self.add_folder(ACCOUNT_FOLDER, Medium::Projected, files.into());
        setup.folder_mounts.push(FolderMount { folder, target: ACCOUNT_PATH.to_owned(), is_read_only: true });
    }

    fn file(&self, path: &str, source: ValueSource, mode: u32) -> Projection {
        let is_for_group = matches!(source, ValueSource::Token | ValueSource::TokenFor(_))
            && self.pod["securityContext"]["fsGroup"].is_number();
        Projection::File { path: path.to_owned(), source, mode: if is_for_group { GROUP_MODE } else { mode } }
    }

    fn add_folder(&mut self, name: &str, medium: Medium, projections: Vec<Projection>) -> usize {
        self.folders.iter().position(|folder| folder.name == name).unwrap_or_else(|| {
            self.folders.push(Folder { name: name.to_owned(), medium, projections });
            self.folders.len() - 1
        })
    }

    fn source(&mut self, name: &str) -> Result<Option<Source>, Status> {
        let plain = |mount: Mount| Source::Mount(Box::new(mount), None);
        if let Some(template) = self.claim_templates.iter().find(|template| template.name() == name) {
            return Ok(Some(plain(storage::template_mount(self.write, template, self.naming)?)));
        }
        let mut volumes = self.pod["volumes"].items().iter().enumerate();
        let Some((index, volume)) = volumes.find(|(_, volume)| volume["name"] == name) else { return Ok(None) };
        let invalid = |why: String| self.write.invalid(format!("{}.volumes[{index}]", self.place), why);
        let typed = volume.as_object().into_iter().flatten().find(|(key, _)| *key != "name");
        let (kind, given) = typed.map_or(("emptyDir", &Value::Null), |(key, given)| (key.as_str(), given));
        Ok(Some(match kind {
            "persistentVolumeClaim" => {
                let mount = storage::claim_mount(self.write, given["claimName"].text())?;
                plain(Mount { read_only: given["readOnly"].is_true(), ..mount })
            }
            "nfs" => plain(storage::nfs_mount(self.write, given)?),
            "image" => plain(Mount {
                kind: MountKind::Image,
                source: given["reference"].text().to_owned(),
                read_only: true,
                ..Mount::default()
            }),
            "hostPath" => host_path(given).map_err(invalid)?,
            "ephemeral" => Source::Folder(self.add_folder(name, Medium::Disk { limit: None }, Vec::new())),
            "emptyDir" => {
                let limit = quantity::units(&given["sizeLimit"]).filter(|bytes| *bytes > 0).map(i64::unsigned_abs);
                let medium =
                    if given["medium"] == "Memory" { Medium::Memory { limit } } else { Medium::Disk { limit } };
                Source::Folder(self.add_folder(name, medium, Vec::new()))
            }
            "configMap" | "secret" | "downwardAPI" | "projected" => {
                let sources = if kind == "projected" { given["sources"].items() } else { std::slice::from_ref(volume) };
                let mode = number(&given["defaultMode"]).unwrap_or(DEFAULT_MODE);
                let projections: Result<Vec<_>, _> =
                    sources.iter().map(|source| self.projections(source, mode)).collect();
                let projections = projections.map_err(invalid)?.concat();
                Source::Folder(self.add_folder(name, Medium::Projected, projections))
            }
            other => return Err(invalid(format!("skep has no {other} volumes: use a PersistentVolumeClaim"))),
        }))
    }

    fn projections(&self, source: &Value, mode: u32) -> Result<Vec<Projection>, String> {
        let file = |item: &Value, source: ValueSource| {
            let path = item["path"].text();
            if absolute(path) == "/"
                || path.starts_with('/')
                || path.starts_with("..")
                || path.split('/').any(|name| name == "..")
            {
                return Err(format!("{path:?} must be a relative path without '..'"));
            }
            Ok(self.file(path, source, number(&item["mode"]).unwrap_or(mode)))
        };
        match (data_in(source, ""), source.get("serviceAccountToken")) {
            (Some((data, given)), _) if given["items"].items().is_empty() => {
                Ok(vec![Projection::AllKeys { data, mode }])
            }
            (Some((data, given)), _) => {
                let key = |item: &Value| ValueSource::Key { data: data.clone(), key: item["key"].text().to_owned() };
                given["items"].items().iter().map(|item| file(item, key(item))).collect()
            }
            (None, Some(token)) => {
                let audience = token["audience"].text();
                check_audience(audience)?;
                let source =
                    if audience.is_empty() { ValueSource::Token } else { ValueSource::TokenFor(audience.to_owned()) };
                Ok(vec![file(token, source)?])
            }
            (None, None) => {
                let fact = |item: &Value| downward(&self.write.name.namespace, self.pod, &Value::Null, item);
                source["downwardAPI"]["items"].items().iter().map(|item| file(item, fact(item)?)).collect()
            }
        }
    }
}

fn is_mounted(target: &str, container: &ContainerSpec, setup: &ContainerSetup) -> bool {
    container.mounts.iter().any(|mount| mount.target == target)
        || setup.folder_mounts.iter().any(|mount| mount.target == target)
}

fn host_path(given: &Value) -> Result<Source, String> {
    let demand = match given["type"].text() {
        "" => None,
        "Directory" => Some(HostPathType::Directory),
        "DirectoryOrCreate" => Some(HostPathType::DirectoryOrCreate),
        "File" => Some(HostPathType::File),
        "FileOrCreate" => Some(HostPathType::FileOrCreate),
        "Socket" => Some(HostPathType::Socket),
        "CharDevice" => Some(HostPathType::CharDevice),
        "BlockDevice" => Some(HostPathType::BlockDevice),
        other => return Err(format!("{other} is no type of a hostPath")),
    };
    let path = Some(given["path"].text()).filter(|path| path.starts_with('/')).ok_or("a hostPath must be absolute")?;
    let bind = BindOptions { create_mountpoint: demand.is_none(), ..BindOptions::default() };
    let mount = Mount { kind: MountKind::Bind, source: absolute(path), bind: Some(bind), ..Mount::default() };
    Ok(Source::Mount(Box::new(mount), demand))
}
