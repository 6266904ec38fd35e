//! Types of option values, and how the command line and `daemon.json` write them.
//!
//! Both notations become the same JSON value, so that they can be compared and read into one structure.

use serde_json::{Map, Value, json};
use skep_model::containers::container::Ulimit;
use skep_model::size::parse_bytes;
use skep_model::text::parse_go_bool;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueType {
    /// true or false
    Switch,
    Number,
    /// Bytes, written as a number or as `64m`.
    Bytes,
    Text,
    /// One flag per element.
    List,
    /// `name=value`
    Map,
    /// `name=true`
    Switches,
    /// `base=10.0.0.0/8,size=24`
    Pools,
    /// `nofile=1024:2048`
    Ulimits,
    /// `bridge=com.docker.network.driver.mtu=1400`
    NetworkOptions,
    /// `name=/path/to/runtime`
    Runtimes,
    /// Exists only in the configuration file.
    Object,
}

impl ValueType {
    /// Whether the flag can be repeated to add to the value. Of other repeated flags the last one counts.
    pub(crate) fn is_repeated(self) -> bool {
        !matches!(self, Self::Switch | Self::Number | Self::Bytes | Self::Text)
    }

    pub(crate) fn value_name(self) -> &'static str {
        match self {
            Self::Switch => "BOOL",
            Self::Number => "NUMBER",
            Self::Bytes => "BYTES",
            Self::Text | Self::List => "VALUE",
            Self::Map | Self::Switches | Self::Runtimes | Self::Object => "NAME=VALUE",
            Self::Pools => "POOL",
            Self::Ulimits => "LIMIT",
            Self::NetworkOptions => "DRIVER=OPTION=VALUE",
        }
    }

    /// Parses the words after the flag, one for each time that it is repeated. The errors are Go's, as dockerd prints
    /// them.
    pub(crate) fn read_flag(self, words: &[String]) -> Result<Value, String> {
        let last = words.last().map_or("", String::as_str);
        match self {
            Self::Switch => parse_bool(last).map(Value::Bool),
            Self::Number => {
                let invalid = |_| format!("strconv.ParseInt: parsing {last:?}: invalid syntax");
                last.parse::<i64>().map(Value::from).map_err(invalid)
            }
            Self::Bytes => parse_bytes(last).map(Value::from),
            Self::Text => Ok(json!(last)),
            Self::List => Ok(json!(words)),
            Self::Pools => words.iter().map(|word| pool(word)).collect::<Result<Vec<_>, _>>().map(Value::Array),
            Self::Map => Ok(words.iter().map(|word| pair(word)).map(|(name, value)| (name, json!(value))).collect()),
            Self::Switches => entries(words, |value| match value {
                "" => Ok(json!(true)),
                value => parse_bool(value).map(Value::Bool),
            }),
            Self::Ulimits => entries(words, limits),
            Self::Runtimes => entries(words, |path| Ok(json!({ "path": path }))),
            Self::NetworkOptions => {
                let mut drivers = Map::new();
                for word in words {
                    let (driver, option) = word.split_once('=').unwrap_or((word, ""));
                    let Some((name, value)) = option.split_once('=') else {
                        return Err(format!("invalid key value pair format for --default-network-opt: {word}"));
                    };
                    let options = drivers.entry(driver).or_insert_with(|| json!({}));
                    options[name] = json!(value);
                }
                Ok(Value::Object(drivers))
            }
            Self::Object => Err("only the configuration file has this option".to_owned()),
        }
    }

    /// Converts a value of the configuration file to the same JSON value. The error names the expected type.
    pub(crate) fn read_file(self, value: &Value) -> Result<Value, &'static str> {
        let plain = || match value {
            Value::String(text) => Some(text.clone()),
            Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
            _ => None,
        };
        match (self, value) {
            (_, Value::Null) => Ok(Value::Null),
            (Self::Switch, Value::Bool(_)) | (Self::Text, Value::String(_)) => Ok(value.clone()),
            (Self::Number, Value::Number(number)) if number.is_i64() => Ok(value.clone()),
            (Self::Number, Value::Number(_)) => Err("a whole number"),
            (Self::Switch, _) => Err("true or false"),
            (Self::Number, _) => Err("a number"),
            (Self::Text, _) => Err("a string"),
            (Self::Bytes, _) => {
                let bytes = plain().and_then(|text| parse_bytes(&text).ok());
                bytes.map(Value::from).ok_or("a number of bytes, such as \"64m\"")
            }
            (Self::List, Value::String(one)) => Ok(json!([one])),
            (Self::List, Value::Array(many)) if many.iter().all(Value::is_string) => Ok(value.clone()),
            (Self::List, _) => Err("a list of strings"),
            (Self::Pools, Value::Array(_)) | (Self::Object | Self::Runtimes, Value::Object(_)) => Ok(value.clone()),
            (Self::Pools, _) => Err("a list of pools, each with base and size"),
            (Self::Map, Value::Object(map)) => texts(map),
            (Self::Switches, Value::Object(map)) if map.values().all(Value::is_boolean) => Ok(value.clone()),
            (Self::Switches, _) => Err("an object of true and false"),
            (Self::NetworkOptions, Value::Object(drivers)) => {
                let driver =
                    |(name, options): (&String, &Value)| Some((name.clone(), texts(options.as_object()?).ok()?));
                let options: Option<Map<_, _>> = drivers.iter().map(driver).collect();
                options.map(Value::Object).ok_or("an object of options for each driver")
            }
            (Self::Ulimits, Value::Object(map)) => {
                let limit = |(name, limit): (&String, &Value)| Some((name.clone(), limit_of_file(limit.as_object()?)?));
                let limits: Option<Map<_, _>> = map.iter().map(limit).collect();
                limits.map(Value::Object).ok_or("an object of limits, each with Soft and Hard")
            }
            (Self::Map | Self::NetworkOptions | Self::Ulimits | Self::Runtimes | Self::Object, _) => Err("an object"),
        }
    }
}

