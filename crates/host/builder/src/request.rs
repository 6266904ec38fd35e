//! A request to build an image, with its options as BuildKit's key-value pairs ("attributes"). Requests to
//! `POST /build` are translated to this form, too.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use skep_build::plan::Options;
use skep_build::source::Source;
use skep_image::{RegistryAuth, normalize_platform};
use skep_model::containers::container::{HostConfig, Ulimit};
use skep_model::containers::priority;

use crate::error::{Result, invalid, unsupported};
use crate::wire::proto::Location;

/// Name of the client's main directory.
pub(crate) const CONTEXT: &str = "context";

#[derive(Default)]
pub(crate) struct Request {
    pub(crate) attributes: BTreeMap<String, String>,
    /// Results of other builds that the client passes in, by name, as `docker buildx bake` does.
    pub(crate) inputs: BTreeMap<String, Source>,
    /// Id of the client's session; empty if it has none.
    pub(crate) session: String,
    /// The privileges that the client grants with `--allow`.
    pub(crate) entitlements: Vec<String>,
    /// Logins by registry, from a client without a session.
    pub(crate) logins: BTreeMap<String, RegistryAuth>,
    /// Secrets by id, from a client without a session.
    pub(crate) secrets: BTreeMap<String, Vec<u8>>,
    pub(crate) cache_imports: Vec<Location>,
    /// True for a client of the classic builder. Its `--cache-from` names local images, and turns all other caches off.
    pub(crate) is_classic: bool,
}

impl Request {
    pub(crate) fn get(&self, name: &str) -> &str {
        self.get_or(name, "")
    }

    pub(crate) fn get_or<'a>(&'a self, name: &str, default: &'a str) -> &'a str {
        self.attributes.get(name).filter(|value| !value.is_empty()).map_or(default, String::as_str)
    }

    fn list(&self, name: &str) -> impl Iterator<Item = &str> {
        self.get(name).split(',').filter(|item| !item.is_empty())
    }

    fn prefixed(&self, prefix: &str) -> BTreeMap<String, String> {
        let strip = |(key, value): (&String, &String)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone()));
        self.attributes.iter().filter_map(strip).collect()
    }

    pub(crate) fn number(&self, name: &str) -> Result<Option<i64>> {
        let text = Some(self.get(name)).filter(|text| !text.is_empty());
        text.map(|text| text.parse().map_err(|_| invalid(format!("invalid value {text:?} for {name}")))).transpose()
    }

    fn source(&self, location: &str) -> Result<Source> {
        match location.strip_prefix("input:") {
            Some(name) => self.inputs.get(name).cloned().ok_or_else(|| invalid(format!("the input {name} is missing"))),
            None => Source::context(location).map_err(invalid),
        }
    }

    pub(crate) fn context(&self) -> Result<Source> {
        let source = match (self.inputs.get(CONTEXT), self.get(CONTEXT)) {
            (Some(input), _) => input.clone(),
            (None, "") => Source::Local(self.get_or("contextkey", CONTEXT).to_owned()),
            (None, location) => self.source(location)?,
        };
        match (source, self.get("contextsubdir")) {
            (Source::Git(mut git), directory) => {
                git.directory = format!("{}/{directory}", git.directory);
                git.keeps_git_dir |= matches!(self.get("build-arg:BUILDKIT_CONTEXT_KEEP_GIT_DIR"), "1" | "true");
                Ok(Source::Git(git))
            }
            (source, "" | ".") => Ok(source),
            _ => Err(unsupported("a subdirectory of a context that is no git repository")),
        }
    }

    /// Returns the source that has the Dockerfile.
    pub(crate) fn dockerfile(&self) -> Result<Source> {
        Ok(match (self.inputs.get("dockerfile"), self.get("dockerfilekey"), self.context()?) {
            (Some(input), ..) => input.clone(),
            (None, "", Source::Local(_)) => Source::Local("dockerfile".to_owned()),
            (None, "", context) => context,
            (None, name, _) => Source::Local(name.to_owned()),
        })
    }

    /// Returns the planner's options for each platform.
    pub(crate) fn options(&self) -> Result<Vec<Options>> {
        let named = self.prefixed("context:").into_iter().map(|(name, location)| Ok((name, self.source(&location)?)));
        let options = Options {
            target: self.get("target").to_owned(),
            arguments: self.prefixed("build-arg:"),
            labels: self.prefixed("label:"),
            host_platform: normalize_platform("")?,
            context: self.context()?,
            contexts: named.collect::<Result<_>>()?,
            no_cache: self.attributes.get("no-cache").map(|_| self.list("no-cache").map(str::to_owned).collect()),
            network: match self.get("force-network-mode") {
                "default" | "sandbox" | "bridge" => String::new(),
                network => network.to_owned(),
            },
            is_classic: self.is_classic,
            ..Options::default()
        };
        if self.list("platform").next().is_none() {
            return Ok(vec![options]);
        }
        const MAX_PLATFORMS: usize = 32;
        if self.list("platform").count() > MAX_PLATFORMS {
            return Err(invalid(format!("a build can have at most {MAX_PLATFORMS} platforms")));
        }
        self.list("platform")
            .map(|text| Ok(Options { platform: normalize_platform(text)?, ..options.clone() }))
            .collect()
    }

    /// Returns the settings that the containers of all steps share.
    pub(crate) fn host_config(&self) -> Result<HostConfig> {
        let number = |name| self.number(name).map(Option::unwrap_or_default);
        let ulimits =
            self.list("ulimit").map(|text| ulimit(text).ok_or_else(|| invalid(format!("invalid ulimit {text}"))));
        Ok(HostConfig {
            extra_hosts: self.list("add-hosts").map(|host| host.replacen('=', ":", 1)).collect(),
            ulimits: ulimits.collect::<Result<_>>()?,
            shm_size: number("shm-size")?,
            memory: number("memory")?,
            memory_swap: number("memswap")?,
            cpu_shares: Some(number("cpushares")?).filter(|given| *given != 0).unwrap_or(priority::LOW_CPU_SHARES),
            blkio_weight: priority::LOW_IO_WEIGHT,
            oom_score_adj: priority::BUILD_OOM_SCORE,
            cpu_period: number("cpuperiod")?,
            cpu_quota: number("cpuquota")?,
            cpuset_cpus: self.get("cpusetcpus").to_owned(),
            cpuset_mems: self.get("cpusetmems").to_owned(),
            cgroup_parent: self.get("cgroup-parent").to_owned(),
            uts_mode: "private".to_owned(),
            init: Some(false),
            ..HostConfig::default()
        })
    }
}

/// Parses `name=soft[:hard]`.
fn ulimit(text: &str) -> Option<Ulimit> {
    let (name, limits) = text.split_once('=')?;
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    Some(Ulimit { name: name.to_owned(), soft: soft.parse().ok()?, hard: hard.parse().ok()? })
}
