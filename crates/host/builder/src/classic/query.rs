//! Translates the query parameters of `POST /build` to the key-value options ("attributes") of a BuildKit request.
//!
//! The parameters `rm` and `forcerm` have no effect, because the container of a build step is always removed.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE, Engine};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use skep_image::RegistryAuth;
use skep_model::containers::container::Ulimit;

use crate::error::{Result, invalid, unsupported};
use crate::export::Outputs;
use crate::request::{CONTEXT, Request};
use crate::wire::proto::Location;

/// Value of `remote` for a context that comes in a second request, and the prefix of that request's `buildid`.
pub(super) const UPLOAD: &str = "upload-request";
pub(super) const PARTS: &str = "parts";
const SAME_NAME: [&str; 10] = [
    "dockerfilekey",
    "target",
    "platform",
    "memory",
    "memswap",
    "cpushares",
    "cpuperiod",
    "cpuquota",
    "cpusetcpus",
    "cpusetmems",
];
const RENAMED: [(&str, &str); 5] = [
    ("dockerfile", "filename"),
    ("networkmode", "force-network-mode"),
    ("shmsize", "shm-size"),
    ("cgroupparent", "cgroup-parent"),
    ("remote", CONTEXT),
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Output {
    r#type: String,
    attrs: Option<BTreeMap<String, String>>,
}

/// Decodes the header with the secrets: a JSON object in URL-safe Base64, whose values are in Base64.
pub(super) fn secrets(header: &str) -> Result<BTreeMap<String, Vec<u8>>> {
    if header.is_empty() {
        return Ok(BTreeMap::new());
    }
    let decode = || {
        let encoded: BTreeMap<String, String> = serde_json::from_slice(&BASE64_URL_SAFE.decode(header).ok()?).ok()?;
        encoded.into_iter().map(|(id, value)| Some((id, BASE64_STANDARD.decode(value).ok()?))).collect::<Option<_>>()
    };
    // A decoder's own error could repeat a part of a secret.
    decode().ok_or_else(|| invalid("invalid header X-Skep-Build-Secrets: use a JSON object in URL-safe Base64"))
}

pub(super) struct Query(pub(super) BTreeMap<String, Vec<String>>);

impl Query {
    pub(super) fn all(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    pub(super) fn text(&self, name: &str) -> &str {
        self.all(name).first().map_or("", String::as_str)
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        !matches!(self.text(name).to_lowercase().as_str(), "" | "0" | "no" | "false" | "none")
    }

    fn json<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T> {
        match self.text(name) {
            "" | "null" => Ok(T::default()),
            text => serde_json::from_str(text).map_err(|error| invalid(format!("error reading {name}: {error}"))),
        }
    }

    pub(super) fn is_classic(&self) -> bool {
        self.text("version") != "2"
    }

    pub(super) fn request(&self, logins: &str) -> Result<Request> {
        if self.flag("squash") {
            return Err(unsupported("--squash").hint("use a multi-stage build"));
        } else if !matches!(self.text("isolation"), "" | "default") {
            return Err(invalid(format!("Unsupported isolation: {:?}", self.text("isolation"))));
        } else if !matches!(self.text("version"), "" | "1" | "2") {
            return Err(invalid(format!("invalid version {:?}", self.text("version"))));
        }
        let names = SAME_NAME.map(|name| (name, name)).into_iter().chain(RENAMED);
        let mut attributes: BTreeMap<_, _> =
            names.map(|(from, to)| (to.to_owned(), self.text(from).to_owned())).collect();
        attributes.retain(|name, value| !(name == CONTEXT && ["client-session", UPLOAD].contains(&value.as_str())));
        for (name, prefix) in [("buildargs", "build-arg"), ("labels", "label"), ("contexts", "context")] {
            let values = self.json::<BTreeMap<String, Option<String>>>(name)?.into_iter();
            attributes.extend(values.filter_map(|(key, value)| Some((format!("{prefix}:{key}"), value?))));
        }
        attributes.insert("add-hosts".into(), self.all("extrahosts").join(","));
        let ulimits = self.json::<Vec<Ulimit>>("ulimits")?;
        let ulimits = ulimits.iter().map(|limit| format!("{}={}:{},", limit.name, limit.soft, limit.hard));
        attributes.insert("ulimit".into(), ulimits.collect());
        attributes.extend(self.flag("nocache").then(|| ("no-cache".to_owned(), String::new())));
        attributes.extend(self.flag("pull").then(|| ("image-resolve-mode".to_owned(), "pull".to_owned())));
        let imports = self.json::<Vec<String>>("cachefrom")?;
        Ok(Request {
            attributes,
            session: if self.is_classic() { "" } else { self.text("session") }.to_owned(),
            entitlements: (self.text("networkmode") == "host").then(|| "network.host".to_owned()).into_iter().collect(),
            logins: RegistryAuth::by_domain(logins),
            cache_imports: imports.iter().map(|name| Location::with("registry", "ref", name)).collect(),
            is_classic: self.is_classic() && !self.flag(PARTS),
            ..Request::default()
        })
    }

    pub(super) fn outputs(&self) -> Result<Outputs> {
        let mut result = Location::with("moby", "name", &self.all("t").join(","));
        if let Some(Output { r#type, attrs }) = self.json::<Vec<_>>("outputs")?.pop() {
            result.kind = r#type;
            result.attributes.extend(attrs.unwrap_or_default());
        }
        // Any image of the classic builder can be another build's `--cache-from`.
        let inline = self.is_classic().then(|| Location { kind: "inline".to_owned(), ..Location::default() });
        let results = Some(result).filter(|result| result.kind != "cacheonly");
        Ok(Outputs {
            results: results.into_iter().collect(),
            caches: inline.into_iter().collect(),
            ..Outputs::default()
        })
    }
}
