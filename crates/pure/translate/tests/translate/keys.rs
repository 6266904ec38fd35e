//! Tests that no Compose key is silently dropped: each key changes the stack, is refused, or causes a warning.

use std::fmt::Write as _;

use serde_json::{Value, json};
use skep_compose::schema;
use skep_translate::keys::{REFUSED, WITHOUT_EFFECT};

use super::*;

/// Keys that accept only the value that means their absence.
const ONLY_DEFAULT: &[&str] = &[
    "services.*.isolation",
    "services.*.build.isolation",
    "services.*.build.entitlements",
    "networks.*.enable_ipv4",
    "networks.*.ipam.driver",
];

/// Values that are tried for each key, until one has an effect.
const SAMPLES: &str = r#"[
    true, false, 7, "7s", "64m", "text", ["text"], {"a": "b"}, "/path", "host", "udp", "global", "dnsrr", "always",
    "none", "rollback", "stop-first", "service_healthy", "tmpfs", "rshared", "disabled", "z", "syslog", "golang", "runc",
    "linux/arm64", ["linux/arm64"], "127.0.0.1", "10.1.0.7", "10.1.0.0/25", {"a": "10.1.0.7"}, "02:42:ac:11:00:02",
    ["a=192.0.2.1"], ["node.role == worker"], ["no-new-privileges"], ["/path"], ["other:alias"], ["other"], ["CMD", "a"],
    "second", "second.txt", "sub", "SECOND", "macvlan", "128m", 0.5, {"size": "1g"}, "sync", {"a": "sub"}, ["default"]
]"#;

/// The other keys that a key needs, by the beginning of its path. All that fit are added, in this order.
fn required_context() -> Vec<(&'static str, Value)> {
    let web = |keys: Value| json!({ "services": { "web": keys } });
    let reserved = |keys: Value| web(json!({ "deploy": { "resources": { "reservations": keys } } }));
    let defined =
        |kind: &str| json!({ kind: { "first": { "file": "first.txt" }, "second": { "file": "second.txt" } } });
    let rate = json!([{ "path": "/dev/sda", "rate": 1 }]);
    let rates = json!({ "device_read_bps": rate, "device_read_iops": rate, "device_write_bps": rate, "device_write_iops": rate });
    vec![
        ("services.*.blkio_config.device_", web(json!({ "blkio_config": rates }))),
        (
            "services.*.blkio_config.weight_device",
            web(json!({ "blkio_config": { "weight_device": [{ "path": "/dev/sda", "weight": 10 }] } })),
        ),
        ("services.*.build.", web(json!({ "build": { "context": "." } }))),
        ("services.*.build.secrets", web(json!({ "build": { "secrets": [{ "source": "first" }] } }))),
        ("services.*.build.secrets", defined("secrets")),
        ("services.*.build.ulimits", web(json!({ "build": { "ulimits": { "nofile": { "soft": 1, "hard": 9 } } } }))),
        ("services.*.ulimits", web(json!({ "ulimits": { "nofile": { "soft": 1, "hard": 9 } } }))),
        ("services.*.configs", web(json!({ "configs": [{ "source": "first" }] }))),
        ("services.*.configs", defined("configs")),
        ("services.*.secrets", web(json!({ "secrets": [{ "source": "first" }] }))),
        ("services.*.secrets", defined("secrets")),
        ("services.*.depends_on", web(json!({ "depends_on": { "other": { "condition": "service_started" } } }))),
        ("services.*.depends_on.*.required", json!({ "services": { "other": { "profiles": ["off"] } } })),
        (
            "services.*.deploy.resources.reservations.devices",
            reserved(json!({ "devices": [{ "capabilities": ["gpu"] }] })),
        ),
        (
            "services.*.deploy.resources.reservations.generic",
            reserved(json!({ "generic_resources": [{ "discrete_resource_spec": { "kind": "ssd", "value": 1 } }] })),
        ),
        ("services.*.devices", web(json!({ "devices": [{ "source": "/dev/a", "target": "/dev/a" }] }))),
        ("services.*.gpus", web(json!({ "gpus": [{}] }))),
        ("services.*.mac_address", web(json!({ "network_mode": "bridge" }))),
        ("services.*.memswap_limit", web(json!({ "mem_limit": "8m" }))),
        ("services.*.networks", json!({ "networks": { "first": { "driver": "macvlan" }, "a": {} } })),
        ("services.*.networks", web(json!({ "networks": { "first": {} } }))),
        ("services.*.networks.*.priority", web(json!({ "networks": { "a": {} } }))),
        ("services.*.ports", web(json!({ "ports": [{ "target": 80 }] }))),
        ("services.*.pre_start", web(json!({ "pre_start": [{ "command": "a" }] }))),
        ("services.*.post_start", web(json!({ "post_start": [{ "command": "a" }] }))),
        ("services.*.pre_stop", web(json!({ "pre_stop": [{ "command": "a" }] }))),
        ("services.*.volumes", web(json!({ "volumes": [{ "type": "volume", "target": "/data" }] }))),
        ("services.*.volumes.[].source", json!({ "volumes": { "second": {} } })),
        (
            "services.*.volumes.[].image",
            web(json!({ "volumes": [{ "type": "image", "source": "model", "target": "/a" }] })),
        ),
        ("services.*.volumes.[].tmpfs", web(json!({ "volumes": [{ "type": "tmpfs", "target": "/data" }] }))),
        (
            "services.*.volumes.[].bind",
            web(json!({ "volumes": [{ "type": "bind", "source": "/proc", "target": "/a" }] })),
        ),
        ("networks.", json!({ "services": { "web": { "networks": ["first"] } }, "networks": { "first": {} } })),
        (
            "networks.*.ipam.config",
            json!({ "networks": { "first": { "ipam": { "config": [{ "subnet": "10.1.0.0/24" }] } } } }),
        ),
        ("networks.*.attachable", json!({ "networks": { "first": { "driver": "overlay" } } })),
        ("volumes.", json!({ "services": { "web": { "volumes": ["first:/data"] } }, "volumes": { "first": {} } })),
        ("secrets.", json!({ "services": { "web": { "secrets": ["first"] } }, "secrets": { "first": {} } })),
        ("configs.", json!({ "services": { "web": { "configs": ["first"] } }, "configs": { "first": {} } })),
    ]
}

