//! Turns the services that Compose files ask for into the specs of a revision: pins their images, and gives them the
//! stored versions of their secrets, configs and mounted files.

use std::collections::BTreeMap;

use skep_model::containers::secret::VersionOrigin;
use skep_model::containers::shipped::{Archive, Shipped};
use skep_model::deploys::stack::request::{ArchiveRequest, ServiceRequest, StackRequest};
use skep_model::deploys::stack::{Content, StackService};
use skep_model::services::extras::volumes;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::{ConfigReference, SecretReference};
use skep_model::{Labels, STACK_LABEL};
use skep_store::View;

use super::images::Pins;
use super::present::replicas;
use super::uploads::{Uploads, look_for_local_networks};
use super::{database_facts, keys, members};
use crate::denied::{Denied, Result};
use crate::intent::{BlobKind, Deployment};
use crate::kinds::workloads::stored_blob::{BlobId, NewBlob, StoredBlob};
use crate::request::Request;

/// The versions that have the content of the stack's files, by the names in the request.
#[derive(Default)]
struct Versions<'a> {
    secrets: BTreeMap<&'a str, BlobId>,
    configs: BTreeMap<&'a str, BlobId>,
    shipped: BTreeMap<&'a str, BlobId>,
}

/// `requested` is one of the deployment's two requests. `earlier` has the contents whose pins may be kept, the best
/// first. The specs have not been checked yet.
pub(super) fn content(
    request: &Request<'_>,
    deployment: &Deployment,
    requested: &StackRequest,
    earlier: &[&Content],
    uploads: &mut Uploads<'_>,
    pins: &mut Pins<'_>,
) -> Result<Content> {
    let attached = requested.services.values().flat_map(|service| service.spec.networks());
    let own = requested.networks.iter().map(|network| &network.name);
    look_for_local_networks(request, &mut own.chain(attached.map(|attachment| &attachment.target)))?;

    if !std::ptr::eq(requested, &deployment.requested) {
        uploads.use_other_ids();
    }
    let mut content = Content::default();
    for network in &requested.networks {
        let uploaded = uploads.network(network, &deployment.default_network_options);
        content.networks.extend([uploaded.map_err(|denied| denied.about("network", &network.name))?]);
    }
    let versions = upload_blobs(uploads, deployment, requested)?;
    let uploaded = uploads.view_after()?;

    for (name, service) in members::sources_first(requested) {
        let earlier =
            Vec::from_iter(earlier.iter().filter_map(|content| members::earlier_entry(content, name, service)));
        let earlier = Vec::from_iter(earlier.iter().map(AsRef::as_ref));
        let entry = pins.pin(service, &earlier).and_then(|pin| {
            let mut spec = with_blobs(&uploaded, &versions, service)?;
            spec.name.clone_from(name);
            spec.labels.insert(STACK_LABEL.to_owned(), requested.name.clone());
            spec.task.container.image = pin.image;
            spec.task.container.pull_auth = pin.credentials;
            pins.pin_mounts(service, &earlier, &mut spec.task.container)?;
            pins.fit_architectures(service, &earlier, &mut spec.task)?;
            members::inherit_volumes(&mut spec, service, &content);
            database_facts::recognise(request, &earlier, &mut spec.task.container);
            database_facts::end_assumed_sharing(service, &mut spec);
            database_facts::keep_folder(request.facts, &earlier, &mut spec.task.container);
            let paths = database_facts::needed_volumes(&earlier, &spec.task.container, pin.volumes);
            volumes::add_of_image(&mut spec, &requested.name, &paths);
            let declared_replicas = replicas(&spec);
            Ok(StackService {
                spec,
                gates: service.gates.clone(),
                declared_image: pin.declared,
                declared_replicas,
                has_no_restart: service.has_no_restart,
                declared_labels: BTreeMap::new(),
                open_ports: service.open_ports.clone(),
            })
        });
        content.services.insert(name.clone(), entry.map_err(|denied| denied.about("service", name))?);
    }
    members::join(requested, &mut content)?;
    Ok(content)
}

