//! The SLSA provenance of a build (`--provenance`): which builder made it, from what, with which parameters.

use serde_json::{Value, json};
use skep_build::source::{Source, without_credentials};
use skep_os::clock::now;
use skep_os::locked;

use super::Job;

impl Job {
    /// `options` is the value of `--attest`. Only `mode=max` reveals build arguments and labels.
    pub(crate) fn provenance(&self, options: &str) -> Value {
        let option = |name| options.split(',').find_map(|option| option.strip_prefix(name)).unwrap_or_default();
        let is_max = option("mode=") == "max";
        let is_shown = |name: &str| {
            ["target", "platform", "no-cache"].contains(&name)
                || is_max && (name.starts_with("build-arg:") || name.starts_with("label:"))
        };
        let arguments = self.request.attributes.iter().filter(|(name, _)| is_shown(name));
        let arguments: Value = arguments.map(|(name, value)| (name, without_credentials(value))).collect();
        json!({
            "builder": { "id": option("builder-id=") },
            "buildType": "https://mobyproject.org/buildkit@v1",
            "materials": locked(&self.sources).keys().filter_map(material).collect::<Value>(),
            "invocation": {
                "configSource": { "entryPoint": self.request.get_or("filename", "Dockerfile") },
                "parameters": { "frontend": "dockerfile.v0", "args": arguments },
            },
            "metadata": {
                "buildFinishedOn": now().to_string(),
                "completeness": { "parameters": false, "environment": false, "materials": false },
                "reproducible": false,
            },
        })
    }
}

/// A source has a digest only if the Dockerfile pins it.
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