/// Whole values for the keys at which a single sample is not valid.
fn whole_value(path: &str) -> Option<Value> {
    Some(match path.rsplit('.').next()? {
        "models" if path == "models" => json!({ "text": { "model": "a" } }),
        "provider" => json!({ "type": "a" }),
        "credential_spec" => json!({ "file": "a" }),
        "develop" => json!({ "watch": [{ "path": ".", "action": "restart" }] }),
        _ => return None,
    })
}

fn merge(into: &mut Value, from: &Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            from.iter().for_each(|(key, value)| merge(into.entry(key).or_insert(Value::Null), value));
        }
        (into, from) => *into = from.clone(),
    }
}

fn base(path: &str) -> Value {
    let mut file = json!({ "services": { "web": { "image": "web" }, "other": { "image": "other" } } });
    required_context().iter().filter(|(start, _)| path.starts_with(start)).for_each(|(_, more)| merge(&mut file, more));
    match path.split_once(".*.") {
        Some((kind @ ("secrets" | "configs"), key)) if !["environment", "content", "external"].contains(&key) => {
            file[kind]["first"]["file"] = json!("first.txt");
        }
        Some(("services", "models")) | None if path.ends_with("models") => {
            file["models"] = json!({ "text": { "model": "a" } });
            file["services"]["other"]["models"] = json!(["text"]);
        }
        _ => {}
    }
    file
}

fn with_value(mut file: Value, path: &str, value: &Value) -> Value {
    let (mut place, mut parent) = (&mut file, "");
    for part in path.split('.') {
        place = match (part, parent) {
            ("[]", _) if place.is_null() => {
                *place = json!([{}]);
                &mut place[0]
            }
            ("[]", _) => &mut place[0],
            ("*", "services") => &mut place["web"],
            ("*", "depends_on") => &mut place["other"],
            ("*", "ulimits") => &mut place["nofile"],
            ("*", _) => &mut place["first"],
            (key, _) => &mut place[key],
        };
        parent = part;
    }
    *place = value.clone();
    file
}

#[derive(Debug, PartialEq)]
enum Outcome {
    /// The loader refused it.
    Invalid,
    Refused(String),
    /// The request and the builds, and the warnings.
    Translated(String, Vec<String>),
}

fn outcome(file: &Value) -> Outcome {
    let others = [("first.txt", "A=1"), ("second.txt", "A=2"), ("sub/Dockerfile", "")];
    let files = folder(&serde_json::to_string_pretty(file).unwrap(), &others).with_variable("SECOND", "2");
    if skep_compose::load(&files, &request().options).is_err() {
        return Outcome::Invalid;
    }
    match collect(&files, &request()) {
        Err(problem) => {
            assert!(problem.excerpt.is_some(), "no line is shown: {problem}");
            Outcome::Refused(problem.message)
        }
        Ok((_, Translation { mut requested, mut builds, warnings, .. })) => {
            requested.source = Default::default();
            builds.iter_mut().for_each(|build| build.at = Default::default());
            let mut text = format!("{requested:?} {builds:?}");
            let blobs = requested.secrets.values().chain(requested.configs.values()).map(|blob| &blob.data);
            blobs
                .chain(builds.iter().flat_map(|build| build.secrets.values()))
                .for_each(|data| write!(text, "{:?}", data.0).unwrap());
            Outcome::Translated(text, warnings.into_iter().map(|warning| warning.message).collect())
        }
    }
}