/// Accepts numbers and booleans as text, because many people write `"max-file": 3`.
fn texts(map: &Map<String, Value>) -> Result<Value, &'static str> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(json!(text)),
        Value::Number(_) | Value::Bool(_) => Some(json!(value.to_string())),
        _ => None,
    };
    let texts: Option<Map<_, _>> = map.iter().map(|(name, value)| Some((name.clone(), text(value)?))).collect();
    texts.map(Value::Object).ok_or("an object of strings")
}

/// Go ignores case in field names.
fn limit_of_file(limit: &Map<String, Value>) -> Option<Value> {
    let number = |wanted: &str| match limit.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)) {
        Some((_, value)) => value.as_i64(),
        None => Some(0),
    };
    Some(json!({ "soft": number("soft")?, "hard": number("hard")? }))
}

/// `1024` or `1024:2048`
fn limits(text: &str) -> Result<Value, String> {
    let number =
        |text: &str| text.parse::<i64>().map_err(|_| format!("strconv.ParseInt: parsing {text:?}: invalid syntax"));
    let (soft, hard) = text.split_once(':').unwrap_or((text, text));
    let limit = Ulimit { name: String::new(), hard: number(hard)?, soft: number(soft)? };
    limit.check()?;
    Ok(json!({ "soft": limit.soft, "hard": limit.hard }))
}

fn pool(text: &str) -> Result<Value, String> {
    let mut pool = Map::new();
    for field in text.split(',') {
        match field.split_once('=') {
            Some(("base", base)) => pool.insert("base".to_owned(), json!(base)),
            Some(("size", size)) => {
                let size: u8 = size.parse().map_err(|_| format!("invalid size value: {size}"))?;
                pool.insert("size".to_owned(), json!(size))
            }
            Some((name, _)) => return Err(format!("unexpected key '{name}' in '{field}'")),
            None => return Err(format!("invalid field '{field}' must be a key=value pair")),
        };
    }
    Ok(Value::Object(pool))
}

