//! *Promotion*: a stack takes the image that another stack has built from the same inputs, so that production runs
//! exactly what staging has tested (ADR 0062). This module computes the digest of a build's inputs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest, Sha256};
use skep_model::deploys::stack::BuildRecord;
use skep_model::worker::images::BuildHost;

use crate::build::{Build, Context};
use crate::bundle::{BuildInputs, Bundle};
use crate::stack::Translation;
use crate::upload::{Upload, UploadPart};

/// An image that a deploy would have to build.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct WantedImage {
    /// Digest of the build's inputs.
    pub digest: String,
    /// The name that the build would give to the image.
    pub name: String,
}

/// An image that a stack can take.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Promotion {
    /// The stack that runs it.
    pub stack: String,
    /// Ids of the images, with commas between those of several architectures. Empty in a plan.
    pub images: String,
}

/// An entry of a build's context. It has only what git keeps, so that all checkouts of one commit are equal.
#[derive(Clone, Debug, Serialize)]
pub enum SourceItem {
    Folder,
    File { is_executable: bool, sha256: [u8; 32] },
    Link(Vec<u8>),
}

/// The entries of a build's archive, by path.
pub type Sources = BTreeMap<Vec<u8>, SourceItem>;

/// Returns a build with all of its arguments, and the things that it sends.
type Describe<'a> = &'a dyn Fn(&Build) -> Result<(Build, Upload), String>;
/// Reads the files that a build sends.
type ReadSources<'a> = &'a dyn Fn(&[(String, UploadPart)]) -> Result<Sources, String>;

/// The folder `.git` differs in every clone, so the commit stands for it.
fn digest_of_sources(sources: &Sources, commit: &str) -> String {
    let mut hasher = Sha256::new();
    for (path, item) in sources {
        let mut names = path.split(|byte| *byte == b'/');
        match (names.any(|name| name == b".git"), names.next()) {
            (false, _) => hasher.update(json!([path, item]).to_string()),
            (true, None) => hasher.update(commit),
            (true, Some(_)) => {}
        }
    }
    hex::encode(hasher.finalize())
}

/// Whether `build` may begin with the image of the `earlier` build.
fn may_use(build: &Build, upload: &Upload, earlier: &Build) -> bool {
    let as_context = Context::Remote(format!("docker-image://{}", earlier.image));
    let is_named = |tag: &String| {
        let name = tag.trim_end_matches(":latest");
        let is_in_file = |(_, part): &(String, UploadPart)| matches!(part, UploadPart::File { content, .. } if String::from_utf8_lossy(content).contains(name));
        upload.parts.iter().any(is_in_file) || build.args.values().any(|value| value.contains(name))
    };
    build.additional_contexts.values().any(|context| *context == as_context) || earlier.tags.iter().any(is_named)
}

impl Translation {
    /// Returns the digest of the inputs of each build, by service. `work` is the result of [`Self::builds_by_host`].
    ///
    /// A build has none if it reads a URL, if its files cannot be read, or if it shares layers with another build of
    /// the project, which would not find a base that was never built.
    pub fn digests_of_builds(
        &self,
        work: &[(BuildHost, Vec<Build>)],
        commit: &str,
        upload_of: Describe<'_>,
        read: ReadSources<'_>,
    ) -> BTreeMap<String, String> {
        let uploads = Vec::from_iter(self.builds.iter().filter_map(|build| upload_of(build).ok()));
        let mut known = Vec::<(&[(String, UploadPart)], Option<String>)>::new();
        let mut digests = BTreeMap::new();
        for (build, upload) in &uploads {
            let is_linked = |(other, of_other): &(Build, Upload)| {
                other.service != build.service && (may_use(build, upload, other) || may_use(other, of_other, build))
            };
            let mut contexts = build.additional_contexts.values().chain([&build.context]);
            let has_url = contexts.any(|it| matches!(it, Context::Remote(url) if !url.starts_with("docker-image://")));
            if has_url || uploads.iter().any(is_linked) {
                continue;
            }
            if !known.iter().any(|(parts, _)| *parts == upload.parts) {
                known.push((&upload.parts, read(&upload.parts).ok().map(|all| digest_of_sources(&all, commit))));
            }
            let Some((_, Some(sources))) = known.iter().find(|(parts, _)| *parts == upload.parts) else { continue };
            let hosts = work.iter().filter(|(_, builds)| builds.iter().any(|other| other.service == build.service));
            let mut architectures = Vec::from_iter(hosts.map(|(host, _)| &host.architecture));
            architectures.sort();
            let mut options = upload.query(build, &[], false);
            options.retain(|(name, _)| !["nocache", "pull"].contains(name));
            let inputs = json!([sources, options, build.secrets_header(), architectures]);
            digests.insert(build.service.clone(), hex::encode(Sha256::digest(inputs.to_string())));
        }
        digests
    }