/// The outcomes of all samples for a key. It is lazy.
fn outcomes(path: &str) -> impl Iterator<Item = Outcome> {
    let samples: Vec<Value> = serde_json::from_str(SAMPLES).unwrap();
    whole_value(path).into_iter().chain(samples).map(move |value| outcome(&with_value(base(path), path, &value)))
}

fn is_listed(table: &[(&str, &str)], key: &str) -> bool {
    table.iter().any(|(path, _)| key.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('.')))
}

#[test]
fn every_key_that_is_not_listed_changes_the_stack_or_is_refused() {
    let keys = schema::keys();
    assert!(keys.len() > 200, "{keys:?}");
    let mut dropped = Vec::new();
    for key in keys.iter().filter(|key| !is_listed(REFUSED, key) && !is_listed(WITHOUT_EFFECT, key)) {
        let without = outcome(&base(key));
        let is_needed =
            [".required", ".content", "s.*.environment", "s.*.external"].iter().any(|end| key.ends_with(end));
        assert!(is_needed || matches!(without, Outcome::Translated(..)), "{key} lacks its context: {without:?}");
        let is_heard = |outcome: Outcome| match outcome {
            Outcome::Invalid => false,
            Outcome::Refused(_) => ONLY_DEFAULT.contains(&key.as_str()) && outcome != without,
            Outcome::Translated(..) => outcome != without,
        };
        if !outcomes(key).any(is_heard) {
            dropped.push(key);
        }
    }
    assert!(dropped.is_empty(), "translate these keys, or add them to src/keys.rs: {dropped:#?}");
}

#[test]
fn every_listed_key_is_refused_or_warned_of_with_its_reason() {
    let keys = schema::keys();
    for (path, reason) in REFUSED.iter().chain(WITHOUT_EFFECT) {
        assert!(keys.iter().any(|key| is_listed(&[(path, "")], key)), "{path} is not in the schema");
        let says_it = |outcome: Outcome| match outcome {
            Outcome::Invalid => false,
            Outcome::Refused(message) => message.ends_with(reason),
            Outcome::Translated(_, warnings) => warnings.iter().any(|warning| warning.ends_with(reason)),
        };
        assert!(outcomes(path).any(says_it), "{path}");
    }
}

#[test]
fn a_refusal_shows_the_file_the_line_and_a_caret() {
    let problem = assert_refused(&folder("services:\n  web:\n    image: web\n    cpu_count: 2\n", &[]), "cpu_count");
    let expected = "compose.yaml:4:5: cpu_count is not supported: it is for Windows containers. Use `cpus`\n \
                    4 |     cpu_count: 2\n   |     ^";
    assert_eq!(problem.to_string(), expected);
}

/// The tables of the page follow this line.
const MARK: &str = "<!-- The rest is made from the code: UPDATE_DOCS=1 cargo nextest run -p skep-translate page -->\n";

#[test]
fn the_page_of_keys_names_every_key_and_has_the_tables_of_the_code() {
    let mut tables = String::new();
    for (title, heading, table) in
        [("Refused keys", "reason and way out", REFUSED), ("Keys without effect", "reason", WITHOUT_EFFECT)]
    {
        writeln!(tables, "\n## {title}\n\n| key | {heading} |\n|---|---|").unwrap();
        let mut rows =
            Vec::from_iter(table.iter().map(|(path, reason)| (path.trim_start_matches("services.*."), reason)));
        rows.dedup();
        for (key, reason) in rows {
            writeln!(tables, "| `{}` | {reason} |", key.replace(".[]", "")).unwrap();
        }
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/compose.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (prose, written) = page.split_once(MARK).expect("the mark before the tables");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, format!("{prose}{MARK}{tables}")).unwrap();
    } else {
        assert!(written == tables, "the page is out of date: UPDATE_DOCS=1 cargo nextest run -p skep-translate page");
    }
    let quoted: Vec<&str> = prose.split('`').skip(1).step_by(2).flat_map(|code| code.split(['.', ':', ' '])).collect();
    let mut missing = schema::keys();
    missing.retain(|key| !is_listed(REFUSED, key) && !is_listed(WITHOUT_EFFECT, key));
    // The key of a service, or of a network, volume, secret or config.
    missing.retain(|key| !quoted.contains(&key.split('.').nth(2).unwrap_or(key)));
    assert!(missing.is_empty(), "docs/reference/compose.md does not name {missing:#?}");
}
