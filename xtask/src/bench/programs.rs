//! Checks that the external programs which the benchmarks need are installed, so that a missing program is reported
//! before anything is built.

use anyhow::ensure;

use super::Part;

/// Programs, each with the place that it comes from.
fn needed_by(part: Part) -> &'static [(&'static str, &'static str)] {
    const IPERF: (&str, &str) = ("iperf3", "apt install iperf3");
    const NGINX: (&str, &str) = ("nginx", "apt install nginx-light");
    const HAPROXY: (&str, &str) = ("haproxy", "apt install haproxy");
    match part {
        Part::Engine => &[("docker-registry", "apt install docker-registry")],
        Part::Http => &[
            ("traefik", "conda-forge has it"),
            ("caddy", "apt install caddy"),
            NGINX,
            HAPROXY,
            ("h2load", "apt install nghttp2-client"),
            ("ab", "apt install apache2-utils"),
        ],
        Part::Overlays => &[IPERF, ("wrk", "apt install wrk")],
        Part::Auto => &[IPERF],
        Part::Drops => &[("node", "apt install nodejs")],
        Part::Network => &[("wrk", "apt install wrk"), NGINX, HAPROXY, IPERF],
        Part::Dashboard | Part::Scale => &[("chromium", "./test installs it"), ("node", "./test installs it")],
        Part::Volumes => &[
            ("rsync", "apt install rsync"),
            ("restic", "conda-forge has a current one"),
            ("weed", "conda-forge's seaweedfs"),
            ("sshd", "apt install openssh-server"),
        ],
        _ => &[],
    }
}

/// Whether a folder of `search_path`, which has the form of `PATH`, has the program.
pub(super) fn is_in(search_path: &str, program: &str) -> bool {
    std::env::split_paths(search_path).any(|folder| folder.join(program).exists())
}

pub(super) fn check(parts: &[Part], search_path: &str) -> anyhow::Result<()> {
    let mut missing = Vec::from_iter(
        (parts.iter().flat_map(|part| needed_by(*part)))
            .filter(|(program, _)| !is_in(search_path, program))
            .map(|(program, source)| format!("{program} ({source})")),
    );
    missing.sort();
    missing.dedup();
    ensure!(missing.is_empty(), "the PATH lacks {}. Install them, or name other parts", missing.join(", "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_missing_program_is_named_once() {
        let folder = tempfile::tempdir().unwrap();
        for program in ["restic", "weed", "sshd"] {
            std::fs::write(folder.path().join(program), "").unwrap();
        }
        let search_path = folder.path().to_str().unwrap();
        assert_eq!(
            check(&[Part::Overlays, Part::Volumes, Part::Auto], search_path).unwrap_err().to_string(),
            "the PATH lacks iperf3 (apt install iperf3), rsync (apt install rsync), wrk (apt install wrk). \
             Install them, or name other parts"
        );
        check(&[Part::Services], search_path).unwrap();
    }
}
