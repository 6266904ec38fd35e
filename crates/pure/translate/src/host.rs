//! Translates the Compose keys that concern a task's host: privileges, namespaces, devices and cgroup settings.

use skep_compose::{Files, Node, path};
use skep_model::containers::container::{DeviceMapping, DeviceRequest, ThrottleDevice, WeightDevice};
use skep_model::services::extras::{Extras, RUNTIMES};
use skep_model::services::task::{AppArmor, Privileges, Seccomp};

use crate::input::{Input, Result, Service};
use crate::source::{Kept, Place};
use crate::values::{given, int, scalar, string, string_map, strings};

/// Limit of a seccomp profile, in bytes. It is a part of every task's spec.
const MAX_PROFILE_BYTES: u64 = 128 << 10;

pub(crate) fn translate(input: &Input<'_>, service: &mut Service<'_>) -> Result<()> {
    let (node, container) = (service.node, &mut service.requested.spec.task.container);
    check_runtime(input, node)?;
    let is_check_off =
        container.healthcheck.as_ref().is_some_and(|check| check.test.first().is_some_and(|word| word == "NONE"));
    let mut extras = Extras {
        patient_start: !is_check_off,
        resolves_own_names: true,
        container_name: string(node, "container_name"),
        no_entrypoint: node.get("entrypoint").is_some_and(|words| !words.is_null() && words.items().is_empty()),
        domainname: string(node, "domainname"),
        expose: strings(node, "expose").into_iter().map(with_protocol).collect(),
        annotations: string_map(node, "annotations"),
        privileged: node.flag("privileged"),
        device_cgroup_rules: strings(node, "device_cgroup_rules"),
        pid_mode: namespace(input, node, "pid")?,
        ipc_mode: namespace(input, node, "ipc")?,
        uts_mode: string(node, "uts"),
        userns_mode: string(node, "userns_mode"),
        cgroupns_mode: string(node, "cgroup"),
        cgroup_parent: string(node, "cgroup_parent"),
        runtime: string(node, "runtime"),
        shm_size: int(node, "shm_size"),
        tmpfs: node.list("tmpfs").iter().map(tmpfs).collect(),
        storage_opt: string_map(node, "storage_opt"),
        memory_reservation: int(node, "mem_reservation"),
        oom_kill_disable: node.flag("oom_kill_disable"),
        cpu_shares: int(node, "cpu_shares"),
        cpu_period: int(node, "cpu_period"),
        cpu_quota: int(node, "cpu_quota"),
        cpuset_cpus: string(node, "cpuset"),
        ..Extras::default()
    };
    add_devices(node, &mut extras);
    if let Some(limits) = node.get("blkio_config") {
        add_block_limits(input, limits, &mut extras)?;
    }
    let mut privileges = Privileges::default();
    for option in node.list("security_opt") {
        add_security_option(input, option, &mut privileges, &mut extras)?;
    }
    container.capability_add = capabilities(node, "cap_add");
    container.capability_drop = capabilities(node, "cap_drop");
    let added = &container.capability_add;
    container.capability_drop.retain(|name| name == "ALL" || !added.contains(name));
    container.privileges = Some(privileges);
    container.extras = extras.into_field();
    Ok(())
}

fn check_runtime(input: &Input<'_>, node: &Node) -> Result<()> {
    input.word(node, "isolation", &["default"])?;
    match given(node, "runtime").filter(|runtime| !RUNTIMES.contains(&scalar(runtime).as_str())) {
        Some(runtime) if runtime.as_str() == Some("nvidia") => {
            Err(input.refuse(runtime, "the runtime nvidia is not supported: ask for the devices with `gpus: all`"))
        }
        Some(runtime) => Err(input.refuse(runtime, "runtime is not supported: skep has only its own. Remove the key")),
        None => Ok(()),
    }
}

/// Reads a key that may name another container's namespace. That of a service is left to `pods`, and is empty here.
pub(crate) fn namespace(input: &Input<'_>, node: &Node, key: &str) -> Result<String> {
    let mode = string(node, key);
    if let Some(value) = node.get(key).filter(|_| mode.starts_with("container:")) {
        return Err(
            input.refuse(value, format!("{key} cannot name a container, which is on one host: use service:NAME"))
        );
    }
    Ok(if mode.starts_with("service:") { String::new() } else { mode })
}

fn with_protocol(port: String) -> String {
    if port.contains('/') { port } else { port + "/tcp" }
}

fn tmpfs(mount: &Node) -> (String, String) {
    let text = scalar(mount);
    let (target, options) = text.split_once(':').unwrap_or((&text, ""));
    (target.to_owned(), options.to_owned())
}

/// Returns the names as the stock CLI sends them.
fn capabilities(node: &Node, key: &str) -> Vec<String> {
    let names = strings(node, key).into_iter().map(|name| name.trim().to_ascii_uppercase());
    let mut names: Vec<String> = names.map(|name| format!("CAP_{}", name.trim_start_matches("CAP_"))).collect();
    if names.iter().any(|name| name == "CAP_ALL") {
        return vec!["ALL".to_owned()];
    }
    names.sort();
    names.dedup();
    names
}

