//! A swarm that serves the Kubernetes API, and the clients that talk to it.

use std::io::Write;
use std::ops::Deref;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::Value;
use skep_e2e::shell::Shell;
use skep_e2e::{LATER, Lab, Ran, eventually};

/// Every host has the images `busybox` and `skep/whoami`. In the scripts of [`Shell`], `kubectl` and `helm` talk to the
/// first manager as an admin.
pub(crate) struct Cluster {
    shell: Shell,
}

impl Deref for Cluster {
    type Target = Shell;

    fn deref(&self) -> &Shell {
        &self.shell
    }
}

/// The folder of the clients, which has them in `bin`.
pub(crate) fn tools() -> PathBuf {
    std::env::var_os("SKEP_KUBE_TOOLS").expect("SKEP_KUBE_TOOLS names the folder with bin/kubectl: run ./test").into()
}

impl Cluster {
    pub(crate) fn new(managers: u8, workers: u8) -> Self {
        Self::of(Lab::swarm(managers, workers))
    }

    /// Switches the API on in a swarm.
    pub(crate) fn of(lab: Lab) -> Self {
        lab.give_busybox();
        let mut shell = Shell::of(lab).expect("dockerd has no Kubernetes API: leave out binary(kubernetes)");
        let home = shell.folder.path().display().to_string();
        shell.export("HOME", &home);
        shell.export("KUBECONFIG", &format!("{home}/kubeconfig"));
        shell.export("PATH", &format!("{}/bin:{}", tools().display(), std::env::var("PATH").expect("a PATH")));
        shell.export("NO_PROXY", "*");
        shell.sh("skep settings set kubernetes.enabled=true; umask 077; skep kubeconfig --name admin >kubeconfig").ok();
        let cluster = Self { shell };
        eventually(LATER, "the API answers", || cluster.kubectl(&["get", "--raw", "/readyz"]).code == 0);
        cluster
    }

    /// Prepares a `kubectl` command without running it, for `Following`.
    pub(crate) fn command(&self, words: &[&str]) -> Command {
        let mut command = self.script(r#"exec kubectl "$@""#);
        command.arg("kubectl").args(words).stdin(Stdio::null());
        command
    }

    pub(crate) fn kubectl(&self, words: &[&str]) -> Ran {
        Ran::new(format!("kubectl {}", words.join(" ")), self.command(words).output().expect("sh runs"))
    }

    pub(crate) fn kubectl_with_input(&self, words: &[&str], input: &str) -> Ran {
        let mut command = self.command(words);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("sh runs");
        child.stdin.take().expect("piped").write_all(input.as_bytes()).expect("kubectl reads its input");
        Ran::new(format!("kubectl {}", words.join(" ")), child.wait_with_output().expect("kubectl ends"))
    }

    pub(crate) fn try_apply(&self, yaml: &str) -> Ran {
        self.kubectl_with_input(&["apply", "-f", "-"], yaml)
    }

    /// Applies manifests that must be accepted, and returns kubectl's output.
    #[track_caller]
    pub(crate) fn apply(&self, yaml: &str) -> String {
        self.try_apply(yaml).ok()
    }

    fn try_get(&self, what: &str, format: &str) -> Ran {
        self.kubectl(&Vec::from_iter(["get", "-o", format].into_iter().chain(what.split_whitespace())))
    }

    /// `get("pod web -n shop", "{.status.phase}")`.
    #[track_caller]
    pub(crate) fn get(&self, what: &str, jsonpath: &str) -> String {
        self.try_get(what, &format!("jsonpath={jsonpath}")).ok()
    }

    #[track_caller]
    pub(crate) fn json(&self, what: &str) -> Value {
        serde_json::from_str(&self.try_get(what, "json").ok()).expect("kubectl prints JSON")
    }

    /// Waits until [`Self::get`] returns `wanted`. The object need not exist yet.
    #[track_caller]
    pub(crate) fn await_value(&self, what: &str, jsonpath: &str, wanted: &str) {
        let mut last = String::new();
        eventually(LATER, &format!("{jsonpath} of {what} is {wanted:?}"), || {
            let ran = self.try_get(what, &format!("jsonpath={jsonpath}"));
            let is_reached = ran.code == 0 && ran.stdout.trim_end() == wanted;
            let output = ran.stdout + &ran.stderr;
            if !is_reached && output != last {
                eprintln!("waiting for {wanted:?} in {what}: {output:.600}");
            }
            last = output;
            is_reached
        });
    }

    /// Runs a shell script in a pod. `pod` may have flags: `deploy/web -n shop -c main`.
    pub(crate) fn exec(&self, pod: &str, script: &str) -> Ran {
        let words = ["exec"].into_iter().chain(pod.split_whitespace()).chain(["--", "sh", "-c", script]);
        self.kubectl(&Vec::from_iter(words))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let state = self.kubectl(&["get", "pods,events", "-A", "-o", "wide", "--request-timeout=5s"]);
            eprintln!("--- pods and events\n{}{}", state.stdout, state.stderr);
        }
    }
}
