//! Compares two service specs field by field, and names the differences by their Compose keys.
//!
//! The only values shown are images, numbers and the names of objects, because any other text may be a secret from
//! `.env`.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::Labels;
use skep_model::containers::user_namespace;
use skep_model::data::volume::database::Database;
use skep_model::deploys::stack::plan::{FieldChange, HIDDEN};
use skep_model::deploys::stack::variables::name_at;
use skep_model::services::service::{Mode, ServiceSpec};
use skep_model::services::task::{ConfigReference, ContainerSpec, SecretReference};
use skep_store::View;

/// Digits of an image's digest that are shown.
const DIGEST_DIGITS: usize = 12;
/// The field that a plan shows for a restart, which changes nothing else of a service.
pub const RESTART_FIELD: &str = "tasks";

#[derive(Default)]
struct Changes(Vec<FieldChange>);

impl Changes {
    fn shown(&mut self, field: &str, old: String, new: String) {
        if old != new {
            self.0.push(FieldChange { field: field.to_owned(), old, new });
        }
    }

    fn hidden(&mut self, field: &str, differs: bool) {
        if differs {
            self.0.push(FieldChange { field: field.to_owned(), old: HIDDEN.to_owned(), new: HIDDEN.to_owned() });
        }
    }

    fn hidden_by_key(&mut self, field: &str, old: &Labels, new: &Labels) {
        let value = |map: &Labels, key| if map.contains_key(key) { HIDDEN.to_owned() } else { String::new() };
        let keys = BTreeSet::from_iter(old.keys().chain(new.keys()));
        for key in keys.into_iter().filter(|key| old.get(*key) != new.get(*key)) {
            self.0.push(FieldChange { field: format!("{field}.{key}"), old: value(old, key), new: value(new, key) });
        }
    }

    /// A list shows the names of its members. If only another part of a member differs, that is hidden.
    fn list(&mut self, field: &str, differs: bool, old: Vec<String>, new: Vec<String>) {
        self.hidden(field, differs && old == new);
        self.shown(field, old.join(", "), new.join(", "));
    }
}

/// Returns the main fields of a service that does not exist yet.
pub(super) fn of_new(spec: &ServiceSpec) -> Vec<FieldChange> {
    let mut changes = Changes::default();
    changes.shown("image", String::new(), image(spec));
    changes.shown("replicas", String::new(), replicas(spec));
    changes.shown("other containers", String::new(), members(spec));
    changes.shown("ports", String::new(), ports(spec).join(", "));
    changes.shown("volumes", String::new(), mounts(&spec.task.container).join(", "));
    changes.0
}

pub fn changes(view: &View, old: &ServiceSpec, new: &ServiceSpec) -> Vec<FieldChange> {
    let mut changes = Changes::default();
    if old == new {
        return changes.0;
    }
    changes.shown("image", image(old), image(new));
    changes.shown("replicas", replicas(old), replicas(new));
    changes.list("ports", old.endpoint != new.endpoint, ports(old), ports(new));
    changes.list("networks", old.networks() != new.networks(), networks(view, old), networks(view, new));
    of_container(&mut changes, view, &old.task.container, &new.task.container);
    of_pod(&mut changes, view, old, new);
    // The stock CLI repeats the image in this label.
    let own_labels = |spec: &ServiceSpec| {
        let mut labels = spec.labels.clone();
        labels.remove("com.docker.stack.image");
        labels
    };
    changes.hidden_by_key("deploy.labels", &own_labels(old), &own_labels(new));
    changes.hidden("deploy.resources", old.task.resources != new.task.resources);
    changes.hidden("deploy.placement", old.task.placement != new.task.placement);
    changes.hidden("deploy.update_config", old.update != new.update);
    changes.hidden("deploy.rollback_config", old.rollback != new.rollback);
    changes.hidden("restart", old.task.restart != new.task.restart);
    changes.hidden("logging", old.task.log_driver != new.task.log_driver);
    if changes.0.is_empty() && old.task.force_update != new.task.force_update {
        changes.shown(RESTART_FIELD, String::new(), "started again".to_owned());
    }
    let is_unnamed = changes.0.is_empty();
    changes.hidden("other settings", is_unnamed);
    changes.0
}

