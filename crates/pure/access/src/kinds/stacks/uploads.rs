//! Finds or creates the objects that a deploy needs: networks, and versions of secrets, configs and mounted project
//! files. They are stored before the stack's new revision, which refers to them.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use skep_model::containers::secret::VersionOrigin;
use skep_model::deploys::stack::keys::ReplacedKeys;
use skep_model::deploys::validate;
use skep_model::networking::network::{ENCRYPTED_OPTION, NetworkSpec, SubnetChoice};
use skep_model::routing::proxy::PURPOSE_LABEL;
use skep_model::{Labels, NetworkId, STACK_LABEL};
use skep_store::{Batch, Change, Store, View};

use super::present::{Present, conflict};
use super::steps::Step;
use crate::denied::{Denied, Result};
use crate::facts::FactRequest;
use crate::intent::BlobKind;
use crate::kinds::cluster::networks;
use crate::kinds::workloads::blobs;
use crate::kinds::workloads::stored_blob::{BlobId, NewBlob, StoredBlob};
use crate::request::Request;

/// Distance between the random bits of two new ids. It is odd and large, so their short forms differ, too.
const ID_STRIDE: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

pub(super) struct Uploads<'a> {
    request: &'a Request<'a>,
    pub(super) present: &'a Present<'a>,
    /// Ids of the secrets and configs that the stack's services have or are about to get.
    in_use: BTreeSet<&'a str>,
    last_id: u128,
    pub(super) steps: Vec<Step>,
    pub(super) warnings: Vec<String>,
    /// Sentences for the plan.
    pub(super) remarks: Vec<String>,
    /// The networks that `steps` create.
    new_networks: Vec<(NetworkId, NetworkSpec)>,
    /// The stack's replaced keys, once a secret has needed them.
    pub(super) replaced_keys: OnceCell<ReplacedKeys>,
}

/// Asks for all the networks that the swarm lacks in one fact request.
pub(super) fn look_for_local_networks(request: &Request<'_>, names: &mut dyn Iterator<Item = &String>) -> Result<()> {
    let is_known = |name: &str| request.facts.local_networks.contains_key(name) || find(request.view, name).is_some();
    let unknown = BTreeSet::from_iter(names.filter(|name| !is_known(name)));
    if unknown.is_empty() {
        return Ok(());
    }
    Err(Denied::Lacks(FactRequest::FindLocalNetworks(unknown.into_iter().cloned().collect())))
}

fn find<'a>(view: &'a View, name: &str) -> Option<(&'a NetworkId, &'a NetworkSpec)> {
    let network = view.find_network(name).ok().filter(|network| network.spec.name.eq_ignore_ascii_case(name))?;
    Some((&network.id, &network.spec))
}

impl<'a> Uploads<'a> {
    pub(super) fn new(request: &'a Request<'a>, present: &'a Present<'a>) -> Self {
        let coming = present.coming.iter().flat_map(|revision| revision.content.services.values());
        let live = present.live.values().map(|service| &service.spec);
        let mut in_use = BTreeSet::new();
        for container in live.chain(coming.map(|entry| &entry.spec)).flat_map(|spec| spec.task.containers()) {
            in_use.extend(container.secrets.iter().map(|used| used.secret_id.as_str()));
            in_use.extend(container.configs.iter().map(|used| used.config_id.as_str()));
            in_use.extend(container.shipped.iter().filter_map(|files| Some(files.config()?.0.as_str())));
        }
        Self {
            request,
            present,
            in_use,
            last_id: request.facts.id,
            steps: Vec::new(),
            warnings: Vec::new(),
            remarks: Vec::new(),
            new_networks: Vec::new(),
            replaced_keys: OnceCell::new(),
        }
    }

    /// Makes other ids than a second set of uploads of the same request, so that equal ids mean equal objects.
    pub(super) fn use_other_ids(&mut self) {
        self.last_id = !self.last_id;
    }

    fn next_id(&mut self) -> u128 {
        self.last_id = self.last_id.wrapping_add(ID_STRIDE);
        self.last_id
    }

