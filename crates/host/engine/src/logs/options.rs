//! Validation and meaning of `--log-opt`.
//!
//! The checks and error texts are those of moby 20.10. The names of all options, and the options that all drivers
//! share, are checked when a container is created. The other values are checked when the container starts.
//!
//! Every option is either applied or refused. `mode=non-blocking` has no effect on a log file, because the daemon
//! writes the file at its own pace anyway.

use std::collections::BTreeMap;

use skep_model::containers::container::LogConfig;
use skep_model::size::parse_size;

use super::default_rotation::{FILE, with_default_limit};
use super::fluentd::{self, Fluentd};
use super::gelf::{self, Gelf};
use super::journald::Journald;
use super::remote::{Format, Target};
use super::server::{Address, Delivery};
use super::syslog::{self, Syslog};
use super::{Rotation, parse_bool, tag};
use crate::container::ContainerRecord;
use crate::error::{EngineError, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Driver {
    JsonFile,
    Local,
    Syslog,
    Journald,
    Gelf,
    Fluentd,
    None,
}

/// Options of all drivers (moby `builtInLogOpts`). Those for the cache only matter to drivers that keep no log.
const SHARED: [&str; 6] =
    ["mode", "max-buffer-size", "cache-disabled", "cache-max-size", "cache-max-file", "cache-compress"];
/// Options that add attributes to every line.
const ATTRIBUTES: [&str; 5] = ["labels", "labels-regex", "env", "env-regex", "tag"];
const SYSLOG: [&str; 3] = ["syslog-address", "syslog-facility", "syslog-format"];
const SYSLOG_TLS: [&str; 4] = ["syslog-tls-ca-cert", "syslog-tls-cert", "syslog-tls-key", "syslog-tls-skip-verify"];
/// moby `defaultRingMaxSize`.
const BUFFER_BYTES: usize = 1_000_000;

impl Driver {
    fn named(name: &str) -> Result<Self> {
        match name {
            "" | "json-file" => Ok(Self::JsonFile),
            "local" => Ok(Self::Local),
            "syslog" => Ok(Self::Syslog),
            "journald" => Ok(Self::Journald),
            "gelf" => Ok(Self::Gelf),
            "fluentd" => Ok(Self::Fluentd),
            "none" => Ok(Self::None),
            other => Err(EngineError::Invalid(format!(
                "error looking up logging plugin {other}: plugin {other:?} not found"
            ))),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::JsonFile => "json-file",
            Self::Local => "local",
            Self::Syslog => "syslog",
            Self::Journald => "journald",
            Self::Gelf => "gelf",
            Self::Fluentd => "fluentd",
            Self::None => "none",
        }
    }

    fn takes(self, option: &str) -> bool {
        match self {
            Self::JsonFile | Self::Local => FILE.contains(&option) || ATTRIBUTES.contains(&option),
            Self::Syslog => SYSLOG.contains(&option) || SYSLOG_TLS.contains(&option) || ATTRIBUTES.contains(&option),
            Self::Journald => ATTRIBUTES.contains(&option),
            Self::Gelf => gelf::OPTIONS.contains(&option) || ATTRIBUTES.contains(&option),
            Self::Fluentd => fluentd::OPTIONS.contains(&option) || ATTRIBUTES.contains(&option),
            Self::None => true,
        }
    }
}

/// Checks what can be known before there is a container (moby `ValidateLogOpts`).
///
/// # Errors
///
/// A missing driver, an option that it does not know, or an invalid mode or buffer size.
pub(crate) fn check(config: &LogConfig) -> Result<()> {
    let options = &config.config;
    if config.driver == "none" {
        return Ok(());
    }
    let invalid = |text: String| Err(EngineError::Invalid(text));
    let mode = options.get("mode").map_or("", String::as_str);
    if !matches!(mode, "" | "blocking" | "non-blocking") {
        return invalid(format!("logger: logging mode not supported: {mode}"));
    }
    if let Some(size) = options.get("max-buffer-size") {
        if mode != "non-blocking" {
            return invalid("logger: max-buffer-size option is only supported with 'mode=non-blocking'".to_owned());
        }
        if let Err(error) = parse_size(size, 1024.0) {
            return invalid(format!("error parsing option max-buffer-size: {error}"));
        }
    }
    let driver = Driver::named(&config.driver)?;
    if let Some(unknown) = options.keys().find(|key| !SHARED.contains(&key.as_str()) && !driver.takes(key)) {
        return invalid(match driver {
            Driver::Local => format!("unknown log opt '{unknown}' for log driver local"),
            _ => format!("unknown log opt '{unknown}' for {} log driver", driver.name()),
        });
    }
    let parsed = match driver {
        Driver::Syslog => syslog(options).map(drop),
        Driver::Gelf => gelf::parse(options).map(drop),
        Driver::Fluentd => fluentd::parse(options).map(drop),
        _ => Ok(()),
    };
    parsed.map_err(EngineError::Invalid)?;
    match options.get("cache-disabled") {
        Some(text) if !text.is_empty() && parse_bool(text).is_err() => {
            invalid(format!("invalid value for option cache-disabled: {text}"))
        }
        _ => Ok(()),
    }
}

/// Returns whether `docker logs` can read the log.
pub(crate) fn readable(config: &LogConfig) -> bool {
    config.driver != "none" && keeps(config)
}

/// Returns whether a log file is kept here. Logs that are sent elsewhere have one, too (Docker's "dual logging"),
/// unless it is turned off.
fn keeps(config: &LogConfig) -> bool {
    let elsewhere = matches!(config.driver.as_str(), "syslog" | "journald" | "gelf" | "fluentd");
    !elsewhere || config.config.get("cache-disabled").is_none_or(|text| parse_bool(text) != Ok(true))
}

/// Settings of a container's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    /// Limits of the log file; `None` if there is none.
    pub(crate) rotation: Option<Rotation>,
    pub(crate) remote: Option<Target>,
    /// Added to every line.
    pub(crate) attributes: BTreeMap<String, String>,
}

