//! Decides whether a Dockerfile's `RUN` step may use the host's network, full privileges or devices. The client must
//! grant each with `--allow`. The daemon's options must also permit the first two.

use skep_build::step::Run;

use super::BuilderConfig;
use crate::error::{Result, invalid};

pub(super) fn check(run: &Run, config: &BuilderConfig, granted: &[String]) -> Result<()> {
    let require = |name: &str, is_permitted: bool| {
        // `--allow device` grants every `device=NAME`.
        let grants = |given: &String| given == name || name.starts_with(&format!("{given}="));
        if !is_permitted {
            let key = name.replace('.', "-");
            Err(invalid(format!("{name} is not allowed: set builder.entitlements.{key} in daemon.json")))
        } else if !granted.iter().any(grants) {
            Err(invalid(format!("{name} is not allowed: build with --allow {name}")))
        } else {
            Ok(())
        }
    };
    if run.network == "host" {
        require("network.host", !config.forbids_host_network)?;
    }
    if run.is_privileged {
        require("security.insecure", config.allows_insecure)?;
    }
    run.devices.iter().try_for_each(|(name, _)| require(&format!("device={name}"), true))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the advice of the refusal, or `allowed`.
    fn verdict(run: &Run, config: &BuilderConfig, granted: &[&str]) -> String {
        let granted: Vec<String> = granted.iter().map(|name| (*name).to_owned()).collect();
        match check(run, config, &granted) {
            Ok(()) => "allowed".to_owned(),
            Err(error) => error.message.split_once(": ").unwrap().1.to_owned(),
        }
    }

    #[test]
    fn privileges_need_both_the_daemon_and_the_client() {
        let run = Run { is_privileged: true, ..Run::default() };
        let permitting = BuilderConfig { allows_insecure: true, ..BuilderConfig::default() };
        assert_eq!(
            verdict(&run, &BuilderConfig::default(), &["security.insecure"]),
            "set builder.entitlements.security-insecure in daemon.json"
        );
        assert_eq!(verdict(&run, &permitting, &["network.host"]), "build with --allow security.insecure");
        assert_eq!(verdict(&run, &permitting, &["security.insecure"]), "allowed");
    }

    #[test]
    fn the_hosts_network_needs_a_grant_and_the_daemon_may_forbid_it() {
        let run = Run { network: "host".to_owned(), ..Run::default() };
        let forbidding = BuilderConfig { forbids_host_network: true, ..BuilderConfig::default() };
        assert_eq!(verdict(&Run::default(), &forbidding, &[]), "allowed");
        assert_eq!(verdict(&run, &BuilderConfig::default(), &[]), "build with --allow network.host");
        assert_eq!(verdict(&run, &BuilderConfig::default(), &["network.host"]), "allowed");
        assert_eq!(
            verdict(&run, &forbidding, &["network.host"]),
            "set builder.entitlements.network-host in daemon.json"
        );
    }

    #[test]
    fn a_device_is_granted_by_its_whole_name_or_with_all_others() {
        let run = Run { devices: vec![("vendor/gpu".to_owned(), true)], ..Run::default() };
        let with = |granted| verdict(&run, &BuilderConfig::default(), &[granted]);
        assert_eq!([with("device"), with("device=vendor/gpu")], ["allowed"; 2]);
        assert_eq!([with("dev"), with("device=vendor")], ["build with --allow device=vendor/gpu"; 2]);
    }
}