    /// Returns the state in which everything is uploaded.
    pub(super) fn view_after(&self) -> Result<View> {
        let view = self.request.view;
        let changes = Vec::from_iter(self.steps.iter().flat_map(|step| &step.admitted.batch.changes).cloned());
        let mut scratch = Store::from(view.clone());
        if !changes.is_empty() {
            let batch = Batch::new(self.request.facts.now, changes);
            scratch.apply(view.index(), view.term(), &batch).map_err(Denied::Store)?;
        }
        Ok(scratch.view())
    }

    fn check_is_own(&self, noun: &str, name: &str, labels: &Labels) -> Result<()> {
        let (owner, last_resort) = match labels.get(STACK_LABEL) {
            Some(stack) if stack == self.present.name => return Ok(()),
            Some(stack) => (format!("the stack {stack}"), String::new()),
            None => ("no stack".to_owned(), format!(". If nothing needs it, run `docker {noun} rm {name}`")),
        };
        Err(conflict(format!(
            "the {noun} {name} exists and belongs to {owner}: declare it with `external: true` to use it, or give \
             yours another name{last_resort}"
        )))
    }

    fn own_labels(&self, labels: &Labels) -> Labels {
        let mut labels = labels.clone();
        labels.insert(STACK_LABEL.to_owned(), self.present.name.to_owned());
        labels
    }

    /// Returns the network's id, and its spec as it is stored.
    pub(super) fn network(&mut self, asked_for: &NetworkSpec, defaults: &Labels) -> Result<(NetworkId, NetworkSpec)> {
        let name = &asked_for.name;
        if let Some((id, live)) = find(self.request.view, name) {
            self.check_is_own("network", name, &live.labels)?;
            self.check_is_unchanged(asked_for, live, defaults)?;
            return Ok((id.clone(), live.clone()));
        }
        if let Some(created) = self.new_networks.iter().find(|(_, spec)| spec.name == *name) {
            return Ok(created.clone());
        }
        let spec = NetworkSpec { labels: self.own_labels(&asked_for.labels), ..asked_for.clone() };
        self.request.authorize(|operator| operator.may_create_network(&spec))?;
        if networks::local_name(self.request, name)? == Some(name) {
            return Err(conflict(format!(
                "this host has a network {name} of its own, as `docker compose up` makes it: {}",
                super::writers::advice_to_take_over(self.request.view, self.present.name)
            )));
        }
        let is_overlay = spec.driver.is_empty() || spec.driver == "overlay";
        let no_options = Labels::new();
        let defaults = if is_overlay { defaults } else { &no_options };
        let id = NetworkId::from_bits(self.next_id());
        let network = networks::new_network(self.request, id, &spec, defaults)?;
        let created = (network.id.clone(), network.spec.clone());
        let takes_keys = network.keys.is_some();
        let admitted = self.request.admit(vec![Change::CreateNetwork(Box::new(network))]);
        self.steps.push(Step { admitted, takes_keys });
        self.new_networks.push(created.clone());
        Ok(created)
    }

