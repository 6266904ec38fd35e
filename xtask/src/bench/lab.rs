//! Starts and controls a *lab* for a benchmark. A lab is a test cluster on this machine, whose hosts are made of Linux
//! namespaces (`skep lab`).

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, bail};
use serde_json::Value;

use super::Figures;
use super::api::{Api, filter};

/// A lab that is removed when the value is dropped.
pub(super) struct Lab<'a> {
    pub(super) skep: &'a Path,
    pub(super) name: &'static str,
    pub(super) hosts: Vec<Host>,
}

pub(super) struct Host {
    pub(super) name: String,
    pub(super) socket: String,
    pub(super) address: String,
}

impl Drop for Lab<'_> {
    fn drop(&mut self) {
        let _ = Command::new(self.skep).args(["lab", "down", "--name", self.name]).output();
    }
}

impl<'a> Lab<'a> {
    pub(super) fn up(
        skep: &'a Path,
        name: &'static str,
        daemon: Option<&str>,
        managers: usize,
        workers: usize,
    ) -> anyhow::Result<Self> {
        let [managers, workers] = [managers, workers].map(|count| count.to_string());
        let mut flags = vec!["--managers", &managers, "--workers", &workers];
        flags.extend(daemon.into_iter().flat_map(|daemon| ["--daemon", daemon]));
        Self::with_flags(skep, name, &flags)
    }

    /// Runs `skep lab up` with these flags.
    pub(super) fn with_flags(skep: &'a Path, name: &'static str, flags: &[&str]) -> anyhow::Result<Self> {
        let _ = Command::new(skep).args(["lab", "down", "--name", name]).output();
        let mut command = Command::new(skep);
        command.args(["lab", "up", "--isolated", "--name", name]).args(flags);
        let output = command.output()?;
        if !output.status.success() {
            bail!("lab up: {}", String::from_utf8_lossy(&output.stderr));
        }
        let mut lab = Self { skep, name, hosts: Vec::new() };
        let listed = Command::new(skep).args(["lab", "ls", "--name", name, "--format", "json"]).output()?;
        for host in serde_json::from_slice::<Vec<Value>>(&listed.stdout)? {
            let text = |key: &str| host[key].as_str().unwrap_or_default().to_owned();
            let socket = text("docker_host").trim_start_matches("unix://").to_owned();
            lab.hosts.push(Host { name: text("name"), socket, address: text("address") });
        }
        Ok(lab)
    }

    /// Runs a subcommand of `skep lab` on this lab.
    pub(super) fn run(&self, subcommand: &str, args: &[&str]) -> anyhow::Result<String> {
        let output = Command::new(self.skep).args(["lab", subcommand, "--name", self.name]).args(args).output()?;
        if !output.status.success() {
            bail!("lab {subcommand}: {}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs a script on one host.
    pub(super) fn run_on(&self, host: usize, script: &str) -> anyhow::Result<()> {
        self.run("exec", &[&self.hosts[host].name, "--", "sh", "-ec", script]).map(drop)
    }

    /// Runs a script in a folder on the first host.
    pub(super) fn shell(&self, folder: &Path, script: &str) -> anyhow::Result<()> {
        let script = format!("cd \"$0\"; exec >/dev/null\n{script}");
        self.run("exec", &["node1", "--", "sh", "-ec", &script, &folder.to_string_lossy()]).map(drop).context(script)
    }

    /// Each step has the name of its figure, a script that prepares it, and the script that is timed.
    pub(super) fn time(
        &self,
        folder: &Path,
        prefix: &str,
        steps: &[(&str, &str, &str)],
        out: &mut Figures,
    ) -> anyhow::Result<()> {
        for (name, prepare, timed) in steps {
            self.shell(folder, &format!("{prepare}\nsync"))?;
            let begun = Instant::now();
            self.shell(folder, timed)?;
            out.entry(format!("{prefix}_{name}_s")).or_default().push(begun.elapsed().as_secs_f64());
        }
        Ok(())
    }

    pub(super) fn api(&self, host: usize) -> anyhow::Result<Api> {
        Api::open(&self.hosts[host].socket)
    }

    /// Returns the leading manager, as soon as the manager `asked` knows it.
    pub(super) fn leader(&self, asked: usize) -> anyhow::Result<usize> {
        let mut leader = None;
        self.api(asked)?.until(|api| {
            let nodes = api.call("GET", &format!("/nodes?{}", filter("role", "manager")), None)?;
            let leads = |n: &&Value| n["ManagerStatus"]["Leader"] == true;
            let node = nodes.as_array().into_iter().flatten().find(leads);
            let name = node.and_then(|n| n["Description"]["Hostname"].as_str());
            leader = self.hosts.iter().position(|h| Some(h.name.as_str()) == name);
            Ok(leader.is_some())
        })?;
        leader.context("no leader")
    }
}
