//! Recreates a Docker swarm's networks, secrets and other objects in skep, for `skep takeover`. An object whose name
//! exists already is from an earlier attempt, and is left as it is.

use std::collections::BTreeMap;

use anyhow::Context;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use skep_provision::json::{items, name, text};
use skep_provision::raft_files::Vault;
use skep_provision::takeover::{HostPlan, Object, Objects};

use super::engines::{self, Engine};

fn id_of(object: &Value) -> String {
    text(object.get("ID").unwrap_or(&object["Id"])).to_owned()
}

/// Returns a sentence for each object that was refused. `ids` has skep's id for each of Docker's.
pub(super) fn create(
    skep: &Engine,
    objects: &Objects,
    mut ids: BTreeMap<String, String>,
    vault: &Vault,
) -> anyhow::Result<Vec<String>> {
    remove_other_ingress(skep, objects)?;
    let mut refusals = Vec::new();
    for (kind, wanted) in [
        ("network", &objects.networks),
        ("secret", &objects.secrets),
        ("config", &objects.configs),
        ("service", &objects.services),
    ] {
        let present = skep.get(&format!("/{kind}s"))?;
        for object in wanted {
            let own = name(&object.request);
            let id = match items(&present).iter().find(|found| name(found) == own) {
                Some(found) if found["Scope"] == "local" => Ok(own.to_owned()),
                Some(found) => Ok(id_of(found)),
                None => create_one(skep, kind, object, &ids, vault),
            };
            match id {
                Ok(id) => _ = ids.insert(object.id.clone(), id),
                Err(error) => refusals.push(format!("{kind} {own}: {error:#}")),
            }
        }
    }
    Ok(refusals)
}

fn create_one(
    skep: &Engine,
    kind: &str,
    object: &Object,
    ids: &BTreeMap<String, String>,
    vault: &Vault,
) -> anyhow::Result<String> {
    let mut request: Value =
        serde_json::from_str(&ids.iter().fold(object.request.to_string(), |json, (old, new)| json.replace(old, new)))?;
    if kind == "secret" {
        let value = vault
            .secrets
            .get(&object.id)
            .context("the manager's files do not have its value; those of a FIPS swarm cannot be read")?;
        request["Data"] = BASE64_STANDARD.encode(value).into();
    }
    let mut head = hyper::Request::post(format!("/{kind}s/create"));
    if let Some(login) = vault.logins.get(&object.id).filter(|login| !login.is_empty()) {
        head = head.header("x-registry-auth", login.as_slice());
    }
    Ok(id_of(&skep.send(head, &request)?))
}

fn remove_other_ingress(skep: &Engine, objects: &Objects) -> anyhow::Result<()> {
    let Some(Object { request: wanted, .. }) =
        objects.networks.iter().find(|network| network.request["Ingress"] == true)
    else {
        return Ok(());
    };
    for present in items(&skep.get("/networks")?).iter().filter(|network| network["Ingress"] == true) {
        let has_options =
            wanted["Options"].as_object().into_iter().flatten().all(|(key, value)| present["Options"][key] == *value);
        if !has_options
            || ["/Name", "/IPAM/Config/0/Subnet"].iter().any(|field| present.pointer(field) != wanted.pointer(field))
        {
            skep.call("DELETE", &format!("/networks/{}", id_of(present)), &Value::Null)?;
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