    /// Returns the images whose builds may be left out, by service. `pull` asks for newer base images.
    pub fn wanted_images(&self, digests: &BTreeMap<String, String>, pull: bool) -> BTreeMap<String, WantedImage> {
        let wanted = |build: &Build| {
            let digest = digests.get(&build.service)?.clone();
            Some((build.service.clone(), WantedImage { digest, name: build.image.clone() }))
        };
        self.builds.iter().filter(|build| !pull && !build.pull && !build.no_cache).filter_map(wanted).collect()
    }
}

impl Bundle {
    /// Records the inputs of the builds, and the promoted images. Removes the builds of those from `work`.
    pub fn set_build_inputs(
        &mut self,
        digests: BTreeMap<String, String>,
        promotions: &BTreeMap<String, Promotion>,
        work: &mut Vec<(BuildHost, Vec<Build>)>,
    ) {
        for (service, digest) in digests {
            let promotion = promotions.get(&service);
            let taken = promotion.filter(|promotion| !promotion.images.is_empty());
            self.images.extend(taken.map(|promotion| (service.clone(), promotion.images.clone())));
            let taken_from = promotion.map(|promotion| promotion.stack.clone()).unwrap_or_default();
            self.build_inputs.insert(service, BuildInputs { digest, taken_from });
        }
        work.retain_mut(|(_, builds)| {
            builds.retain(|build| !promotions.contains_key(&build.service));
            !builds.is_empty()
        });
    }

    /// Returns [`skep_model::deploys::stack::Source::builds`].
    pub(crate) fn build_records(&self) -> BTreeMap<String, BuildRecord> {
        let new = self.build_inputs.iter().filter_map(|(service, inputs)| {
            let record = BuildRecord {
                inputs: format!("{:.64}", inputs.digest),
                images: self.images.get(service)?.clone(),
                role: self.role.as_ref()?.to_string(),
                is_promoted: !inputs.taken_from.is_empty(),
            };
            Some((service.clone(), record))
        });
        let kept =
            self.earlier_builds.iter().filter(|(service, record)| self.images.get(*service) == Some(&record.images));
        kept.map(|(service, record)| (service.clone(), record.clone())).chain(new).collect()
    }

    /// Returns [`skep_model::deploys::stack::plan::DataPlan::rebuilds`].
    pub(crate) fn rebuilds(&self) -> Vec<String> {
        let has_changed = |(service, inputs): &(&String, &BuildInputs)| {
            let running = self.earlier_source.as_ref().and_then(|source| source.builds.get(*service));
            !self.images.contains_key(*service) && running.is_some_and(|running| running.inputs != inputs.digest)
        };
        self.build_inputs.iter().filter(has_changed).map(|(service, _)| service.clone()).collect()
    }

    /// Returns a sentence for each service that gets the image of another stack.
    pub(crate) fn promotion_remarks(&self) -> Vec<String> {
        let taken = self.build_inputs.iter().filter(|(_, it)| !it.taken_from.is_empty() && it.taken_from != self.name);
        let remark = |(service, inputs): (&String, &BuildInputs)| {
            format!(
                "{service} gets the image that {} has built from the same sources, without a build.",
                inputs.taken_from
            )
        };
        taken.map(remark).collect()
    }
}
