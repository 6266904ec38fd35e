//! The values and functions for templates in `--format`: a JSON value, and the functions of the docker CLI.

use serde_json::Value;

use super::lex::failed;
use super::{Result, Scope, print, wrong_arguments};

impl Scope for Value {
    fn field(&self, path: &[String]) -> Result<Value> {
        let found = path.iter().try_fold(self, |value, name| {
            let known = || Vec::from_iter(value.as_object().into_iter().flatten().map(|(key, _)| format!(".{key}")));
            value.get(name).map_or_else(
                || failed(format_args!("can't evaluate field .{name}; there are: {}", known().join(" "))),
                Ok,
            )
        });
        found.cloned()
    }

    fn call(&self, name: &str, arguments: &[Value]) -> Option<Result<String>> {
        Some(Ok(match (name, arguments) {
            ("json", [value]) => value.to_string(),
            ("lower", [Self::String(text)]) => text.to_lowercase(),
            ("upper", [Self::String(text)]) => text.to_uppercase(),
            ("join", [Self::Array(items), Self::String(separator)]) => {
                Vec::from_iter(items.iter().map(print)).join(separator)
            }
            ("truncate", [Self::String(text), Self::Number(length)]) => {
                text.chars().take(length.as_u64().unwrap_or(0) as usize).collect()
            }
            ("println", values) => Vec::from_iter(values.iter().map(print)).join(" ") + "\n",
            ("json" | "lower" | "upper" | "join" | "truncate", _) => return Some(wrong_arguments(name)),
            _ => return None,
        }))
    }

    fn has_loops(&self) -> bool {
        true
    }
}
