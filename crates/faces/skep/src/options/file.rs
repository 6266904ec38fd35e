//! Parses `daemon.json` as dockerd does, with dockerd's rules for text encodings, for unknown keys, and for options
//! that are also set by a command-line flag.

use anyhow::{Context, bail};
use serde_json::{Map, Value};

use super::table::{DaemonOption, by_key};
use super::value_type::as_go_prints;

/// Decodes UTF-8, with or without a byte-order mark, or UTF-16 with one, as Windows editors write it.
pub(super) fn decode(bytes: &[u8]) -> anyhow::Result<String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.chunks_exact(2).map(|pair| unit([pair[0], pair[1]])).collect();
        String::from_utf16(&units).context("the file is not valid UTF-16")
    };
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).context("the file is not valid UTF-8"),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec()).context("the file is not valid UTF-8"),
    }
}

/// Reads the keys of a configuration file. `flags` has the options of the command line, which the file must not repeat.
pub(super) fn parse(text: &str, flags: &Map<String, Value>) -> anyhow::Result<Map<String, Value>> {
    if text.trim().is_empty() {
        return Ok(Map::new());
    }
    let file: Map<String, Value> = serde_json::from_str(text)?;
    let mut unknown = Vec::new();
    let mut conflicts = Vec::new();
    let mut values = Map::new();
    for (key, value) in flatten(&file) {
        let Some(option) = by_key(key) else {
            unknown.push(key.as_str());
            continue;
        };
        if let Some(flag) = flags.get(option.name()).filter(|_| option.key != "runtimes") {
            conflicts.push(conflict(option, flag, value));
        }
        let read = option.value_type.read_file(value);
        let read = read.map_err(|expected| anyhow::anyhow!("{key}: expected {expected}, found {value}"))?;
        values.insert(option.name().to_owned(), read);
    }
    if !unknown.is_empty() {
        bail!("the following directives don't match any configuration option: {}", unknown.join(", "));
    }
    if !conflicts.is_empty() {
        let conflicts = conflicts.join(", ");
        bail!("the following directives are specified both as a flag and in the configuration file: {conflicts}");
    }
    Ok(values)
}

/// Lists all keys. Those inside `proxies` count like top-level ones.
fn flatten(file: &Map<String, Value>) -> impl Iterator<Item = (&String, &Value)> {
    let (proxies, others): (Vec<_>, Vec<_>) =
        file.iter().partition(|(key, value)| *key == "proxies" && value.is_object());
    others.into_iter().chain(proxies.into_iter().filter_map(|(_, value)| value.as_object()).flatten())
}

fn conflict(option: &DaemonOption, flag: &Value, file: &Value) -> String {
    let shown = |value: &Value| match option.key {
        "http-proxy" | "https-proxy" => without_password(&as_go_prints(value)),
        _ => as_go_prints(value),
    };
    format!("{}: (from flag: {}, from file: {})", option.key, shown(flag), shown(file))
}

/// Hides the name and password in a proxy's address, which must not appear in logs.
pub(crate) fn without_password(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").map_or(("", url), |(scheme, rest)| (scheme, rest));
    let authority = rest.split('/').next().unwrap_or_default();
    let Some((_, host)) = authority.rsplit_once('@') else { return url.to_owned() };
    let separator = if scheme.is_empty() { "" } else { "://" };
    format!("{scheme}{separator}xxxxx:xxxxx@{host}{}", &rest[authority.len()..])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parsed(text: &str) -> anyhow::Result<Value> {
        let flags = json!({ "labels": ["from=flag"], "runtimes": {}, "http-proxy": "http://me:secret@proxy:3128/" });
        parse(text, flags.as_object().unwrap()).map(Value::Object)
    }

    #[test]
    fn all_encodings_of_dockerd_are_read() {
        let text = r#"{"debug": true}"#;
        let utf16 = |mark: [u8; 2], bytes: fn(u16) -> [u8; 2]| {
            [&mark[..], &text.encode_utf16().flat_map(bytes).collect::<Vec<_>>()].concat()
        };
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            utf16([0xff, 0xfe], u16::to_le_bytes),
            utf16([0xfe, 0xff], u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), text);
        }
        assert!(decode(b"{\"a\": \"\xff\"}").is_err());
    }

    #[test]
    fn an_empty_file_sets_no_option() {
        for text in ["", " \n\t", "{}"] {
            assert_eq!(parsed(text).unwrap(), json!({}), "{text:?}");
        }
    }

    #[test]
    fn dockerds_keys_are_accepted() {
        let text = r#"{"insecure-registries": ["registry:5000"], "runtimes": {"nvidia": {"path": "x"}}, "bip": "",
                       "host-gateway-ip": "10.0.0.1", "proxies": {"no-proxy": "*.example"}}"#;
        let expected = json!({ "insecure-registries": ["registry:5000"], "runtimes": { "nvidia": { "path": "x" } },
                               "bip": "", "host-gateway-ips": ["10.0.0.1"], "no-proxy": "*.example" });
        assert_eq!(parsed(text).unwrap(), expected);
    }

    #[test]
    fn unknown_keys_and_repeated_flags_are_errors() {
        #[track_caller]
        fn refused(text: &str, expected: &str) {
            assert_eq!(parsed(text).unwrap_err().to_string(), expected);
        }
        refused(r#"{"nope": 1}"#, "the following directives don't match any configuration option: nope");
        refused(
            r#"{"labels": ["a=b", "c=d"]}"#,
            "the following directives are specified both as a flag and in the configuration file: labels: (from flag: \
             [from=flag], from file: [a=b c=d])",
        );
        refused(
            r#"{"proxies": {"http-proxy": "http://you:hidden@other"}}"#,
            "the following directives are specified both as a flag and in the configuration file: http-proxy: (from flag: \
             http://xxxxx:xxxxx@proxy:3128/, from file: http://xxxxx:xxxxx@other)",
        );
        refused(r#"{"debug": "yes"}"#, "debug: expected true or false, found \"yes\"");
        refused(r#"{"mtu": 1450.0}"#, "mtu: expected a whole number, found 1450.0");
        assert!(parsed("{").is_err());
    }
}
