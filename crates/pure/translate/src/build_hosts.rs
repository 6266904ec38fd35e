//! Decides which node builds which of a stack's images, for a swarm whose nodes have different CPU architectures.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::services::task::Placement;
use skep_model::worker::images::BuildHost;

use crate::{Build, Bundle, Context, Translation};

impl Translation {
    /// The placements of the services that run a built image, by the service's name.
    pub fn placements_of_builds(&self) -> BTreeMap<String, Placement> {
        let tasks = self
            .requested
            .services
            .iter()
            .filter(|(_, requested)| requested.built.is_some())
            .map(|(name, requested)| (name, &requested.spec.task));
        tasks.map(|(name, task)| (name.clone(), task.placement.clone().unwrap_or_default())).collect()
    }

    /// Returns the builds of each host, in their order. The manager that was asked builds what no host needs.
    pub fn builds_by_host(&self, hosts: Vec<BuildHost>) -> Vec<(BuildHost, Vec<Build>)> {
        let mut needs = Vec::from_iter(hosts.into_iter().map(|host| {
            let services = host.services.iter().filter_map(|name| self.requested.services.get(name));
            let images =
                self.with_bases(services.map(|requested| requested.spec.task.container.image.as_str()).collect());
            (host, images)
        }));
        let all = self.builds.iter().map(|build| build.image.as_str());
        let rest =
            self.with_bases(all.filter(|image| !needs.iter().any(|(_, images)| images.contains(image))).collect());
        match needs.iter_mut().find(|(host, _)| host.node.is_none()) {
            Some((_, images)) => images.extend(rest),
            None => needs.push((BuildHost::default(), rest)),
        }
        needs.retain(|(_, images)| !images.is_empty());
        let with_builds = needs.into_iter().map(|(host, images)| {
            let builds = self.builds.iter().filter(|build| images.contains(build.image.as_str()));
            let builds = builds.map(|build| self.for_host(build, &host)).collect();
            (host, builds)
        });
        with_builds.collect()
    }

    /// Adds the images of the stack on which these are built.
    fn with_bases<'a>(&'a self, mut images: BTreeSet<&'a str>) -> BTreeSet<&'a str> {
        for build in self.builds.iter().rev() {
            if images.contains(build.image.as_str()) {
                images.extend(build.additional_contexts.values().filter_map(|context| match context {
                    Context::Remote(url) => url.strip_prefix("docker-image://"),
                    Context::Folder(_) => None,
                }));
            }
        }
        images
    }

    /// Returns the build for the host's own platform, if `build.platforms` lists several.
    fn for_host(&self, build: &Build, host: &BuildHost) -> Build {
        let tasks = self
            .requested
            .services
            .values()
            .map(|requested| &requested.spec.task)
            .filter(|task| task.container.image == build.image);
        let mut lists = tasks.filter_map(|task| task.placement.as_ref()).map(|placement| &placement.platforms);
        let is_listed =
            lists.any(|list| list.iter().skip(1).any(|platform| platform.architecture == host.architecture));
        Build { platform: if is_listed { String::new() } else { build.platform.clone() }, ..build.clone() }
    }
}

impl Bundle {
    /// Adds the result of a build to those for other architectures.
    pub fn add_image(&mut self, service: &str, id: &str) {
        let ids = self.images.entry(service.to_owned()).or_default();
        if !ids.is_empty() {
            ids.push(',');
        }
        ids.push_str(id);
    }
}
