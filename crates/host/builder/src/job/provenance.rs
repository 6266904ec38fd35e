//! The SLSA provenance of a build (`--provenance`): which builder made it, from what, with which parameters.

use serde_json::{Value, json};
use skep_build::source::{Source, without_credentials};
use skep_model::Timestamp;
use skep_os::clock::now;
use skep_os::locked;

use super::Job;
use crate::request::Request;

impl Job {
    /// Returns the provenance of this build. `options` is the value of `--attest`.
    pub(crate) fn provenance(&self, options: &str) -> Value {
        describe(&self.request, locked(&self.sources).keys(), options, now())
    }
}

/// Only `mode=max` reveals build arguments and labels, which may have passwords.
fn describe<'a>(
    request: &Request,
    sources: impl Iterator<Item = &'a Source>,
    options: &str,
    finished: Timestamp,
) -> Value {
    let option = |name| options.split(',').find_map(|option| option.strip_prefix(name)).unwrap_or_default();
    let is_max = option("mode=") == "max";
    let is_shown = |name: &str| {
        ["target", "platform", "no-cache"].contains(&name)
            || is_max && (name.starts_with("build-arg:") || name.starts_with("label:"))
    };
    let arguments = request.attributes.iter().filter(|(name, _)| is_shown(name));
    let arguments: Value = arguments.map(|(name, value)| (name, without_credentials(value))).collect();
    json!({
        "builder": { "id": option("builder-id=") },
        "buildType": "https://mobyproject.org/buildkit@v1",
        "materials": sources.filter_map(material).collect::<Value>(),
        "invocation": {
            "configSource": { "entryPoint": request.get_or("filename", "Dockerfile") },
            "parameters": { "frontend": "dockerfile.v0", "args": arguments },
        },
        "metadata": {
            "buildFinishedOn": finished.to_string(),
            "completeness": { "parameters": false, "environment": false, "materials": false },
            "reproducible": false,
        },
    })
}

/// Describes an external source. It has a digest only if the Dockerfile pins one.
fn material(source: &Source) -> Option<Value> {
    let (uri, digest) = match source {
        Source::Image { name, .. } => {
            let (name, digest) = name.split_once('@').unwrap_or((name, ""));
            (format!("docker-image://{name}"), digest)
        }
        Source::Download { url, checksum, .. } => (url.clone(), checksum.as_str()),
        Source::Git(git) => (format!("{}#{}", git.remote, git.reference), ""),
        _ => return None,
    };
    Some(json!({ "uri": without_credentials(&uri), "digest": digest.split_once(':').into_iter().collect::<Value>() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn build_arguments_are_revealed_only_on_request_and_passwords_in_urls_never() {
        let attributes = [("target", "app"), ("build-arg:PROXY", "http://me:secret@proxy"), ("add-hosts", "a=b")];
        let request = Request::with(&attributes);
        let sources = [
            Source::Image { name: "alpine@sha256:abc".to_owned(), platform: String::new() },
            Source::Local("context".to_owned()),
            Source::Download {
                url: "https://me:secret@host/f".to_owned(),
                name: "f".to_owned(),
                checksum: String::new(),
            },
        ];
        let provenance = |options| describe(&request, sources.iter(), options, Timestamp::ZERO);
        let arguments = |options| provenance(options)["invocation"]["parameters"]["args"].clone();
        assert_eq!(arguments("mode=min"), json!({ "target": "app" }));
        assert_eq!(
            arguments("builder-id=ci,mode=max"),
            json!({ "target": "app", "build-arg:PROXY": "http://xxxxx@proxy" })
        );
        let materials = json!([
            { "uri": "docker-image://alpine", "digest": { "sha256": "abc" } },
            { "uri": "https://xxxxx@host/f", "digest": {} },
        ]);
        assert_eq!(provenance("")["materials"], materials);
    }
}
