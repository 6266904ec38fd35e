//! Lists the privileges of a service: the settings that give the service access to something outside its stack.
//!
//! With such settings, a service can be root on its host, or take another stack's data and traffic. An operator (a user
//! who is limited to some stacks) may keep the privileges that an admin gave to a service, but may not add or widen a
//! privilege. Two privileges are equal only if they agree in every setting that affects the access.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;

use skep_model::containers::container::Ulimit;
use skep_model::containers::reference::Reference;
use skep_model::containers::user_namespace;
use skep_model::data::volume::mounts::wider_folders;
use skep_model::data::volume_owner::{CONFINED_LABEL, is_plain};
use skep_model::deploys::automation::placement::{APART_LABEL, OUTSIDE, PlacementRules, WITH_LABEL};
use skep_model::kubernetes::POD_NETWORK;
use skep_model::kubernetes::pod_setup::{ContainerSetup, PodSetup};
use skep_model::kubernetes::scheduling::{PodAffinity, Scheduling};
use skep_model::networking::network::HOST_NETWORKS;
use skep_model::nodes::generic::GenericResource;
use skep_model::resource::ONLY;
use skep_model::routing::proxy::ProxySettings;
use skep_model::services::lifecycle::Hook;
use skep_model::services::service::{Mode, Protocol, PublishMode, ServiceSpec};
use skep_model::services::task::{AppArmor, ContainerSpec, LogDriver, Mount, MountKind, Privileges, Seccomp};
use skep_model::{ConfigId, Labels, STACK_LABEL, SecretId};
use skep_routes::selection;
use skep_store::View;

use crate::host_access::{self, HostAccess};
use crate::images::stack_of;

/// Every task takes memory on all managers.
const MAX_REPLICAS: u64 = 1000;

/// Labels by which tools assign a container or volume to its owner.
const OWNER_LABELS: [&str; 2] = [STACK_LABEL, "com.docker.compose.project"];

/// Limits that let a process take the CPU from other containers and from the daemon.
const PRIORITY_ULIMITS: [&str; 2] = ["rtprio", "nice"];

