//! Decides which changes the operator of some stacks may make.
//!
//! A service can be root on its host, or take another stack's data and traffic. So everything that reaches outside the
//! stack is a *privilege*: an operator keeps those that an admin gave to a service, and cannot add any.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use skep_model::network::NetworkSpec;
use skep_model::reference::Reference;
use skep_model::service::{Mode, ServiceSpec};
use skep_model::task::{AppArmor, ContainerSpec, Mount, MountKind, Privileges, Seccomp};
use skep_model::{Labels, STACK_LABEL};
use skep_routes::selection;
use skep_store::View;

/// Every task takes memory on all managers.
const MAX_REPLICAS: u64 = 1000;

/// The error says why the request is refused.
type Verdict = Result<(), String>;

pub struct Operator<'a> {
    pub stacks: &'a BTreeSet<String>,
    pub view: &'a View,
}

impl Operator<'_> {
    /// Checks the labels of an object.
    pub fn owns(&self, labels: &Labels) -> Verdict {
        match labels.get(STACK_LABEL) {
            Some(stack) if self.stacks.contains(stack) => Ok(()),
            Some(stack) => Err(format!("the object belongs to the stack {stack:?}")),
            None => Err("the object belongs to no stack".to_owned()),
        }
    }

    /// A name belongs to the longest stack that it starts with: `shop_eu_db` to `shop_eu` if that exists.
    pub fn owns_name(&self, name: &str) -> Verdict {
        let known = self.view.services().filter_map(|it| it.spec.labels.get(STACK_LABEL)).chain(self.stacks);
        let folded = name.to_lowercase();
        let owners = known.filter(|stack| folded.starts_with(&format!("{}_", stack.to_lowercase())));
        let is_literal = name.chars().all(|it| it.is_ascii_alphanumeric() || "_.-".contains(it));
        match owners.max_by_key(|stack| stack.len()) {
            Some(stack) if is_literal && self.stacks.contains(stack) && name.starts_with(stack) => Ok(()),
            _ => Err(format!("the name {name:?} must be STACK_NAME, with a stack of the role")),
        }
    }

    /// Checks the new labels of a secret or config. skep's own would hand it to the proxy.
    pub fn may_label(&self, labels: &Labels) -> Verdict {
        let own = labels.keys().find(|key| key.starts_with("skep."));
        own.map_or_else(|| self.owns(labels), |key| Err(format!("only an admin may set the label {key}")))
    }

    pub fn may_create_network(&self, spec: &NetworkSpec) -> Verdict {
        let has_options =
            spec.driver_options.keys().any(|key| key != "encrypted" && key != "com.docker.network.driver.mtu");
        if spec.driver != "overlay" || spec.ingress || spec.subnet.is_some() || spec.pool6.is_some() || has_options {
            return Err("only an admin may choose the driver, subnet or options of a network".to_owned());
        }
        self.owns(&spec.labels).and_then(|()| self.owns_name(&spec.name))
    }

    pub fn may_run(&self, spec: &ServiceSpec) -> Verdict {
        self.owns(&spec.labels)?;
        let present = self.view.find_service(&spec.name).ok().filter(|it| self.owns(&it.spec.labels).is_ok());
        let given: BTreeSet<Privilege> = present.iter().flat_map(|it| self.privileges(&it.spec)).collect();
        let wanted = self.privileges(spec).into_iter().filter(|it| !given.contains(it));
        let missing = Vec::from_iter(wanted.map(|it| it.name)).join(", ");
        if missing.is_empty() { Ok(()) } else { Err(format!("an admin must first deploy the service with {missing}")) }
    }

    /// An update without registry credentials keeps those of `from`, which must not open other images.
    pub fn may_inherit_credentials(spec: &ServiceSpec, from: &ServiceSpec) -> Verdict {
        let image = |spec: &ServiceSpec| spec.task.container.image.parse::<Reference>().ok().map(|it| it.name());
        if from.task.container.pull_auth.is_some() && image(spec) != image(from) {
            return Err("the service has credentials for another image; use --with-registry-auth".to_owned());
        }
        Ok(())
    }

    fn privileges(&self, spec: &ServiceSpec) -> Vec<Privilege> {
        let mut found = self.container_privileges(&spec.task.container);
        // A mount that is harmless on a worker may not be so on a manager.
        let constraints = BTreeSet::from_iter(spec.task.placement.iter().flat_map(|it| &it.constraints));
        found.iter_mut().for_each(|it| it.details += &format!("{constraints:?}"));
        found.extend(self.network_privileges(spec));
        // A template in a mount or hostname takes its value from the labels.
        for privilege in found.iter_mut().filter(|it| it.details.contains(".Labels")) {
            privilege.details += &format!("{:?}", spec.labels);
        }
        let ports = spec.endpoint.as_ref().map_or(&[][..], |it| &it.ports);
        let count = |port| ports.iter().filter(|it| it.published_port == port).count();
        found.extend(ports.iter().map(|it| {
            Privilege::new(
                format!("the published port {}", it.published_port),
                (it.protocol, it.mode, count(it.published_port)),
            )
        }));
        // Only as a whole: a part could lack the middleware that guards the rest.
        let routes = BTreeSet::from_iter(selection::route_definitions(spec));
        found.extend((!routes.is_empty()).then(|| Privilege::new("these routes", routes)));
        if let Mode::Replicated { replicas: count } | Mode::ReplicatedJob { max_concurrent: count, .. } = spec.mode {
            found.extend((count > MAX_REPLICAS).then(|| Privilege::new(format!("{count} replicas"), ())));
        }
        found.extend(selection::is_other_proxy(spec).then(|| Privilege::new("a proxy of its own", ())));
        let driver = spec.task.log_driver.iter().filter(|it| !matches!(&*it.name, "json-file" | "local" | "none"));
        let is_rotation = |key: &String| matches!(&**key, "max-size" | "max-file");
        let driver = driver.filter(|it| !it.name.is_empty() || !it.options.keys().all(is_rotation));
        found.extend(driver.map(|it| Privilege::new("these log options", it)));
        found.extend(
            spec.task.resources.iter().flat_map(|it| &it.generic).map(|it| Privilege::new("generic resources", it)),
        );
        found
    }

    fn network_privileges(&self, spec: &ServiceSpec) -> Vec<Privilege> {
        // The proxy finds the servers of other stacks' routes by their aliases, on any network and before DNS.
        let others = self.view.services().map(|it| &it.spec.labels).filter(|labels| self.owns(labels).is_err());
        let called: BTreeSet<String> =
            others.chain(self.view.cluster().map(|it| &it.spec.labels)).flat_map(selection::called_hosts).collect();
        let mut found = Vec::new();
        for attachment in spec.task.networks.iter().chain(&spec.networks) {
            let network = self.view.find_network(&attachment.target).ok().map(|it| &it.spec);
            if self.is_foreign(network.map(|it| &it.labels)) {
                // On a shared network, a name can take the clients of another service.
                let names = (&attachment.aliases, &spec.task.container.hostname);
                let name = network.map_or(&attachment.target, |it| &it.name);
                found.push(Privilege::new(format!("the network {name}"), names));
            }
            let aliases =
                attachment.aliases.iter().filter(|it| it.contains('.') || called.contains(&it.to_lowercase()));
            found.extend(aliases.map(|alias| Privilege::new(format!("the alias {alias}"), ())));
        }
        found
    }

    fn container_privileges(&self, container: &ContainerSpec) -> Vec<Privilege> {
        // Every field is named, so that a new one needs a decision.
        #[rustfmt::skip]
        let ContainerSpec {
            mounts, secrets, configs, sysctls, capability_add, oom_score_adj, privileges,
            image: _, labels: _, command: _, args: _, hostname: _, env: _, dir: _, user: _, groups: _, tty: _,
            open_stdin: _, read_only: _, init: _, stop_signal: _, stop_grace_period: _, healthcheck: _, hosts: _,
            dns: _, isolation: _, capability_drop: _, ulimits: _, pull_auth: _,
        } = container;
        let mut found: Vec<Privilege> = mounts.iter().filter_map(|mount| self.mount_privilege(mount)).collect();
        let secrets = secrets.iter().filter(|it| self.is_foreign(self.view.secret(&it.secret_id).map(|it| &it.labels)));
        found.extend(secrets.map(|it| Privilege::new(format!("the secret {}", it.secret_name), &it.secret_id)));
        let configs = configs.iter().filter(|it| self.is_foreign(self.view.config(&it.config_id).map(|it| &it.labels)));
        found.extend(configs.map(|it| Privilege::new(format!("the config {}", it.config_name), &it.config_id)));
        found.extend(sysctls.iter().map(|(key, value)| Privilege::new(format!("the sysctl {key}"), value)));
        found.extend(capability_add.iter().map(|name| Privilege::new(format!("the capability {name}"), ())));
        found.extend((*oom_score_adj < 0).then(|| Privilege::new("a negative OOM score", oom_score_adj)));
        found.extend(
            privileges.iter().filter(|it| !is_confined(it)).map(|it| Privilege::new("these security options", it)),
        );
        found
    }

    fn mount_privilege(&self, mount: &Mount) -> Option<Privilege> {
        let driver = mount.volume.as_ref().and_then(|it| it.driver.as_ref());
        let is_own = match mount.kind {
            MountKind::Bind => false,
            MountKind::Tmpfs => mount.tmpfs.as_ref().is_none_or(|it| it.options.is_empty()),
            MountKind::Volume => {
                (mount.source.is_empty() || self.owns_name(&mount.source).is_ok())
                    && driver.is_none_or(|(name, options)| matches!(&**name, "" | "local") && options.is_empty())
            }
        };
        (!is_own).then(|| Privilege::new(format!("the mount {}:{}", mount.source, mount.target), mount))
    }

    fn is_foreign(&self, labels: Option<&Labels>) -> bool {
        labels.is_none_or(|labels| self.owns(labels).is_err())
    }
}

fn is_confined(Privileges { credential_spec, selinux, seccomp, apparmor, no_new_privileges: _ }: &Privileges) -> bool {
    matches!(
        (credential_spec, selinux, seccomp, apparmor),
        (None, None, None | Some(Seccomp::Default), None | Some(AppArmor::Default))
    )
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Privilege {
    /// For errors.
    name: String,
    /// Settings that must stay the same, too.
    details: String,
}

impl Privilege {
    fn new(name: impl Into<String>, details: impl std::fmt::Debug) -> Self {
        Self { name: name.into(), details: format!("{details:?}") }
    }
}