fn add_devices(node: &Node, extras: &mut Extras) {
    let mut by_cdi = Vec::new();
    for device in node.list("devices") {
        let source = string(device, "source");
        if !source.starts_with('/') && source.contains('=') {
            by_cdi.push(source);
            continue;
        }
        extras.devices.push(DeviceMapping {
            path_in_container: given(device, "target").map_or_else(|| source.clone(), scalar),
            path_on_host: source,
            cgroup_permissions: given(device, "permissions").map_or_else(|| "rwm".to_owned(), scalar),
        });
    }
    let reserved = node.find(&["deploy", "resources", "reservations", "devices"]).map_or(&[][..], Node::items);
    let requests =
        reserved.iter().map(|request| (request, false)).chain(node.list("gpus").iter().map(|gpu| (gpu, true)));
    for (request, is_gpu) in requests {
        let mut capabilities = strings(request, "capabilities");
        if is_gpu && !capabilities.iter().any(|name| name == "gpu") {
            capabilities.push("gpu".to_owned());
        }
        extras.device_requests.push(DeviceRequest {
            driver: string(request, "driver"),
            count: int(request, "count"),
            device_ids: strings(request, "device_ids"),
            capabilities: vec![capabilities],
            ..DeviceRequest::default()
        });
    }
    if !by_cdi.is_empty() {
        extras.device_requests.push(DeviceRequest {
            driver: "cdi".to_owned(),
            device_ids: by_cdi,
            ..Default::default()
        });
    }
}

fn add_block_limits(input: &Input<'_>, limits: &Node, extras: &mut Extras) -> Result<()> {
    let weight = |of: &Node| {
        u16::try_from(int(of, "weight")).map_err(|_| input.refuse_key(limits, "weight must be from 10 to 1000"))
    };
    extras.blkio_weight = weight(limits)?;
    for device in limits.list("weight_device") {
        extras.blkio_device_weights.push(WeightDevice { path: string(device, "path"), weight: weight(device)? });
    }
    let limit =
        |device: &Node| ThrottleDevice { path: string(device, "path"), rate: int(device, "rate").unsigned_abs() };
    let list = |key: &str| -> Vec<ThrottleDevice> { limits.list(key).iter().map(limit).collect() };
    (extras.blkio_read_bps, extras.blkio_write_bps) = (list("device_read_bps"), list("device_write_bps"));
    (extras.blkio_read_iops, extras.blkio_write_iops) = (list("device_read_iops"), list("device_write_iops"));
    Ok(())
}

fn add_security_option(
    input: &Input<'_>,
    option: &Node,
    privileges: &mut Privileges,
    extras: &mut Extras,
) -> Result<()> {
    let text = scalar(option);
    let unknown = || {
        let known = "no-new-privileges, seccomp, apparmor, label or systempaths=unconfined";
        input.refuse(option, format!("the security option {} is not supported: use {known}", option.shown()))
    };
    match text.split_once(['=', ':']).unwrap_or((&text, "")) {
        ("no-new-privileges", "" | "true" | "1") => privileges.no_new_privileges = true,
        ("no-new-privileges", "false" | "0") => privileges.no_new_privileges = false,
        ("seccomp", "unconfined") => privileges.seccomp = Some(Seccomp::Unconfined),
        ("seccomp", "builtin") => privileges.seccomp = Some(Seccomp::Default),
        ("seccomp", file) => privileges.seccomp = Some(Seccomp::Custom(seccomp_profile(input, option, file)?)),
        ("apparmor", "unconfined") => privileges.apparmor = Some(AppArmor::Disabled),
        ("apparmor", "docker-default") => privileges.apparmor = Some(AppArmor::Default),
        ("apparmor", name) if !name.is_empty() => name.clone_into(&mut extras.apparmor_profile),
        ("systempaths", "unconfined") => extras.unmasked_paths = true,
        ("label", label) => {
            let context = privileges.selinux.get_or_insert_default();
            match label.split_once(':').unwrap_or((label, "")) {
                ("disable", "") => context.disable = true,
                ("user", name) => context.user = name.to_owned(),
                ("role", name) => context.role = name.to_owned(),
                ("type", name) => context.kind = name.to_owned(),
                ("level", name) => context.level = name.to_owned(),
                _ => return Err(unknown()),
            }
        }
        _ => return Err(unknown()),
    }
    Ok(())
}

fn seccomp_profile(input: &Input<'_>, option: &Node, file: &str) -> Result<String> {
    let path = path::join(&input.project.directory, file);
    let bytes = input.reader.read(&path, MAX_PROFILE_BYTES);
    let bytes = bytes.map_err(|error| input.refuse(option, format!("cannot read the seccomp profile: {error}")))?;
    input.kept.borrow_mut().push(Kept::new(&path, Place::Source));
    match serde_json::from_slice::<serde_json::Value>(&bytes) {
        Ok(profile) if profile.is_object() => Ok(profile.to_string()),
        Ok(_) | Err(_) => Err(input.refuse(option, "the seccomp profile is not a JSON object")),
    }
}