/// Parses the values of the options; `None` means that no log is kept.
///
/// # Errors
///
/// An invalid value, in the words of the failed start.
pub(crate) fn settings(record: &ContainerRecord) -> Result<Option<Settings>> {
    let config = &record.host_config.log_config;
    let read = || -> std::result::Result<Option<Settings>, String> {
        let options = &config.config;
        let driver = Driver::named(&config.driver).map_err(|e| e.to_string())?;
        let rotation = match driver {
            Driver::None => return Ok(None),
            Driver::JsonFile if record.has_default_log_limit => {
                let disk = std::path::Path::new(&record.log_path).parent().and_then(|it| rustix::fs::statvfs(it).ok());
                let disk_bytes = disk.map_or(0, |disk| disk.f_blocks.saturating_mul(disk.f_frsize));
                Some(json_file(&with_default_limit(options, disk_bytes))?)
            }
            Driver::JsonFile => Some(json_file(options)?),
            Driver::Local => Some(local(options, "")?),
            _ if !keeps(config) => None,
            _ => Some(local(options, "cache-")?),
        };
        let mut attributes = attributes(record, options)?;
        let template = options.get("tag").map_or("", String::as_str);
        let tag = tag::expand(template, record)?;
        // Without the option `tag`, only remote logs have one.
        let remote_tag = if template.is_empty() { record.id.short() } else { &tag };
        let mut delivery = Delivery::default();
        let mut buffer_bytes = BUFFER_BYTES;
        let (address, format) = match driver {
            Driver::Gelf => {
                let (address, encoding, retries) = gelf::parse(options)?;
                delivery = retries;
                (address, Format::Gelf(Gelf::new(encoding, record, remote_tag, &attributes)))
            }
            Driver::Fluentd => {
                let parsed = fluentd::parse(options)?;
                (delivery, buffer_bytes) = (parsed.delivery, parsed.buffer_bytes);
                (parsed.address.clone(), Format::Fluentd(Fluentd::new(&parsed, record, remote_tag, &attributes)))
            }
            Driver::Syslog => {
                let (address, facility, style) = syslog(options)?;
                let hostname = nix::unistd::gethostname().map(|h| h.to_string_lossy().into_owned()).unwrap_or_default();
                let is_tls = matches!(address, Address::Tls(..));
                (address, Format::Syslog(Syslog { facility, style, tag: remote_tag.to_owned(), hostname, is_tls }))
            }
            Driver::Journald => (Address::Journal, Format::Journald(Journald::new(record, remote_tag, &attributes))),
            Driver::JsonFile | Driver::Local | Driver::None => {
                if !tag.is_empty() {
                    attributes.insert("tag".to_owned(), tag);
                }
                return Ok(Some(Settings { rotation, attributes, remote: None }));
            }
        };
        let limit_bytes = match options.get("max-buffer-size") {
            Some(size) => usize::try_from(parse_size(size, 1024.0)?).unwrap_or(usize::MAX),
            None => buffer_bytes,
        };
        let drops = delivery.lazy || options.get("mode").is_some_and(|mode| mode == "non-blocking");
        Ok(Some(Settings {
            rotation,
            attributes,
            remote: Some(Target { address, format, delivery, limit_bytes, drops }),
        }))
    };
    read().map_err(|why| EngineError::Internal(format!("failed to initialize logging driver: {why}")))
}