#[derive(Debug, PartialEq)]
pub(crate) enum Privilege<'a> {
    /// A mount that is harmless on a worker may not be so on a manager, so the placement belongs to it.
    Container {
        setting: ContainerPrivilege<'a>,
        constraints: Rc<BTreeSet<&'a String>>,
        scheduling: Option<&'a Scheduling>,
    },
    /// On a shared network, a name can take the clients of another service.
    Network {
        name: &'a str,
        aliases: &'a [String],
        address: Option<Ipv4Addr>,
        hostname: &'a str,
        template_input: Option<&'a Labels>,
    },
    /// Options of an attachment set sysctls in the container.
    NetworkOptions {
        name: &'a str,
        options: &'a Labels,
    },
    Alias(&'a str),
    /// `docker exec` would take this container for another.
    ContainerName(&'a str),
    /// `count` tells apart the ports that the allocator numbers, which are all 0.
    Port {
        published: u16,
        protocol: Protocol,
        mode: PublishMode,
        host_ip: Option<IpAddr>,
        count: usize,
    },
    /// Routes count only as a whole: a part could lack the middleware that guards the rest.
    Routes(BTreeSet<(&'a str, &'a str)>),
    /// Backups read it, and restores replace it.
    Folder(&'a str),
    Replicas(u64),
    Priority(i32),
    PriorityClass(&'a str),
    /// An anti-affinity keeps the pods that it names off the node.
    ForeignPeers(&'a PodAffinity),
    /// The label and a name in it. `apart` moves the other service's tasks, and `with` steers them.
    Affinity(&'static str, String),
    /// The name, without tag and digest, of an image that another stack has built.
    Image(String),
    OwnProxy,
    LogDriver(&'a LogDriver),
    GenericResource(&'a GenericResource),
}

#[derive(Debug, PartialEq)]
pub(crate) enum ContainerPrivilege<'a> {
    /// `template_input` has the service's labels if a template in the mount reads them.
    Mount {
        mount: &'a Mount,
        template_input: Option<&'a Labels>,
    },
    Secret {
        id: &'a SecretId,
        name: &'a str,
    },
    Config {
        id: &'a ConfigId,
        name: &'a str,
    },
    Sysctl {
        key: &'a str,
        value: &'a str,
    },
    Capability(&'a str),
    OomScore(i64),
    Ulimit(&'a Ulimit),
    SecurityOptions(&'a Privileges),
    Host(HostAccess<'a>),
    /// A setting that a user namespace would tame counts twice without one. So an operator can add the namespace, but
    /// not remove it.
    AsHostsRoot(Box<Self>),
    /// A hook with all capabilities.
    Hook(&'a Hook),
    /// The part of a privileged mount that a pod sees. Without it, the pod would see all.
    Subpath {
        mount: &'a Mount,
        part: Option<&'a String>,
    },
    /// A pod gets the Secrets and the accounts of its namespace.
    Namespace(&'a str),
    OwnerLabel {
        key: &'a str,
        value: &'a str,
    },
}

impl fmt::Display for Privilege<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Container { setting, .. } => setting.fmt(f),
            Self::Network { name, .. } => write!(f, "the network {name}"),
            Self::NetworkOptions { name, .. } => write!(f, "these driver options on the network {name}"),
            Self::ContainerName(name) => write!(f, "the container_name {name}"),
            Self::Alias(alias) => write!(f, "the alias {alias}"),
            Self::Port { published, .. } => write!(f, "the published port {published}"),
            Self::Routes(_) => f.write_str("these routes"),
            Self::Folder(path) => write!(f, "backups of the folder {path}"),
            Self::Replicas(count) => write!(f, "{count} replicas"),
            Self::Priority(number) => write!(f, "the priority {number}"),
            Self::PriorityClass(name) => write!(f, "the priority class {name}"),
            Self::ForeignPeers(_) => f.write_str("an affinity to pods of other namespaces"),
            Self::Affinity(label, name) => write!(f, "{label}={name}"),
            Self::Image(name) => write!(f, "the image {name}"),
            Self::OwnProxy => f.write_str("a proxy of its own"),
            Self::LogDriver(_) => f.write_str("these log options"),
            Self::GenericResource(_) => f.write_str("generic resources"),
        }
    }
}

impl fmt::Display for ContainerPrivilege<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mount { mount, .. } => write!(f, "the mount {}:{}", mount.source, mount.target),
            Self::Secret { name, .. } => write!(f, "the secret {name}"),
            Self::Config { name, .. } => write!(f, "the config {name}"),
            Self::Sysctl { key, .. } => write!(f, "the sysctl {key}"),
            Self::Capability(name) => write!(f, "the capability {name}"),
            Self::OomScore(_) => f.write_str("a negative OOM score"),
            Self::Ulimit(limit) => write!(f, "the ulimit {}", limit.name),
            Self::SecurityOptions(_) => f.write_str("these security options"),
            Self::Host(access) => access.fmt(f),
            Self::AsHostsRoot(setting) => write!(f, "{setting} without a user namespace"),
            Self::Subpath { mount, .. } => write!(f, "this part of {}", mount.source),
            Self::Namespace(name) => write!(f, "the namespace {name}"),
            Self::Hook(_) => f.write_str("this privileged hook"),
            Self::OwnerLabel { key, value } => write!(f, "the container label {key}={value}"),
        }
    }
}

/// The hosts that routes call, each with the stack of the route.
struct CalledHosts(BTreeSet<(Option<String>, String)>);

impl CalledHosts {
    fn of(view: &View) -> Self {
        let services = view.services().map(|service| (service.spec.labels.get(STACK_LABEL), &service.spec.labels));
        let settings = view.get::<ProxySettings>(ONLY).map(|settings| (None, &settings.spec.0));
        let mut calls = BTreeSet::new();
        for (stack, labels) in services.chain(settings) {
            calls.extend(selection::called_hosts(labels).map(|host| (stack.cloned(), host)));
        }
        Self(calls)
    }
}

/// The stacks inside which a setting is no privilege.
#[derive(Clone, Copy)]
pub(crate) struct Boundary<'a> {
    pub(crate) stacks: &'a BTreeSet<String>,
    pub(crate) view: &'a View,
}

impl<'a> Boundary<'a> {
    pub(crate) fn privileges(self, spec: &'a ServiceSpec) -> Vec<Privilege<'a>> {
        let constraints = Rc::new(constraints(spec));
        let scheduling = spec.task.scheduling();
        let placed = |setting| Privilege::Container { setting, constraints: constraints.clone(), scheduling };
        let settings = spec.task.containers().flat_map(|container| self.container_privileges(spec, container));
        let hooks = spec.task.lifecycles().flat_map(|lifecycle| lifecycle.hooks()).filter(|hook| hook.is_privileged);
        let mut found = Vec::from_iter(settings.chain(hooks.map(ContainerPrivilege::Hook)).map(placed));
        found.extend(self.setup_privileges(spec).into_iter().map(placed));
        found.extend(self.privileges_as_hosts_root(spec).map(placed));
        found.extend(self.network_privileges(spec));
        found.extend(port_privileges(spec));
        found.extend(container_names(spec).filter(|name| self.may_mean_another(name)).map(Privilege::ContainerName));
        found.extend(wider_folders(spec).map(Privilege::Folder));
        found.extend(scheduling.into_iter().flat_map(|rules| self.scheduling_privileges(rules)));
        let routes = BTreeSet::from_iter(selection::route_definitions(spec));
        found.extend((!routes.is_empty()).then_some(Privilege::Routes(routes)));
        if let Mode::Replicated { replicas: count } | Mode::ReplicatedJob { max_concurrent: count, .. } = spec.mode {
            found.extend((count > MAX_REPLICAS).then_some(Privilege::Replicas(count)));
        }
        if let Some(PlacementRules { with, apart, priority, .. }) = self.view.policy(spec) {
            found.extend((priority != 0).then_some(Privilege::Priority(priority)));
            for (label, names) in [(WITH_LABEL, with), (APART_LABEL, apart)] {
                let outside = names.into_iter().filter(|name| name.starts_with(OUTSIDE));
                found.extend(outside.map(|name| Privilege::Affinity(label, name)));
            }
        }
        let images = spec.task.named_images().filter_map(|image| image.parse::<Reference>().ok());
        let foreign = images.filter(|image| stack_of(image).is_some_and(|stack| !self.stacks.contains(stack)));
        found.extend(foreign.map(|image| Privilege::Image(image.name())));
        found.extend(selection::is_other_proxy(spec).then_some(Privilege::OwnProxy));
        let of_members = spec.task.members().iter().flat_map(|member| &member.log_driver);
        found.extend(
            spec.task
                .log_driver
                .iter()
                .chain(of_members)
                .filter(|driver| !logs_locally(driver))
                .map(Privilege::LogDriver),
        );
        let generic = spec.task.resources.iter().flat_map(|resources| &resources.generic);
        found.extend(generic.map(Privilege::GenericResource));
        found
    }

    fn privileges_as_hosts_root(self, spec: &'a ServiceSpec) -> impl Iterator<Item = ContainerPrivilege<'a>> {
        use ContainerPrivilege::{AsHostsRoot, Capability, Hook, Host, SecurityOptions};
        let has_hosts_ids = |container: &&ContainerSpec| {
            container.extras.as_ref().is_none_or(|extras| extras.userns_mode != user_namespace::PRIVATE)
        };
        let any_has = spec.task.containers().any(|container| has_hosts_ids(&container));
        let hooks = spec.task.lifecycles().flat_map(|lifecycle| lifecycle.hooks());
        spec.task
            .containers()
            .filter(has_hosts_ids)
            .flat_map(move |container| self.container_privileges(spec, container))
            .filter(|setting| matches!(setting, Capability(_) | SecurityOptions(_) | Host(_)))
            .chain(hooks.filter(move |hook| any_has && hook.is_privileged).map(Hook))
            .map(|setting| AsHostsRoot(Box::new(setting)))
    }

    fn container_privileges(self, spec: &'a ServiceSpec, container: &'a ContainerSpec) -> Vec<ContainerPrivilege<'a>> {
        // Every field is named, so that a new one needs a decision. Only a deploy sets `shipped`, from its own files.
        #[rustfmt::skip]
        let ContainerSpec {
            mounts, secrets, configs, sysctls, capability_add, oom_score_adj, privileges, ulimits, labels, extras,
            image: _, command: _, args: _, hostname: _, env: _, dir: _, user: _, groups: _, tty: _,
            open_stdin: _, read_only: _, init: _, stop_signal: _, stop_grace_period: _, healthcheck: _, hosts: _,
            dns: _, isolation: _, capability_drop: _, pull_auth: _, shipped: _,
        } = container;
        let mut found = Vec::new();
        for mount in mounts.iter().filter(|mount| !self.contains_mount(mount)) {
            let template_input = depends_on_labels(mount).then_some(&spec.labels);
            found.push(ContainerPrivilege::Mount { mount, template_input });
        }
        for used in secrets {
            if !self.view.secret(&used.secret_id).is_some_and(|secret| self.contains(&secret.labels)) {
                found.push(ContainerPrivilege::Secret { id: &used.secret_id, name: &used.secret_name });
            }
        }
        for used in configs {
            if !self.view.config(&used.config_id).is_some_and(|config| self.contains(&config.labels)) {
                found.push(ContainerPrivilege::Config { id: &used.config_id, name: &used.config_name });
            }
        }
        found.extend(sysctls.iter().map(|(key, value)| ContainerPrivilege::Sysctl { key, value }));
        // A hardened pod drops all capabilities and adds a few back. Network policies rely on the lack of NET_RAW.
        const HELD_ANYWAY: &str =
            "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL NET_BIND_SERVICE SETGID SETUID SYS_CHROOT";
        let is_further = |name: &&String| spec.workload.is_none() || HELD_ANYWAY.split(' ').all(|held| held != *name);
        found.extend(capability_add.iter().filter(is_further).map(|name| ContainerPrivilege::Capability(name)));
        found.extend((*oom_score_adj < 0).then_some(ContainerPrivilege::OomScore(*oom_score_adj)));
        found.extend(ulimits.iter().filter(|limit| raises_priority(limit)).map(ContainerPrivilege::Ulimit));
        found.extend(privileges.iter().filter(|options| !is_default(options)).map(ContainerPrivilege::SecurityOptions));
        found.extend(extras.iter().flat_map(|extras| host_access::of(extras)).map(ContainerPrivilege::Host));
        found.extend(self.foreign_owners(labels).map(|(key, value)| ContainerPrivilege::OwnerLabel { key, value }));
        found
    }

    fn setup_privileges(self, spec: &'a ServiceSpec) -> Vec<ContainerPrivilege<'a>> {
        let identities = spec.task.pod.iter().flat_map(|pod| &pod.identity);
        let foreign = identities.filter(|identity| !self.stacks.contains(&identity.namespace));
        let mut found = Vec::from_iter(foreign.map(|identity| ContainerPrivilege::Namespace(&identity.namespace)));
        // Every field is named, so that a new one needs a decision. References stay inside the namespace.
        #[rustfmt::skip]
        let Some(PodSetup {
            containers, folders: _, fs_group: _, pull_secrets: _, has_service_links: _, uid: _, annotations: _,
            deadline: _, has_full_hostname: _, readiness_gates: _,
        }) = spec.task.setup() else { return found };
        for (container, setup) in spec.task.containers().zip(containers) {
            #[rustfmt::skip]
            let ContainerSetup {
                subpaths, imports: _, variables: _, folder_mounts: _, host_paths: _, pull: _, group: _,
                refuses_root: _, stdin_once: _, disk_limit: _, rules: _,
            } = setup;
            let outside = container.mounts.iter().filter(|mount| !self.contains_mount(mount));
            found.extend(outside.map(|mount| ContainerPrivilege::Subpath { mount, part: subpaths.get(&mount.target) }));
        }
        found
    }

    fn scheduling_privileges(self, rules: &'a Scheduling) -> Vec<Privilege<'a>> {
        let reaches_out = |PodAffinity { peers, .. }: &&PodAffinity| {
            peers.namespace_selector.is_some() || peers.namespaces.iter().any(|name| !self.stacks.contains(name))
        };
        let class = (!rules.priority_class.is_empty()).then_some(Privilege::PriorityClass(&rules.priority_class));
        rules.affinities.iter().filter(reaches_out).map(Privilege::ForeignPeers).chain(class).collect()
    }

    fn network_privileges(self, spec: &'a ServiceSpec) -> Vec<Privilege<'a>> {
        let called = self.hosts_called_by_others();
        let hostname = &spec.task.container.hostname;
        let template_input = reads_labels(hostname).then_some(&spec.labels);
        let mut found = Vec::new();
        for attachment in spec.task.networks.iter().chain(&spec.networks) {
            let is_of_host = HOST_NETWORKS.contains(&attachment.target.as_str());
            let network = self.view.find_network(&attachment.target).ok().filter(|_| !is_of_host);
            let name = network.map_or(&attachment.target, |network| &network.spec.name);
            // Pods have no names of their own choice there, and network policies keep namespaces apart.
            let is_of_pods = spec.workload.is_some() && name == POD_NETWORK;
            if !is_of_pods && !network.is_some_and(|network| self.contains(&network.spec.labels)) {
                let (aliases, address) = (&attachment.aliases, attachment.address);
                found.push(Privilege::Network { name, aliases, address, hostname, template_input });
            }
            if !attachment.driver_options.is_empty() {
                found.push(Privilege::NetworkOptions { name, options: &attachment.driver_options });
            }
            let reaches_out = |alias: &&String| alias.contains('.') || called.contains(&alias.to_lowercase());
            found.extend(attachment.aliases.iter().filter(reaches_out).map(|alias| Privilege::Alias(alias)));
        }
        found
    }

    /// The proxy of release 0.1.0 finds the servers of other stacks' routes by their aliases, on any network.
    fn hosts_called_by_others(self) -> BTreeSet<String> {
        let calls = self.view.derived(CalledHosts::of);
        let foreign =
            calls.0.iter().filter(|(stack, _)| stack.as_ref().is_none_or(|stack| !self.stacks.contains(stack)));
        foreign.map(|(_, host)| host.clone()).collect()
    }

    /// Whether a container's name can be that of a task, the beginning of an id, or a name of another stack.
    fn may_mean_another(self, name: &str) -> bool {
        /// People type at least this many digits of an id. `db` is a name.
        const TYPED_DIGITS: usize = 3;
        let mut others = self.view.services().map(|service| &service.spec).filter(|spec| !self.contains(&spec.labels));
        name.contains('.')
            || (name.len() >= TYPED_DIGITS && name.bytes().all(|byte| byte.is_ascii_hexdigit()))
            || name.parse().is_ok_and(|id| self.view.task(&id).is_some())
            || others.any(|other| other.name == name || container_names(other).any(|theirs| theirs == name))
    }

    /// Whether an object with these labels belongs to one of the stacks.
    fn contains(self, labels: &Labels) -> bool {
        labels.get(STACK_LABEL).is_some_and(|stack| self.stacks.contains(stack))
    }

    fn contains_mount(self, mount: &Mount) -> bool {
        match mount.kind {
            MountKind::Bind => false,
            // The rule for the container's own image applies to it.
            MountKind::Image => true,
            MountKind::Tmpfs => mount.tmpfs.as_ref().is_none_or(|tmpfs| tmpfs.options.is_empty()),
            MountKind::Volume => {
                let labels = mount.volume.as_ref().map(|volume| &volume.labels);
                let names_other_owner = labels.is_some_and(|labels| self.foreign_owners(labels).next().is_some());
                // The name alone may lead to any volume. The node checks the volume of a confined mount.
                let is_confined =
                    labels.is_some_and(|labels| labels.contains_key(CONFINED_LABEL) && self.contains(labels));
                asks_for_plain_volume(mount) && !names_other_owner && (mount.source.is_empty() || is_confined)
            }
        }
    }

    pub(crate) fn foreign_owners(self, labels: &Labels) -> impl Iterator<Item = (&String, &String)> {
        let owners = OWNER_LABELS.into_iter().filter_map(|key| labels.get_key_value(key));
        owners.filter(move |(_, owner)| !self.stacks.contains(*owner))
    }
}

fn container_names(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let names = spec.task.containers().filter_map(|container| Some(container.extras.as_ref()?.container_name.as_str()));
    names.filter(|name| !name.is_empty())
}

pub(crate) fn constraints(spec: &ServiceSpec) -> BTreeSet<&String> {
    spec.task.constraints().collect()
}

pub(crate) fn asks_for_plain_volume(mount: &Mount) -> bool {
    let driver = mount.volume.as_ref().and_then(|volume| volume.driver.as_ref());
    mount.kind == MountKind::Volume && driver.is_none_or(|(name, options)| is_plain(name, options))
}

fn port_privileges(spec: &ServiceSpec) -> impl Iterator<Item = Privilege<'_>> {
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let mut counts = BTreeMap::new();
    for port in ports.clone() {
        *counts.entry(port.published_port).or_insert(0) += 1;
    }
    ports.map(move |port| Privilege::Port {
        published: port.published_port,
        protocol: port.protocol,
        mode: port.mode,
        host_ip: port.host_ip,
        count: counts[&port.published_port],
    })
}

/// The texts of a mount in which the node fills in templates.
fn templates_of(mount: &Mount) -> impl Iterator<Item = &String> {
    let labels = mount.volume.iter().flat_map(|volume| volume.labels.values());
    let drivers = mount.volume.iter().flat_map(|volume| &volume.driver);
    let driver_texts = drivers.flat_map(|(name, options)| options.values().chain([name]));
    [&mount.source, &mount.target].into_iter().chain(labels).chain(driver_texts)
}

pub(crate) fn depends_on_labels(mount: &Mount) -> bool {
    templates_of(mount).any(|text| reads_labels(text))
}

fn reads_labels(template: &str) -> bool {
    template.contains("{{") && template.contains(".Labels")
}

fn raises_priority(limit: &Ulimit) -> bool {
    let is_zero = limit.soft == 0 && limit.hard == 0;
    !is_zero && PRIORITY_ULIMITS.iter().any(|name| name.eq_ignore_ascii_case(&limit.name))
}

/// Without a name, the options go to the host's default driver, which may send logs elsewhere.
fn logs_locally(driver: &LogDriver) -> bool {
    match driver.name.as_str() {
        "json-file" | "local" | "none" => true,
        "" => driver.options.keys().all(|key| key == "max-size" || key == "max-file"),
        _ => false,
    }
}

fn is_default(Privileges { credential_spec, selinux, seccomp, apparmor, no_new_privileges: _ }: &Privileges) -> bool {
    matches!(
        (credential_spec, selinux, seccomp, apparmor),
        (None, None, None | Some(Seccomp::Default), None | Some(AppArmor::Default))
    )
}
