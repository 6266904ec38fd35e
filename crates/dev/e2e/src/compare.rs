//! Compares an API response with an earlier one. An upgrade may add to a response, but not change or drop anything.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use crate::api::{Answer, call};
use crate::{LATER, SOON};

/// Lists the parts of `then` that `now` lacks or has changed, except under keys in `ignored`.
pub fn changed(then: &Value, now: &Value, ignored: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    compare("", then, now, ignored, &mut found);
    found
}

fn compare(path: &str, then: &Value, now: &Value, ignored: &[&str], found: &mut Vec<String>) {
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => {
            for (key, value) in then.iter().filter(|(key, _)| !ignored.contains(&key.as_str())) {
                compare(&format!("{path}/{key}"), value, now.get(key).unwrap_or(&Value::Null), ignored, found);
            }
        }
        (Value::Array(then), Value::Array(now)) => {
            for (index, value) in then.iter().enumerate() {
                let same = now.iter().find(|other| name_of(value).is_some_and(|name| name_of(other) == Some(name)));
                let name = name_of(value).map_or_else(|| index.to_string(), str::to_owned);
                let other = same.or_else(|| now.get(index)).unwrap_or(&Value::Null);
                compare(&format!("{path}/{name}"), value, other, ignored, found);
            }
        }
        // Docker has null for some empty lists, and its clients read both alike.
        (Value::Array(then), Value::Null) if then.is_empty() => {}
        _ if then == now || is_corrected(path, then, now) => {}
        _ => found.push(format!("{path}: {then} became {now}")),
    }
}

/// Whether 0.1.0 gave a 0 here that dockerd does not: it leaves out a health check's zeros, and shows the swap limit.
fn is_corrected(path: &str, then: &Value, now: &Value) -> bool {
    let is_left_out = path.contains("/Healthcheck/") && now.is_null();
    let is_filled_in = path.ends_with("/HostConfig/MemorySwap") && now.is_u64();
    then.as_u64() == Some(0) && (is_left_out || is_filled_in)
}

/// Returns the identifier of an object in a list.
fn name_of(value: &Value) -> Option<&str> {
    ["ID", "Id", "Name"].iter().find_map(|key| value.get(key)?.as_str())
}

/// Returns the answer to a GET, or a text that says why there is none.
pub fn get(socket: &str, path: &str) -> Value {
    match call(socket, "GET", &format!("/v1.47{path}"), &Value::Null, SOON) {
        Answer::Given(200, body) => body,
        other => Value::String(format!("{path}: {other:?}")),
    }
}

/// Waits until the API returns everything in `then`, by path, again. It may return other things, too.
#[track_caller]
pub fn await_unchanged(socket: &str, then: &BTreeMap<String, Value>, ignored: &[&str]) {
    let mut wrong = Vec::new();
    let deadline = std::time::Instant::now() + LATER;
    loop {
        let before = std::mem::take(&mut wrong);
        for (path, then) in then {
            wrong.extend(changed(then, &get(socket, path), ignored).into_iter().map(|what| format!("{path} {what}")));
        }
        if wrong.is_empty() {
            return;
        }
        assert!(std::time::Instant::now() < deadline, "read differently:\n{}", wrong.join("\n"));
        if before != wrong {
            eprintln!("not yet as it was: {} differences", wrong.len());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn additions_are_allowed_and_losses_are_listed() {
        let then = json!([{"ID": "a", "Spec": {"Env": ["A=1"], "Version": 1}}, {"ID": "b"}]);
        let more = json!([{"ID": "b"}, {"ID": "a", "New": 1, "Spec": {"Env": ["A=1"], "Version": 2}}]);
        assert_eq!(changed(&then, &more, &["Version"]), [""; 0]);
        let less = json!([{"ID": "a", "Spec": {"Env": [], "Version": 1}}]);
        assert_eq!(
            changed(&then, &less, &[]),
            [r#"/a/Spec/Env/0: "A=1" became null"#, r#"/b: {"ID":"b"} became null"#]
        );
    }
}