fn syslog(options: &BTreeMap<String, String>) -> std::result::Result<(Address, u8, syslog::Style), String> {
    let option = |name: &str| options.get(name).map_or("", String::as_str);
    let address = syslog::server(options)?;
    Ok((address, syslog::facility(option("syslog-facility"))?, syslog::style(option("syslog-format"))?))
}

fn json_file(options: &BTreeMap<String, String>) -> std::result::Result<Rotation, String> {
    let mut rotation = Rotation { max_bytes: None, max_files: 1, compress: false };
    if let Some(size) = options.get("max-size") {
        match parse_size(size, 1000.0)? {
            0 => return Err("max-size must be a positive number".to_owned()),
            bytes => rotation.max_bytes = Some(bytes),
        }
    }
    if let Some(count) = options.get("max-file") {
        rotation.max_files = usize::try_from(parse_int(count)?)
            .ok()
            .filter(|n| *n > 0)
            .ok_or_else(|| "max-file cannot be less than 1".to_owned())?;
    }
    if let Some(compress) = options.get("compress") {
        rotation.compress = parse_bool(compress)?;
        if rotation.compress && (rotation.max_files == 1 || rotation.max_bytes.is_none()) {
            return Err("compress cannot be true when max-file is less than 2 or max-size is not set".to_owned());
        }
    }
    Ok(rotation)
}

/// `prefix` is `cache-` for the file that is kept in addition to a remote log.
fn local(options: &BTreeMap<String, String>, prefix: &str) -> std::result::Result<Rotation, String> {
    let option = |name: &str| options.get(&format!("{prefix}{name}"));
    let mut rotation = Rotation { max_bytes: Some(20_000_000), max_files: 5, compress: true };
    if let Some(size) = option("max-size") {
        let bytes = parse_size(size, 1000.0).map_err(|e| format!("invalid value for max-size: {size}: {e}"))?;
        rotation.max_bytes = Some(bytes);
    }
    if let Some(count) = option("max-file") {
        let number = parse_int(count).map_err(|e| format!("invalid value for max-file: {count}: {e}"))?;
        rotation.max_files = usize::try_from(number).map_err(|_| "max file count cannot be less than 0".to_owned())?;
    }
    if let Some(compress) = option("compress") {
        rotation.compress = parse_bool(compress).map_err(|e| format!("error reading compress log option: {e}"))?;
    }
    if rotation.compress && rotation.max_files <= 1 {
        return Err("compression cannot be enabled when max file count is 1".to_owned());
    }
    Ok(rotation)
}