    /// A network cannot change while tasks are attached to it.
    fn check_is_unchanged(&mut self, asked_for: &NetworkSpec, live: &NetworkSpec, defaults: &Labels) -> Result<()> {
        // Every field is named, so that a new one needs a decision.
        #[rustfmt::skip]
        let NetworkSpec {
            name, labels, driver, driver_options, attachable, internal, ingress, ipv6, subnet, gateway, ip_range,
            auxiliary, pool6, config_from, ipam_options,
        } = asked_for;
        let is_default = |key: &String| key != ENCRYPTED_OPTION && defaults.contains_key(key);
        let has_same_options = driver_options.iter().all(|(key, value)| live.driver_options.get(key) == Some(value))
            && live.driver_options.keys().all(|key| driver_options.contains_key(key) || is_default(key));
        // A file that names no addresses accepts any. After a takeover the spec has those that Docker chose.
        let has_same_pool6 = match SubnetChoice::of(pool6.as_ref().map(|pool| pool.subnet)) {
            SubnetChoice::Exactly(_) => *pool6 == live.pool6,
            open => open.accepts(live.pool6.as_ref().map(|pool| pool.subnet)),
        };
        let has_same_addresses = SubnetChoice::of(*subnet).accepts(live.subnet)
            && (gateway.is_none() || *gateway == live.gateway)
            && has_same_pool6
            && (ip_range, auxiliary) == (&live.ip_range, &live.auxiliary);
        let settings = [
            ("driver", (driver.is_empty() || *driver == live.driver) && *ingress == live.ingress),
            ("driver_opts", has_same_options && *config_from == live.config_from),
            ("internal", *internal == live.internal),
            ("enable_ipv6", *ipv6 == live.ipv6),
            ("ipam", has_same_addresses && *ipam_options == live.ipam_options),
        ];
        if let Some((key, _)) = settings.iter().find(|(_, is_same)| !is_same) {
            if self.present.view.as_preview(self.present.name).is_some() {
                return Err(conflict(format!(
                    "the network {name} exists with another `{key}`: remove the preview first"
                )));
            }
            return Err(conflict(format!(
                "the network {name} exists with another `{key}`, and a network cannot change: give it a new `name`, \
                 or run `skep down -p {}` first, which keeps the volumes",
                self.present.name
            )));
        }
        if labels.iter().any(|(key, value)| !key.starts_with("com.docker.") && live.labels.get(key) != Some(value)) {
            self.warnings.push(format!("the network {name} keeps its old labels; give it a new `name` to change them"));
        }
        if *attachable && !live.attachable && self.present.stored.is_none() {
            self.warnings.push(format!("the network {name} stays as it is, so `docker run` cannot attach to it"));
        }
        Ok(())
    }

    /// Returns the id of the version that has this content.
    pub(super) fn blob(&mut self, asked_for: &NewBlob<'_>) -> Result<BlobId> {
        let (request, kind, name) = (self.request, asked_for.kind, asked_for.name);
        let labels = self.own_labels(asked_for.labels);
        let new = NewBlob { labels: &labels, ..*asked_for };
        let versions = StoredBlob::versions(request.view, kind, name);
        request.authorize(|operator| {
            operator.may_label(&labels)?;
            match versions.is_empty() {
                true => operator.may_name(name),
                false => versions.iter().try_for_each(|blob| blob.check_owner(operator)),
            }
        })?;
        validate::blob_name(name)?;
        if new.data.0.len() >= kind.limit() {
            return Err(Denied::BadRequest(format!("it must be smaller than {} KiB", kind.limit() / 1024)));
        }
        for blob in &versions {
            self.check_is_own(kind.noun(), name, blob.labels)?;
            if blob.is_shipped != (new.origin == VersionOrigin::Shipped) {
                return Err(conflict(format!("a config and a mounted file are both named {name}: rename the config")));
            }
        }
        let same = versions.iter().filter(|blob| new.is_same_as(blob));
        let same = same.min_by_key(|blob| !self.in_use.contains(blob.id.as_str()));
        let is_for_proxy = kind == BlobKind::Secret && labels.contains_key(PURPOSE_LABEL);
        let has_one_version = versions.len() + usize::from(same.is_none()) == 1;
        if !has_one_version && (is_for_proxy || versions.iter().any(StoredBlob::is_for_proxy)) {
            return Err(blobs::no_versions_for_proxy(name));
        }
        blobs::check_purpose(request, kind, &labels, new.data)?;
        let mut changes = Vec::new();
        changes.extend(versions.iter().filter(|blob| *blob.labels != labels).map(|blob| blob.relabelling(&labels)));
        let id = match same {
            Some(blob) => blob.id.clone(),
            None => {
                let creation = new.create(request.view, &versions, self.next_id());
                changes.push(creation.change);
                creation.id
            }
        };
        if !changes.is_empty() {
            self.steps.push(request.owning(versions.iter().map(StoredBlob::key), request.admit(changes)).into());
        }
        Ok(id)
    }
}
