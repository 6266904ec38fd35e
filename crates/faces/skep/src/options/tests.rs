//! Tests of the daemon's options: which `daemon.json` files are accepted or refused, what a reload applies, and that
//! the reference page is up to date.

use std::collections::BTreeSet;

use serde_json::json;

use super::*;

fn merged(file: Value) -> anyhow::Result<Options> {
    let text = file.to_string();
    Options::merge(OptionFlags::default(), file::parse(&text, &Map::new())?, false)
}

/// `warned` has the titles of the options that the daemon warns about.
#[track_caller]
fn starts(file: Value, warned: &[&str]) {
    let options = merged(file.clone()).unwrap_or_else(|error| panic!("{file}: {error:#}"));
    let titles: Vec<&str> = options.warnings.iter().map(|text| text.split(' ').next().unwrap_or_default()).collect();
    assert_eq!(titles, warned, "{file}");
}

#[test]
fn every_obeyed_option_has_a_field_and_no_other() {
    let fields = serde_json::to_value(DaemonConfig::default()).unwrap();
    let fields: BTreeSet<&str> = fields.as_object().unwrap().keys().map(String::as_str).collect();
    let obeyed = OPTIONS.iter().filter(|option| option.effect == Effect::Obeyed && !option.key.is_empty());
    // `bridge` is refused, except for the value `none`.
    assert_eq!(fields, obeyed.map(|option| option.key).chain(["bridge"]).collect());
}

#[test]
fn the_daemon_starts_with_the_files_of_tuned_servers() {
    // Each file has dockerd's default of one option, as tools write it.
    for file in [
        json!({ "default-runtime": "runc" }),
        json!({ "icc": true }),
        json!({ "ipv6": false }),
        json!({ "selinux-enabled": false }),
        json!({ "seccomp-profile": "" }),
        json!({ "bip": "" }),
        json!({ "userns-remap": "" }),
        json!({ "authorization-plugins": [] }),
        json!({ "storage-driver": "overlay2", "userland-proxy": false, "live-restore": true }),
        json!({ "fixed-cidr": "172.17.0.0/17", "bip": "172.17.0.1/16", "mtu": 1400 }),
        json!({ "log-driver": "json-file", "log-opts": { "max-size": "10m", "max-file": 3 } }),
        json!({ "default-ulimits": { "nofile": { "Name": "nofile", "Hard": 64000, "Soft": 64000 } } }),
    ] {
        starts(file, &[]);
    }
    let nvidia = json!({ "nvidia": { "args": [], "path": "nvidia-container-runtime" } });
    starts(json!({ "runtimes": nvidia, "default-runtime": "nvidia" }), &["--add-runtime", "--default-runtime"]);
    starts(json!({ "exec-opts": ["native.cgroupdriver=systemd"] }), &["--exec-opt"]);
    starts(json!({ "selinux-enabled": true }), &["--selinux-enabled"]);
}

#[test]
fn options_that_are_unsafe_to_ignore_are_refused() {
    for (file, title) in [
        (json!({ "userns-remap": "default" }), "--userns-remap"),
        (json!({ "authorization-plugins": ["opa"] }), "--authorization-plugin"),
        (json!({ "default-runtime": "runsc" }), "--default-runtime"),
        (json!({ "bridge": "br0" }), "--bridge"),
    ] {
        let error = merged(file).unwrap_err().to_string();
        assert!(error.starts_with(&format!("{title}: ")), "{error}");
    }
    let values = json!({ "selinux-enabled": true });
    assert!(Options::merge(OptionFlags::default(), values.as_object().unwrap().clone(), true).is_err());
}

#[test]
fn a_reload_applies_options_that_need_no_restart() {
    let old = merged(json!({ "labels": ["a=1"], "debug": true, "mtu": 1400, "bip": "" })).unwrap();
    let new = merged(json!({ "labels": ["a=2"], "mtu": 1300, "insecure-registries": ["r:5000"] })).unwrap();
    let reload = old.take(&new).unwrap();
    assert_eq!(reload.changed, ["debug", "insecure-registries", "labels"]);
    assert_eq!(reload.need_restart, ["mtu"]);
    let config = reload.options.config;
    assert_eq!((config.labels, config.mtu, config.debug), (vec!["a=2".to_owned()], 1400, false));
    assert_eq!(config.insecure_registries, ["r:5000"]);
    let again = old.take(&old).unwrap();
    assert!(again.changed.is_empty() && again.need_restart.is_empty());
}

/// The table in the documentation of the options.
fn reference() -> String {
    let code = |prefix: &str, name: &str| if name.is_empty() { String::new() } else { format!("`{prefix}{name}`") };
    let mut table = "| Flag | Key in `daemon.json` | What skep does | |\n|---|---|---|---|\n".to_owned();
    for option in OPTIONS {
        let effect = match option.effect {
            Effect::Obeyed => format!("obeyed: {}", option.help),
            Effect::Inherent(reason) => format!("always so: {reason}"),
            Effect::Ignored(reason) => format!("**no effect**: {reason}"),
            Effect::Refused(reason) => format!("**refused**: {reason}"),
        };
        let (flag, key) = (code("--", option.flag), code("", option.key));
        let reload = if option.reloadable { "reload" } else { "" };
        table += &format!("| {flag} | {key} | {effect} | {reload} |\n");
    }
    table
}

#[test]
fn the_page_of_options_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/daemon-options.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let (text, table) = page.split_at(page.find("| Flag |").unwrap_or(page.len()));
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, format!("{text}{}", reference())).unwrap();
        return;
    }
    assert!(table == reference(), "write the page anew: UPDATE_DOCS=1 cargo nextest run -p skep the_page_of_options");
}
