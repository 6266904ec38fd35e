//! Validates `ConfigMaps`, Secrets and the storage kinds. No error quotes a Secret's data.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::field::Field;
use super::{metadata, names, placement, volumes};

const MAX_DATA_BYTES: usize = 1 << 20;

pub(super) fn entries(object: &Field<'_>) {
    let was_immutable = object.old.is_some_and(|old| old["immutable"] == true);
    for field in ["immutable", "data", "binaryData"].map(|key| object.at(key)) {
        field.forbidden_if(was_immutable && field.is_changed(), "field is immutable when `immutable` is set");
    }
    let mut bytes = 0;
    for (name, is_base64) in [("data", object.value["kind"] == "Secret"), ("binaryData", true)] {
        let entries = object.at(name);
        for key in entries.keys() {
            let entry = entries.entry(key);
            entry.check_text(key, names::data_key);
            entry.forbidden_if(
                name == "data" && object.value["binaryData"].get(key).is_some(),
                "duplicate of key present in binaryData",
            );
            bytes += if is_base64 { entry.text().trim_end_matches('=').len() * 3 / 4 } else { entry.text().len() };
        }
    }
    if bytes > MAX_DATA_BYTES {
        object.at("data").fail("FieldValueTooLong", format!("Too long: may not be more than {MAX_DATA_BYTES} bytes"));
    }
}

pub(super) fn secret(secret: &Field<'_>) {
    entries(secret);
    secret.at("type").immutable();
    let needed: &[&str] = match secret.at("type").text() {
        "kubernetes.io/tls" => &["tls.crt", "tls.key"],
        "kubernetes.io/dockerconfigjson" => &[".dockerconfigjson"],
        "kubernetes.io/dockercfg" => &[".dockercfg"],
        "kubernetes.io/ssh-auth" => &["ssh-privatekey"],
        _ => &[],
    };
    for key in needed {
        let entry = secret.at("data").entry(key);
        entry.required_if(entry.value.is_null(), "");
        if key.starts_with(".docker") && entry.value.is_string() && !holds_json(entry.text()) {
            entry.fail("FieldValueInvalid", "Invalid value: must be a JSON object".to_owned());
        }
    }
    if secret.value["type"] == "kubernetes.io/basic-auth" {
        let [name, password] = ["username", "password"].map(|key| secret.at("data").entry(key));
        name.required_if(name.value.is_null() && password.value.is_null(), "");
    }
}

fn holds_json(base64: &str) -> bool {
    let bytes = STANDARD.decode(base64).unwrap_or_default();
    serde_json::from_slice::<Value>(&bytes).is_ok_and(|value| value.is_object())
}

fn storage(spec: &Field<'_>) {
    for mode in spec.at("accessModes").required().items() {
        mode.one_of(&["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"]);
    }
    spec.at("volumeMode").one_of(&["Block", "Filesystem"]);
    spec.at("storageClassName").follows(names::subdomain);
}

pub(super) fn claim(spec: &Field<'_>) {
    storage(spec);
    spec.at("resources").entry("storage").required_if(!spec.at("resources.requests.storage").is_set(), "");
    spec.at("resources.requests.storage").positive_quantity();
    metadata::selector(&spec.at("selector"));
    // The server fills these in, so a client may leave them out.
    let chosen = spec.present("volumeName storageClassName");
    let is_rebound = chosen.iter().any(|field| field.is_changed() && field.old.is_some_and(|old| !old.is_null()));
    let is_changed = is_rebound || spec.is_changed_beside("resources volumeName storageClassName");
    spec.forbidden_if(is_changed, "spec is immutable after creation except resources.requests for bound claims");
}

pub(super) fn volume(spec: &Field<'_>) {
    storage(spec);
    spec.at("capacity").entry("storage").required().positive_quantity();
    volumes::paths(spec);
    spec.at("persistentVolumeReclaimPolicy").one_of(&["Delete", "Recycle", "Retain"]);
    let affinity = spec.at("nodeAffinity");
    affinity.required_if(spec.at("local").is_set() && !affinity.is_set(), "Local volume requires node affinity");
    if affinity.is_set() {
        placement::node_selector(&affinity.at("required"));
    }
    ["hostPath", "local", "nfs", "volumeMode", "nodeAffinity"].iter().for_each(|key| spec.at(key).immutable());
}

pub(super) fn storage_class(class: &Field<'_>) {
    class.at("provisioner").required().follows(|name| names::qualified(&name.to_lowercase()));
    class.at("reclaimPolicy").one_of(&["Delete", "Retain"]);
    class.at("volumeBindingMode").one_of(&["Immediate", "WaitForFirstConsumer"]);
    ["provisioner", "parameters", "reclaimPolicy", "volumeBindingMode"]
        .iter()
        .for_each(|key| class.at(key).immutable());
}
