//! Dockerfile instructions of `docker import --change` and `docker commit --change`.

use skep_model::containers::container::ContainerConfig;

use super::Result;
use super::error::ImageError;

/// Applies instructions in order, and fails at the first invalid one.
pub(super) fn apply(config: &mut ContainerConfig, changes: &[String]) -> Result<()> {
    let mut changed = serde_json::json!(config);
    skep_build::config::apply_changes(&mut changed, changes).map_err(|error| ImageError::Invalid(error.message))?;
    *config = serde_json::from_value(changed).map_err(|error| ImageError::Invalid(error.to_string()))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(changes: &[&str]) -> Result<ContainerConfig> {
        let mut config = ContainerConfig::default();
        apply(&mut config, &changes.iter().map(|&c| c.to_owned()).collect::<Vec<_>>())?;
        Ok(config)
    }

    #[test]
    fn instructions_change_the_config() {
        let config = changed(&[
            "CMD [\"httpd\", \"-f\"]",
            "ENTRYPOINT run it",
            "ENV A=1 B=\"x y\"",
            "env A=2",
            "ENV OLD some words",
            "ENV PATH=/$A",
            "EXPOSE 80 53/udp 8000-8001",
            "WORKDIR /srv",
            "WORKDIR www",
            "USER bee:hive",
            "LABEL a.b=c",
            "VOLUME [\"/data\"]",
            "VOLUME /log /tmp",
            "STOPSIGNAL SIGINT",
            "HEALTHCHECK --interval=5s --retries=2 CMD true",
        ])
        .unwrap();
        assert_eq!(config.cmd.unwrap().0, ["httpd", "-f"]);
        assert_eq!(config.entrypoint.unwrap().0, ["/bin/sh", "-c", "run it"]);
        assert_eq!(config.env, ["A=2", "B=x y", "OLD=some words", "PATH=/2"]);
        assert_eq!(config.exposed_ports.keys().collect::<Vec<_>>(), ["53/udp", "80/tcp", "8000/tcp", "8001/tcp"]);
        assert_eq!(config.working_dir, "/srv/www");
        assert_eq!(config.user, "bee:hive");
        assert_eq!(config.labels["a.b"], "c");
        assert_eq!(config.volumes.unwrap().keys().collect::<Vec<_>>(), ["/data", "/log", "/tmp"]);
        assert_eq!(config.stop_signal, "SIGINT");
        let health = config.healthcheck.unwrap();
        assert_eq!((health.interval, health.retries), (5_000_000_000, 2));
        assert_eq!(health.test, ["CMD-SHELL", "true"]);
    }

    #[test]
    fn triggers_are_added_and_an_entrypoint_drops_the_earlier_command() {
        let mut config = changed(&["CMD old"]).unwrap();
        apply(&mut config, &["ONBUILD RUN a", "ONBUILD COPY . /", "ENTRYPOINT new"].map(str::to_owned)).unwrap();
        assert_eq!(config.on_build, ["RUN a", "COPY . /"]);
        assert_eq!(config.cmd, None);
    }

    #[test]
    fn bad_instructions_are_refused() {
        for (change, text) in [
            ("RUN x", "run is not a valid change command"),
            ("ENV", "ENV requires at least one argument"),
            ("ENV A=1 B", "can't find = in \"B\""),
            ("EXPOSE 70000", "invalid containerPort: 70000"),
        ] {
            let error = changed(&[change]).unwrap_err().to_string();
            assert!(error.contains(text), "{error}");
        }
    }
}
