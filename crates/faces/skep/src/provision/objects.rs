//! Recreates a Docker swarm's networks, secrets and other objects in skep, for `skep takeover`. An object whose name
//! exists already is from an earlier attempt, and is left as it is.

use std::collections::BTreeMap;

use anyhow::Context;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use skep_provision::docker::{Identity, Network, Scope, parse};
use skep_provision::raft_files::Vault;
use skep_provision::takeover::{Creation, HostPlan, Object, Objects};

use super::engines::{self, Engine};

/// Returns a sentence for each object that was refused. `ids` has skep's id for each of Docker's.
pub(super) fn create(
    skep: &Engine,
    objects: &Objects,
    mut ids: BTreeMap<String, String>,
    vault: &Vault,
) -> anyhow::Result<Vec<String>> {
    remove_other_ingress(skep, objects)?;
    let mut refusals = Vec::new();
    for (kind, wanted) in objects.by_kind() {
        let present: Vec<Identity> = skep.list(&format!("/{kind}s"))?;
        for object in &wanted {
            let own = object.name;
            let id = match present.iter().find(|found| found.name() == own) {
                Some(found) if found.scope == Scope::Local => Ok(own.to_owned()),
                Some(found) => Ok(found.id.clone()),
                None => create_one(skep, kind, object, &ids, vault),
            };
            match id {
                Ok(id) => _ = ids.insert(object.id.to_owned(), id),
                Err(error) => refusals.push(format!("{kind} {own}: {error:#}")),
            }
        }
    }
    Ok(refusals)
}

fn create_one(
    skep: &Engine,
    kind: &str,
    object: &Creation<'_>,
    ids: &BTreeMap<String, String>,
    vault: &Vault,
) -> anyhow::Result<String> {
    let mut request: Value =
        serde_json::from_str(&ids.iter().fold(object.request.to_string(), |json, (old, new)| json.replace(old, new)))?;
    if kind == "secret" {
        let value = vault
            .secrets
            .get(object.id)
            .context("the manager's files do not have its value; those of a FIPS swarm cannot be read")?;
        request["Data"] = BASE64_STANDARD.encode(value).into();
    }
    let path = format!("/{kind}s/create");
    let mut head = hyper::Request::post(&path);
    if let Some(login) = vault.logins.get(object.id).filter(|login| !login.is_empty()) {
        head = head.header("x-registry-auth", login.as_slice());
    }
    Ok(parse::<Identity>(&path, &skep.send(head, &request)?)?.id)
}

fn remove_other_ingress(skep: &Engine, objects: &Objects) -> anyhow::Result<()> {
    let Some(Object { request: wanted, .. }) = objects.networks.iter().find(|network| network.request.ingress) else {
        return Ok(());
    };
    for present in skep.list::<Network>("/networks")?.iter().filter(|network| network.ingress) {
        let has_options = wanted.options.iter().all(|(key, value)| present.options.get(key) == Some(value));
        if !has_options || present.name != wanted.name || present.first_subnet() != wanted.first_subnet() {
            skep.call("DELETE", &format!("/networks/{}", present.id), &Value::Null)?;
        }
    }
    Ok(())
}

pub(super) fn adopt_containers(host: &HostPlan) -> anyhow::Result<Vec<String>> {
    let mut failures = crate::adopt::containers(host.docker_root.as_ref(), engines::SOCKET, &host.containers)?;
    let skep = Engine::of_host()?;
    for container in &host.running {
        let started = skep.call("POST", &format!("/containers/{container}/start"), &Value::Null);
        failures.extend(started.err().map(|error| format!("container {container}: {error:#}")));
    }
    Ok(failures)
}
