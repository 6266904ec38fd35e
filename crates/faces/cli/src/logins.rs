//! Reads the registry credentials that `docker login` has stored, from docker's `config.json` and from its credential
//! helpers.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Command, Stdio};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE;
use serde_json::{Value, json};
use skep_api::stack::GitRequest;
use skep_model::containers::reference::Reference;

use crate::api::{Api, decode, escaped};
use crate::context::read_json;
use crate::known_swarms::docker_directory;
use crate::output::{Line, to_stderr};

const HUB: &str = "docker.io";

/// Returns the header with the logins of the registries that `is_wanted` accepts. It is empty if there are none.
fn header(is_wanted: &dyn Fn(&str) -> bool) -> String {
    let config: Value = read_json(&docker_directory().join("config.json")).unwrap_or_default();
    let logins = select(&config, is_wanted, &ask_helper);
    if logins.is_empty() { String::new() } else { BASE64_URL_SAFE.encode(json!(logins).to_string()) }
}

/// Returns the header with the logins for these images.
pub(crate) fn for_images(images: &[&str]) -> String {
    let references = Vec::from_iter(images.iter().filter_map(|image| image.parse::<Reference>().ok()));
    header(&|domain| references.iter().any(|reference| reference.domain == domain))
}

/// Returns the header with the logins of Docker Hub and of the registries that a text names.
pub(crate) fn named_in(text: &str) -> String {
    header(&|domain| domain == HUB || text.contains(domain))
}

/// Returns the header with the logins that a repository needs. The daemon reads its files, and learns only the names
/// of the other registries.
pub(crate) async fn for_repository(api: &Api, stack_path: &str, request: &GitRequest) -> anyhow::Result<String> {
    let config: Value = read_json(&docker_directory().join("config.json")).unwrap_or_default();
    let query = Vec::from_iter(addresses(&config).map(|address| format!("registry={}", escaped(domain_of(address)))));
    if query.is_empty() {
        return Ok(String::new());
    }
    let needed: Vec<String> = match api.post(&format!("{stack_path}/git/registries?{}", query.join("&")), request).await
    {
        Err(error) if matches!(error.downcast_ref(), Some(skep_client::Error::UnknownRequest(_))) => {
            to_stderr(&Line::warning("the manager is too old to say which logins it needs, so it gets all"));
            return Ok(header(&|_| true));
        }
        answer => decode(&answer?)?,
    };
    Ok(header(&|domain| needed.iter().any(|registry| registry == domain)))
}

fn addresses(config: &Value) -> impl Iterator<Item = &String> {
    ["auths", "credHelpers"].into_iter().filter_map(|key| config[key].as_object()).flat_map(|entries| entries.keys())
}

pub(crate) fn domain_of(address: &str) -> &str {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    match rest.split('/').next().unwrap_or(rest) {
        "index.docker.io" | "registry-1.docker.io" => HUB,
        domain => domain,
    }
}

fn select(
    config: &Value,
    is_wanted: &dyn Fn(&str) -> bool,
    ask: &dyn Fn(&str, &str) -> Option<Value>,
) -> BTreeMap<String, Value> {
    let mut logins = BTreeMap::new();
    for address in addresses(config) {
        let domain = domain_of(address);
        if logins.contains_key(domain) || !is_wanted(domain) {
            continue;
        }
        let helper = config["credHelpers"][address].as_str().or(config["credsStore"].as_str());
        let login = match helper.filter(|helper| !helper.is_empty()) {
            Some(helper) => ask(helper, address).map(|answer| match answer["Username"] == "<token>" {
                true => json!({ "identitytoken": answer["Secret"] }),
                false => json!({ "username": answer["Username"], "password": answer["Secret"] }),
            }),
            None => Some(config["auths"][address].clone()).filter(Value::is_object),
        };
        logins.extend(login.map(|login| (domain.to_owned(), login)));
    }
    logins
}

fn ask_helper(helper: &str, address: &str) -> Option<Value> {
    let program = format!("docker-credential-{helper}");
    let run = || {
        let mut child = Command::new(&program).arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        if let Some(mut input) = child.stdin.take() {
            input.write_all(address.as_bytes())?;
        }
        child.wait_with_output()
    };
    let warn = |error: &std::io::Error| {
        to_stderr(&Line::warning(&format!("no login for {address} is sent, because {program} failed: {error}")));
    };
    // A helper that has no login for the address prints a sentence instead of JSON.
    serde_json::from_slice(&run().inspect_err(warn).ok()?.stdout).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_logins_of_wanted_registries_are_read() {
        let config = json!({
            "auths": { "https://index.docker.io/v1/": { "auth": "aHVi" }, "other.example": { "auth": "bm8=" } },
            "credHelpers": { "cloud.example": "cloud", "unused.example": "unused" },
        });
        let ask = |helper: &str, address: &str| {
            assert_eq!((helper, address), ("cloud", "cloud.example"));
            Some(json!({ "Username": "<token>", "Secret": "s" }))
        };
        let logins = select(&config, &|domain| [HUB, "cloud.example"].contains(&domain), &ask);
        assert_eq!(json!(logins), json!({ "cloud.example": { "identitytoken": "s" }, HUB: { "auth": "aHVi" } }));
    }
}