/// Labels and variables of the container that the options name.
fn attributes(
    record: &ContainerRecord,
    options: &BTreeMap<String, String>,
) -> std::result::Result<BTreeMap<String, String>, String> {
    let mut found = BTreeMap::new();
    let env: BTreeMap<String, String> = record
        .config
        .env
        .iter()
        .filter_map(|e| e.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    for (from, option) in [(&record.config.labels, "labels"), (&env, "env")] {
        let named = options.get(option).into_iter().flat_map(|names| names.split(','));
        found.extend(named.filter_map(|name| Some((name.to_owned(), from.get(name)?.clone()))));
        if let Some(pattern) = options.get(&format!("{option}-regex")).filter(|p| !p.is_empty()) {
            let pattern = regex::Regex::new(pattern).map_err(|e| format!("error parsing regexp: {e}"))?;
            let matching = from.iter().filter(|(name, _)| pattern.is_match(name));
            found.extend(matching.map(|(name, value)| (name.clone(), value.clone())));
        }
    }
    Ok(found)
}

fn parse_int(text: &str) -> std::result::Result<i64, String> {
    text.parse().map_err(|_| format!("strconv.Atoi: parsing {text:?}: invalid syntax"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn sizes_are_parsed_as_in_go_units() {
        for (text, bytes) in
            [("10k", 10_000), ("1.5 MB", 1_500_000), ("1kib", 1000), ("7", 7), ("0b", 0), ("2G", 2_000_000_000)]
        {
            assert_eq!(parse_size(text, 1000.0), Ok(bytes), "{text}");
        }
        assert_eq!(parse_size("1m", 1024.0), Ok(1 << 20));
        for bad in ["", "x", "-1", "1x", "1 0", "1  k", ".5k", "1.2.3", "1kk"] {
            assert_eq!(parse_size(bad, 1000.0), Err(format!("invalid size: '{bad}'")), "{bad}");
        }
    }

    #[test]
    fn log_options_configure_the_rotation() {
        let json = |pairs: &[(&str, &str)]| json_file(&options(pairs));
        assert_eq!(json(&[]), Ok(Rotation { max_bytes: None, max_files: 1, compress: false }));
        let all = [("max-size", "1m"), ("max-file", "3"), ("compress", "true")];
        assert_eq!(json(&all), Ok(Rotation { max_bytes: Some(1_000_000), max_files: 3, compress: true }));
        assert_eq!(json(&[("max-size", "0")]), Err("max-size must be a positive number".to_owned()));
        assert_eq!(json(&[("max-file", "0")]), Err("max-file cannot be less than 1".to_owned()));
        let local = |pairs: &[(&str, &str)]| local(&options(pairs), "");
        assert_eq!(local(&[]), Ok(Rotation { max_bytes: Some(20_000_000), max_files: 5, compress: true }));
        assert_eq!(
            local(&[("max-file", "1")]),
            Err("compression cannot be enabled when max file count is 1".to_owned())
        );
    }

    #[test]
    fn the_driver_local_adds_the_same_attributes_as_json_file() {
        for driver in ["json-file", "local"] {
            let mut record = ContainerRecord::named("box");
            record.config.labels = options(&[("team", "shop"), ("tier", "web"), ("other", "x")]);
            record.config.env = ["A=1", "B=2", "C=3"].map(str::to_owned).to_vec();
            let config =
                [("tag", "{{.Name}}"), ("labels", "team"), ("labels-regex", "^ti"), ("env", "A"), ("env-regex", "^B")];
            record.host_config.log_config = LogConfig { driver: driver.to_owned(), config: options(&config) };
            check(&record.host_config.log_config).unwrap();
            let expected = options(&[("tag", "box"), ("team", "shop"), ("tier", "web"), ("A", "1"), ("B", "2")]);
            assert_eq!(settings(&record).unwrap().unwrap().attributes, expected, "{driver}");
        }
    }

    proptest::proptest! {
        #[test]
        fn options_are_parsed_without_a_panic(
            driver in proptest::sample::select(&skep_model::containers::container::LOG_DRIVERS[..]),
            key in proptest::sample::select(
                [&SHARED[..], &FILE, &ATTRIBUTES, &SYSLOG, &SYSLOG_TLS, &gelf::OPTIONS, &fluentd::OPTIONS].concat(),
            ),
            value in r"(tcp://|unix://|\{\{|\}\}|\.Name|-?[0-9]{1,20}|[.:\[\]éphs\n]){0,5}",
        ) {
            let mut record = ContainerRecord::named("box");
            let options = [("gelf-address".to_owned(), "udp://a:1".to_owned()), (key.to_owned(), value)];
            let config = options.into_iter().skip(usize::from(driver != "gelf")).collect();
            record.host_config.log_config = LogConfig { driver: driver.to_owned(), config };
            let _ = (check(&record.host_config.log_config), settings(&record));
        }
    }
}