fn of_pod(all: &mut Changes, view: &View, old: &ServiceSpec, new: &ServiceSpec) {
    all.shown("other containers", members(old), members(new));
    let has_same_members = members(old) == members(new);
    all.hidden(
        "probes, hooks or order of containers",
        has_same_members && old.task.lifecycles().ne(new.task.lifecycles()),
    );
    for member in new.task.members() {
        let name = &member.lifecycle.name;
        let Some(earlier) = old.task.member(name) else { continue };
        let own = changes(view, &new.with_only(earlier), &new.with_only(member)).into_iter();
        all.0.extend(own.map(|change| FieldChange { field: format!("{name}: {}", change.field), ..change }));
    }
}

fn members(spec: &ServiceSpec) -> String {
    Vec::from_iter(spec.task.members().iter().map(|member| member.lifecycle.name.as_str())).join(", ")
}

fn of_container(changes: &mut Changes, view: &View, old: &ContainerSpec, new: &ContainerSpec) {
    let secrets = |spec: &ContainerSpec| {
        let name = |used: &SecretReference| view.secret(&used.secret_id).map(|secret| secret.numbered_name());
        secret_files(spec).into_iter().map(|used| name(used).unwrap_or_else(|| used.secret_name.clone())).collect()
    };
    let configs = |spec: &ContainerSpec| {
        let name = |used: &ConfigReference| view.config(&used.config_id).map(|config| config.numbered_name());
        spec.configs.iter().map(|used| name(used).unwrap_or_else(|| used.config_name.clone())).collect()
    };
    changes.hidden_by_key("environment", &variables(old), &variables(new));
    changes.hidden_by_key("labels", &old.labels, &new.labels);
    changes.hidden_by_key("sysctls", &old.sysctls, &new.sysctls);
    changes.list("volumes", old.mounts != new.mounts, mounts(old), mounts(new));
    changes.list("secrets", secret_files(old) != secret_files(new), secrets(old), secrets(new));
    changes.list("configs", old.configs != new.configs, configs(old), configs(new));
    let edited = old
        .shipped
        .iter()
        .chain(&new.shipped)
        .filter(|files| !old.shipped.contains(files) || !new.shipped.contains(files));
    for target in BTreeSet::from_iter(edited.map(|files| &files.target)) {
        changes.hidden(&format!("files at {target}"), true);
    }
    let user_namespace = |spec: &ContainerSpec| {
        let is_own = spec.extras.as_ref().is_some_and(|extras| extras.userns_mode == user_namespace::PRIVATE);
        if is_own { "its own" } else { "the host's" }.to_owned()
    };
    changes.shown("user namespace", user_namespace(old), user_namespace(new));
    let server = |spec: &ContainerSpec| Database::of(spec).map_or("none", Database::name).to_owned();
    changes.shown("known database", server(old), server(new));
    let others = [
        ("entrypoint", old.command != new.command),
        ("command", old.args != new.args),
        ("hostname", old.hostname != new.hostname),
        ("working_dir", old.dir != new.dir),
        ("user", old.user != new.user),
        ("group_add", old.groups != new.groups),
        ("tty", old.tty != new.tty),
        ("stdin_open", old.open_stdin != new.open_stdin),
        ("read_only", old.read_only != new.read_only),
        ("init", old.init != new.init),
        ("stop_signal", old.stop_signal != new.stop_signal),
        ("stop_grace_period", old.stop_grace_period != new.stop_grace_period),
        ("healthcheck", old.healthcheck != new.healthcheck),
        ("extra_hosts", old.hosts != new.hosts),
        ("dns", old.dns != new.dns),
        ("cap_add", old.capability_add != new.capability_add),
        ("cap_drop", old.capability_drop != new.capability_drop),
        ("ulimits", old.ulimits != new.ulimits),
        ("oom_score_adj", old.oom_score_adj != new.oom_score_adj),
        ("security_opt", old.privileges != new.privileges),
        ("devices, privileges or other settings of the container", old.extras != new.extras),
        ("registry credentials", old.pull_auth != new.pull_auth),
    ];
    for (field, differs) in others {
        changes.hidden(field, differs);
    }
}

