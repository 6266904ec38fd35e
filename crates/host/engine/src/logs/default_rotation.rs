//! The size limit that a new container's `json-file` log gets unless its options name one.
//!
//! The limit is written into the container's settings when it is created. So `docker inspect` shows it, and containers
//! that an earlier release created keep every line.

use skep_model::container::LogConfig;

/// The same as the defaults of the driver `local`.
const MAX_SIZE: &str = "20m";
const MAX_FILE: &str = "5";
/// Value of `max-size` for a single file without a limit.
const UNLIMITED: &str = "unlimited";

/// Call this after the daemon's options have been merged in.
pub(crate) fn limit_by_default(log: &mut LogConfig) {
    if log.driver != "json-file" {
        return;
    }
    let options = &mut log.config;
    match options.get("max-size").map(String::as_str) {
        // Stored in Docker's form, which earlier releases read, too.
        Some(UNLIMITED) => options.retain(|name, _| !super::options::FILE.contains(&name.as_str())),
        Some(_) => {}
        None => {
            options.insert("max-size".to_owned(), MAX_SIZE.to_owned());
            options.entry("max-file".to_owned()).or_insert_with(|| MAX_FILE.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completed(driver: &str, options: &[(&str, &str)]) -> String {
        let config = options.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let mut log = LogConfig { driver: driver.to_owned(), config };
        limit_by_default(&mut log);
        log.config.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_log_without_a_size_gets_five_files_of_20_megabytes() {
        assert_eq!(completed("json-file", &[]), "max-file=5 max-size=20m");
        assert_eq!(completed("json-file", &[("max-file", "2")]), "max-file=2 max-size=20m");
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
