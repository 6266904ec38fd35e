//! The daemon's default settings for containers.

use skep_model::containers::container::{HostConfig, Ulimit};

use crate::config::ContainerDefaults;

impl ContainerDefaults {
    /// Fills in missing settings, as Docker does, so that `docker inspect` shows them.
    pub(super) fn complete(&self, host: &mut HostConfig, cgroup_v2: bool) {
        if host.shm_size == 0 {
            host.shm_size = self.shm_size;
        }
        if host.restart_policy.name.is_empty() {
            "no".clone_into(&mut host.restart_policy.name);
        }
        if host.runtime.is_empty() {
            "runc".clone_into(&mut host.runtime);
        }
        if !host.privileged {
            let list = |paths: &[&str]| paths.iter().map(|path| (*path).to_owned()).collect();
            host.masked_paths.get_or_insert_with(|| list(crate::spec::MASKED_PATHS));
            host.readonly_paths.get_or_insert_with(|| list(crate::spec::READONLY_PATHS));
        }
        if host.ipc_mode.is_empty() {
            self.ipc_mode.clone_into(&mut host.ipc_mode);
        }
        if host.cgroupns_mode.is_empty() {
            let mode = match self.cgroupns_mode.as_str() {
                _ if host.privileged && !cgroup_v2 => "host",
                "" if cgroup_v2 => "private",
                "" => "host",
                mode => mode,
            };
            mode.clone_into(&mut host.cgroupns_mode);
        }
    }

    /// Returns a container's own limits, and the defaults for all other resources.
    pub(super) fn ulimits(&self, own: &[Ulimit]) -> Vec<Ulimit> {
        let is_own = |default: &&Ulimit| !own.iter().any(|ulimit| ulimit.name.eq_ignore_ascii_case(&default.name));
        own.iter().chain(self.ulimits.iter().filter(is_own)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_apply_unless_the_container_overrides_them() {
        let defaults = ContainerDefaults { shm_size: 1 << 20, ipc_mode: "shareable".into(), ..Default::default() };
        let mut plain = HostConfig::default();
        defaults.complete(&mut plain, true);
        assert_eq!(
            (plain.shm_size, plain.ipc_mode.as_str(), plain.cgroupns_mode.as_str()),
            (1 << 20, "shareable", "private")
        );
        let mut own = HostConfig { shm_size: 5, ipc_mode: "host".into(), cgroupns_mode: "host".into(), ..plain };
        let before = own.clone();
        defaults.complete(&mut own, true);
        assert_eq!(own, before);
        let mut privileged = HostConfig { privileged: true, ..HostConfig::default() };
        ContainerDefaults { cgroupns_mode: "private".into(), ..Default::default() }.complete(&mut privileged, false);
        assert_eq!(privileged.cgroupns_mode, "host");
    }

    #[test]
    fn ulimits_are_merged_by_name() {
        let ulimit = |name: &str, soft| Ulimit { name: name.into(), soft, hard: 9 };
        let defaults =
            ContainerDefaults { ulimits: vec![ulimit("nofile", 1), ulimit("core", 0)], ..Default::default() };
        assert_eq!(defaults.ulimits(&[ulimit("nofile", 7)]), [ulimit("nofile", 7), ulimit("core", 0)]);
    }
}
