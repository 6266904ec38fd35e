//! The default size limit of a new container's `json-file` log. It applies if the container's log options set no limit.
//!
//! A flag in the container's stored record turns the limit on. Containers from an earlier release of skep lack the
//! flag, and keep every line. The limit is not added to the log options, because clients compare those options with
//! what they sent.

use std::collections::BTreeMap;

use skep_model::containers::container::LogConfig;

/// Options that rotate a log file.
pub(super) const FILE: [&str; 3] = ["max-size", "max-file", "compress"];
/// The same as the defaults of the driver `local`.
const MAX_MEGABYTES: u64 = 20;
const MAX_FILE: &str = "5";
/// On a small disk, a file has this share of it, so that all five have a hundredth.
const DISK_SHARE: u64 = 500;
/// Value of `max-size` for a single file without a limit.
const UNLIMITED: &str = "unlimited";

/// Returns true if a new container gets the limit. Call this after the daemon's options have been merged in.
pub(crate) fn choose_default_limit(log: &mut LogConfig) -> bool {
    if log.driver != "json-file" {
        return false;
    }
    let Some(size) = log.config.get("max-size") else { return true };
    if size == UNLIMITED {
        // Stored in Docker's form, which earlier releases read, too.
        log.config.retain(|name, _| !FILE.contains(&name.as_str()));
    }
    false
}

/// `disk_bytes` is 0 if the size of the disk is not known.
pub(super) fn with_default_limit(options: &BTreeMap<String, String>, disk_bytes: u64) -> BTreeMap<String, String> {
    let mut options = options.clone();
    let of_disk = (disk_bytes / DISK_SHARE / 1_000_000).clamp(1, MAX_MEGABYTES);
    options.insert("max-size".to_owned(), format!("{}m", if disk_bytes == 0 { MAX_MEGABYTES } else { of_disk }));
    options.entry("max-file".to_owned()).or_insert_with(|| MAX_FILE.to_owned());
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completed(driver: &str, options: &[(&str, &str)]) -> String {
        let config = options.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let mut log = LogConfig { driver: driver.to_owned(), config };
        if choose_default_limit(&mut log) {
            log.config = with_default_limit(&log.config, 0);
        }
        log.config.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_log_without_a_size_gets_five_files_of_20_megabytes() {
        assert_eq!(completed("json-file", &[]), "max-file=5 max-size=20m");
        assert_eq!(completed("json-file", &[("max-file", "2")]), "max-file=2 max-size=20m");
    }

    #[test]
    fn a_log_takes_a_hundredth_of_a_small_disk() {
        let size = |gigabytes: u64| with_default_limit(&BTreeMap::new(), gigabytes * 1_000_000_000)["max-size"].clone();
        assert_eq!([4, 10, 1000].map(size), ["8m", "20m", "20m"]);
    }

    #[test]
    fn a_given_size_and_other_drivers_are_left_as_they_are() {
        assert_eq!(completed("json-file", &[("max-size", "1g")]), "max-size=1g");
        assert_eq!(completed("journald", &[]), "");
    }

    #[test]
    fn an_unlimited_log_has_no_options_of_rotation() {
        let options = [("max-size", "unlimited"), ("max-file", "3"), ("compress", "true"), ("tag", "web")];
        assert_eq!(completed("json-file", &options), "tag=web");
    }
}