/// Returns for each variable a text that changes with its value. A secret variable is stored as a secret, and a plain
/// variable of the same name overrides it.
fn variables(container: &ContainerSpec) -> BTreeMap<String, String> {
    let secret = container.secrets.iter().filter_map(|used| Some((name_at(&used.file.name)?, format!("{used:?}"))));
    let plain = container.env.iter().map(|line| (line.split('=').next().unwrap_or(line), line.clone()));
    secret.chain(plain).map(|(name, text)| (name.to_owned(), text)).collect()
}

/// Returns the secrets that are not variables.
fn secret_files(container: &ContainerSpec) -> Vec<&SecretReference> {
    container.secrets.iter().filter(|used| name_at(&used.file.name).is_none()).collect()
}

fn image(spec: &ServiceSpec) -> String {
    let image = &spec.task.container.image;
    match image.split_once("sha256:") {
        Some((name, digest)) => format!("{name}{digest:.DIGEST_DIGITS$}"),
        None => image.clone(),
    }
}

fn replicas(spec: &ServiceSpec) -> String {
    match spec.mode {
        Mode::Replicated { replicas } => replicas.to_string(),
        Mode::Global => "one on each node".to_owned(),
        Mode::ReplicatedJob { total_completions, .. } => format!("a job of {total_completions}"),
        Mode::GlobalJob => "a job on each node".to_owned(),
    }
}

fn ports(spec: &ServiceSpec) -> Vec<String> {
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let words = ports.map(|port| {
        let address = port.host_ip.map_or_else(String::new, |address| format!("{address}:"));
        let published = if port.published_port == 0 { "any".to_owned() } else { port.published_port.to_string() };
        format!("{address}{published}:{}/{}", port.target_port, port.protocol)
    });
    words.collect()
}

fn networks(view: &View, spec: &ServiceSpec) -> Vec<String> {
    let name = |target: &String| view.find_network(target).map_or(target, |network| &network.spec.name).clone();
    spec.networks().iter().map(|attachment| name(&attachment.target)).collect()
}

fn mounts(container: &ContainerSpec) -> Vec<String> {
    let words = container.mounts.iter().map(|mount| match mount.source.as_str() {
        "" => mount.target.clone(),
        source => format!("{source}:{}{}", mount.target, if mount.read_only { ":ro" } else { "" }),
    });
    words.collect()
}

#[cfg(test)]
mod tests {
    use skep_model::SecretId;
    use skep_model::deploys::stack::variables::SECRET_FOLDER;
    use skep_model::services::task::FileTarget;
    use skep_store::Store;

    use super::*;

    #[test]
    fn a_variable_that_becomes_secret_is_changed_and_not_removed() {
        let (mut old, mut new) = (ServiceSpec::default(), ServiceSpec::default());
        old.task.container.env = vec!["PASSWORD=plain".into()];
        new.task.container.secrets = vec![SecretReference {
            secret_id: SecretId::derived_from("password"),
            secret_name: "shop_db-PASSWORD".into(),
            file: FileTarget { name: format!("{SECRET_FOLDER}PASSWORD"), ..FileTarget::default() },
        }];
        let listed = changes(Store::new().read(), &old, &new);
        let listed = Vec::from_iter(listed.iter().map(|it| (it.field.as_str(), it.old.as_str(), it.new.as_str())));
        assert_eq!(listed, [("environment.PASSWORD", HIDDEN, HIDDEN)]);
    }
}
