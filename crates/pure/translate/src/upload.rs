//! Prepares the `POST /build` request that makes a daemon carry out a [`Build`]. The files for the build come from a
//! user's folder or from a git commit.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE};
use serde_json::{Value, json};
use skep_compose::path;
use skep_model::containers::secret::SecretBytes;

use crate::build::{Build, Context};

/// The folder of the archive that has the Dockerfile.
const DOCKERFILE: &str = "dockerfile";

/// A top-level folder of the request's archive.
#[derive(Debug, PartialEq, Eq, Clone)]
pub enum UploadPart {
    /// The content of the folder at `path`. The first of `ignore_files` that exists says what is left out, with
    /// the lines of `always_ignored` after its own. `replaced` has other contents for some files, by relative path.
    Folder { path: String, ignore_files: Vec<String>, always_ignored: String, replaced: BTreeMap<String, SecretBytes> },
    /// A folder with one file.
    File { name: String, content: Vec<u8> },
}

/// The files that a build sends, and the places of its sources as the daemon names them.
pub struct Upload {
    /// Each with its name in the archive.
    pub parts: Vec<(String, UploadPart)>,
    dockerfile: String,
    remote: String,
    contexts: BTreeMap<String, String>,
}

/// An ignore file beside the Dockerfile replaces that of the folder. `dockerfile` is empty if there is none.
fn folder(build: &Build, path: &str, dockerfile: &str) -> UploadPart {
    let own = (!dockerfile.is_empty()).then(|| format!("{dockerfile}.dockerignore"));
    let ignore_files = own.into_iter().chain([path::join(path, ".dockerignore")]).collect();
    let hidden = build
        .hidden_files
        .iter()
        .flat_map(|files| files.iter().filter_map(|file| path::inside(path, file)).chain(["**/.env"]));
    let inside =
        |(file, content): (&String, &SecretBytes)| Some((path::inside(path, file)?.to_owned(), content.clone()));
    UploadPart::Folder {
        path: path.to_owned(),
        ignore_files,
        always_ignored: Vec::from_iter(hidden).join("\n"),
        replaced: build.replaced_files.iter().filter_map(inside).collect(),
    }
}

/// Reads the first of some files that exists.
pub type ReadFirst<'a> = &'a dyn Fn(&[String]) -> Result<Option<Vec<u8>>, String>;

/// Like docker, it accepts the default name in lower case.
fn read_dockerfile(file: &str, read_first: ReadFirst<'_>) -> Result<Vec<u8>, String> {
    let lower = file.strip_suffix("/Dockerfile").map(|folder| format!("{folder}/dockerfile"));
    let candidates = Vec::from_iter([file.to_owned()].into_iter().chain(lower));
    read_first(&candidates)?.ok_or_else(|| format!("cannot read {file}: no such file or directory"))
}

impl Upload {
    pub fn of(build: &Build, read_first: ReadFirst<'_>) -> Result<Self, String> {
        let dockerfile = build.dockerfile.clone();
        let mut upload = Self { parts: Vec::new(), dockerfile, remote: String::new(), contexts: BTreeMap::new() };
        let mut content = build.dockerfile.is_empty().then(|| build.dockerfile_inline.clone().into_bytes());
        match &build.context {
            Context::Remote(url) => upload.remote.clone_from(url),
            Context::Folder(path) => {
                upload.parts.push(("context".to_owned(), folder(build, path, &build.dockerfile)));
                content = Some(content.map_or_else(|| read_dockerfile(&build.dockerfile, read_first), Ok)?);
            }
        }
        if let Some(content) = content {
            let name = if build.dockerfile.is_empty() { "Dockerfile" } else { path::file_name(&build.dockerfile) };
            name.clone_into(&mut upload.dockerfile);
            upload.parts.push((DOCKERFILE.to_owned(), UploadPart::File { name: name.to_owned(), content }));
        }
        for (number, (name, context)) in build.additional_contexts.iter().enumerate() {
            let location = match context {
                Context::Remote(url) => url.clone(),
                Context::Folder(path) => {
                    upload.parts.push((format!("more{number}"), folder(build, path, "")));
                    format!("local:more{number}")
                }
            };
            upload.contexts.insert(name.clone(), location);
        }
        Ok(upload)
    }

    /// Returns the parameters of the request. The image gets all `names`.
    pub fn query(&self, build: &Build, names: &[String], pull: bool) -> Vec<(&'static str, String)> {
        let has_dockerfile = self.parts.iter().any(|(name, _)| name == DOCKERFILE);
        let mut parameters = vec![
            ("parts", true.to_string()),
            ("dockerfilekey", if has_dockerfile { DOCKERFILE } else { "" }.to_owned()),
            ("dockerfile", self.dockerfile.clone()),
            ("remote", self.remote.clone()),
            ("contexts", json!(self.contexts).to_string()),
            ("buildargs", json!(build.args).to_string()),
            ("labels", json!(build.labels).to_string()),
            ("ulimits", json!(build.ulimits).to_string()),
            ("cachefrom", json!(build.cache_from).to_string()),
            ("target", build.target.clone()),
            ("platform", build.platform.clone()),
            ("networkmode", build.network.clone()),
            ("shmsize", if build.shm_size > 0 { build.shm_size.to_string() } else { String::new() }),
            ("nocache", build.no_cache.to_string()),
            ("pull", (build.pull || pull).to_string()),
        ];
        parameters.retain(|(_, value)| !value.is_empty());
        parameters.extend(names.iter().map(|name| ("t", name.clone())));
        parameters.extend(build.extra_hosts.iter().map(|host| ("extrahosts", host.clone())));
        parameters
    }

    /// The additional contexts by name: each a URL, an image or a folder of the archive.
    pub fn contexts(&self) -> &BTreeMap<String, String> {
        &self.contexts
    }
}

impl Build {
    /// Returns the secrets as the header `X-Skep-Build-Secrets` has them.
    pub fn secrets_header(&self) -> String {
        let secrets = self.secrets.iter().map(|(id, secret)| (id.clone(), BASE64_STANDARD.encode(&secret.0).into()));
        BASE64_URL_SAFE.encode(Value::Object(secrets.collect()).to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dockerfile_in_lower_case_is_found_and_its_own_ignore_file_comes_first() {
        let context = Context::Folder("/app".into());
        let build = Build { context, dockerfile: "/app/Dockerfile".into(), ..Build::default() };
        let read = |paths: &[String]| Ok(paths.contains(&"/app/dockerfile".into()).then(|| b"FROM a".to_vec()));
        let parts = Vec::from_iter(Upload::of(&build, &read).unwrap().parts.into_iter().map(|(_, part)| part));
        let ignore_files = vec!["/app/Dockerfile.dockerignore".into(), "/app/.dockerignore".into()];
        let dockerfile = UploadPart::File { name: "Dockerfile".into(), content: b"FROM a".to_vec() };
        assert_eq!(
            parts,
            [
                UploadPart::Folder {
                    path: "/app".into(),
                    ignore_files,
                    always_ignored: String::new(),
                    replaced: [].into()
                },
                dockerfile
            ]
        );
        assert!(Upload::of(&build, &|_| Ok(None)).is_err_and(|error| error.contains("/app/Dockerfile")));
    }
}