fn pair(word: &str) -> (String, String) {
    let (name, value) = word.split_once('=').unwrap_or((word, ""));
    (name.to_owned(), value.to_owned())
}

fn entries(words: &[String], read: impl Fn(&str) -> Result<Value, String>) -> Result<Value, String> {
    let entry = |word: &String| {
        let (name, value) = pair(word);
        Ok((name, read(&value)?))
    };
    words.iter().map(entry).collect::<Result<Map<_, _>, String>>().map(Value::Object)
}

/// Fails with the text of Go's `strconv.ParseBool`.
fn parse_bool(text: &str) -> Result<bool, String> {
    parse_go_bool(text).ok_or_else(|| format!("strconv.ParseBool: parsing {text:?}: invalid syntax"))
}

/// Formats a value as Go does with `%v`, for dockerd's error texts.
pub(crate) fn as_go_prints(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::Array(list) => format!("[{}]", list.iter().map(as_go_prints).collect::<Vec<_>>().join(" ")),
        Value::Object(map) => {
            let entries: Vec<String> =
                map.iter().map(|(name, value)| format!("{name}:{}", as_go_prints(value))).collect();
            format!("map[{}]", entries.join(" "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flag(form: ValueType, words: &[&str]) -> Result<Value, String> {
        form.read_flag(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn a_flag_and_the_file_give_the_same_value() {
        for (form, words, file) in [
            (ValueType::Switch, vec!["true", "F"], json!(false)),
            (ValueType::Number, vec!["1400"], json!(1400)),
            (ValueType::Bytes, vec!["64M"], json!("64m")),
            (ValueType::Bytes, vec!["1.5k"], json!(1536)),
            (ValueType::Text, vec!["a", "b"], json!("b")),
            (ValueType::List, vec!["a"], json!("a")),
            (ValueType::Map, vec!["max-file=3", "mode=a=b"], json!({ "max-file": 3, "mode": "a=b" })),
            (ValueType::Switches, vec!["cdi", "x=false"], json!({ "cdi": true, "x": false })),
            (ValueType::Pools, vec!["base=10.9.0.0/16,size=24"], json!([{ "base": "10.9.0.0/16", "size": 24 }])),
            (ValueType::Ulimits, vec!["nofile=1:2"], json!({ "nofile": { "Name": "nofile", "Soft": 1, "hard": 2 } })),
            (ValueType::NetworkOptions, vec!["bridge=mtu=1400"], json!({ "bridge": { "mtu": "1400" } })),
            (ValueType::Runtimes, vec!["x=/bin/x"], json!({ "x": { "path": "/bin/x" } })),
        ] {
            assert_eq!(flag(form, &words).unwrap(), form.read_file(&file).unwrap(), "{form:?}");
        }
    }

    #[test]
    fn wrong_values_are_errors() {
        let bool = "strconv.ParseBool: parsing \"maybe\": invalid syntax";
        assert_eq!(flag(ValueType::Switch, &["maybe"]).unwrap_err(), bool);
        assert!(flag(ValueType::Pools, &["10.9.0.0/16"]).is_err());
        let above = "ulimit soft limit must be less than or equal to hard limit: ";
        assert_eq!(flag(ValueType::Ulimits, &["nofile=2:1"]).unwrap_err(), format!("{above}2 > 1"));
        assert_eq!(
            flag(ValueType::Ulimits, &["core=-1:1"]).unwrap_err(),
            format!("{above}soft: -1 (unlimited), hard: 1")
        );
        assert!(flag(ValueType::Ulimits, &["core=1:-1"]).is_ok());
        assert!(flag(ValueType::NetworkOptions, &["bridge=mtu"]).is_err());
        assert_eq!(ValueType::Switch.read_file(&json!("true")), Err("true or false"));
        assert_eq!(ValueType::List.read_file(&json!([1])), Err("a list of strings"));
        assert!(ValueType::Bytes.read_file(&json!("64 apples")).is_err());
    }
}