fn upload_blobs<'a>(
    uploads: &mut Uploads<'_>,
    deployment: &Deployment,
    requested: &'a StackRequest,
) -> Result<Versions<'a>> {
    let mut versions = Versions::default();
    let tables = [
        (BlobKind::Secret, &requested.secrets, &mut versions.secrets),
        (BlobKind::Config, &requested.configs, &mut versions.configs),
    ];
    for (kind, blobs, ids) in tables {
        for (name, blob) in blobs {
            if kind == BlobKind::Secret
                && let Some(id) = keys::secret_that_stays(uploads, deployment, requested, name)
            {
                ids.insert(name.as_str(), id);
                continue;
            }
            let templating = blob.templating.as_deref();
            let new = NewBlob {
                kind,
                name,
                labels: &blob.labels,
                data: &blob.data,
                templating,
                origin: VersionOrigin::Revision,
            };
            ids.insert(name.as_str(), uploads.blob(&new).map_err(|denied| denied.about(kind.noun(), name))?);
        }
    }
    for files in requested.services.values().flat_map(|service| &service.files) {
        let name = files.name.as_str();
        if let ArchiveRequest::Bytes(data) = &files.archive
            && !versions.shipped.contains_key(name)
        {
            let labels = &Labels::new();
            let new = NewBlob {
                kind: BlobKind::Config,
                name,
                labels,
                data,
                templating: None,
                origin: VersionOrigin::Shipped,
            };
            versions.shipped.insert(name, uploads.blob(&new).map_err(|denied| denied.about("config", name))?);
        }
    }
    Ok(versions)
}

/// Returns the requested spec with its secrets, configs and shipped files. `view` has the uploads.
fn with_blobs(view: &View, versions: &Versions<'_>, requested: &ServiceRequest) -> Result<ServiceSpec> {
    let mut spec = requested.spec.clone();
    let container = &mut spec.task.container;
    let secrets = requested.secrets.iter().map(|used| (BlobKind::Secret, &versions.secrets, used));
    let configs = requested.configs.iter().map(|used| (BlobKind::Config, &versions.configs, used));
    for (kind, own, (name, file)) in secrets.chain(configs) {
        let blob = match own.get(name.as_str()) {
            Some(id) => StoredBlob::find(view, kind, id.as_str())?,
            None => external(view, kind, name)?,
        };
        let name =
            if blob.plain_name.eq_ignore_ascii_case(name) { blob.plain_name.to_owned() } else { blob.numbered_name() };
        let file = file.clone();
        match blob.id {
            BlobId::Secret(secret_id) => container.secrets.push(SecretReference { secret_id, secret_name: name, file }),
            BlobId::Config(config_id) => container.configs.push(ConfigReference { config_id, config_name: name, file }),
        }
    }
    for files in &requested.files {
        let archive = match (&files.archive, versions.shipped.get(files.name.as_str())) {
            (ArchiveRequest::Layer(id), _) => Archive::Image(id.clone()),
            (ArchiveRequest::Bytes(_), id) => {
                let config = view.find_config(id.map_or(&files.name, |id| id.as_str()))?;
                Archive::Config { id: config.id.clone(), name: config.plain_name().to_owned() }
            }
        };
        container.shipped.push(Shipped {
            archive,
            target: files.target.clone(),
            is_seed: files.is_seed,
            rules: files.rules.clone(),
        });
    }
    Ok(spec)
}

/// Finds a secret or config by its name, and never by the beginning of an id.
fn external<'a>(view: &'a View, kind: BlobKind, name: &str) -> Result<StoredBlob<'a>> {
    let is_named = |blob: &StoredBlob<'_>| blob.plain_name.eq_ignore_ascii_case(name) || blob.numbered_name() == name;
    StoredBlob::find(view, kind, name).ok().filter(is_named).ok_or_else(|| {
        let noun = kind.noun();
        Denied::BadRequest(format!(
            "the external {noun} {name} does not exist: run `skep {noun} set {name} FILE` first"
        ))
    })
}
