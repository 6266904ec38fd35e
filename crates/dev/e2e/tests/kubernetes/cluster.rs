//! The fixture of the Kubernetes tests: a swarm that serves the Kubernetes API, and clients for that API. A real
//! Kubernetes can take the place of the swarm.

use std::io::Write;
use std::ops::Deref;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use skep_e2e::shell::Shell;
use skep_e2e::{LATER, Lab, Ran, eventually};

/// Every host has the image `busybox`, and in a swarm `skep/whoami`. In the scripts of [`Shell`], `kubectl` and `helm`
/// talk to the first manager as an admin.
pub(crate) struct Cluster {
    shell: Shell,
    pub(crate) is_skep: bool,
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

fn wants_kubelet() -> bool {
    std::env::var_os("SKEP_E2E_KUBELET").is_some_and(|value| !value.is_empty())
}

/// Returns a shell that has the clients. `SKEP_E2E_KUBECTL` names another kubectl.
fn clients(lab: Lab) -> Shell {
    lab.give_busybox();
    let mut shell = Shell::of(lab).expect("dockerd has no Kubernetes API: leave out binary(kubernetes)");
    let home = shell.folder.path().display().to_string();
    shell.export("HOME", &home);
    shell.export("KUBECONFIG", &format!("{home}/kubeconfig"));
    shell.export("PATH", &format!("{home}/bin:{}/bin:{}", tools().display(), std::env::var("PATH").expect("a PATH")));
    shell.export("NO_PROXY", "*");
    if std::env::var_os("SKEP_E2E_KUBECTL").is_some() {
        shell.sh(r#"mkdir bin; ln -s "$SKEP_E2E_KUBECTL" bin/kubectl; bin/kubectl version --client"#).ok();
    }
    shell
}

impl Cluster {
    pub(crate) fn new(managers: u8, workers: u8) -> Self {
        Self::of(Lab::swarm(managers, workers))
    }

    /// Switches the API on in a swarm.
    pub(crate) fn of(lab: Lab) -> Self {
        assert!(!wants_kubelet(), "this test needs skep: with SKEP_E2E_KUBELET, run only the tests in portable::");
        let shell = clients(lab);
        shell.sh("skep settings set kubernetes.enabled=true; umask 077; skep kubeconfig --name admin >kubeconfig").ok();
        let cluster = Self { shell, is_skep: true };
        eventually(LATER, "the API answers", || cluster.kubectl(&["get", "--raw", "/readyz"]).code == 0);
        cluster
    }

    /// Starts a swarm with one manager. With `SKEP_E2E_KUBELET` it starts a real Kubernetes of one node instead.
    pub(crate) fn portable(workers: u8) -> Self {
        if !wants_kubelet() {
            return Self::new(1, workers);
        }
        // The host's own daemon only converts the image.
        let mut shell = clients(Lab::hosts(1));
        // containerd has no default PATH. With this command the image also serves as the pause container.
        let import = ["import", "-c", "ENV PATH=/bin", "-c", r#"CMD ["sleep", "1d"]"#, "-", "busybox"];
        shell.lab.docker_with_input(1, &import, &skep_e2e::busybox_tar()).ok();
        shell.export("PROGRAMS", &tools().with_file_name("kube-peer/bin").to_string_lossy());
        shell.export("SCRIPT", concat!(env!("CARGO_MANIFEST_DIR"), "/../../../scripts/kubernetes/node.sh"));
        let start = r#"skep lab exec --name $LAB node1 -- env -C "$PWD" PATH="$PROGRAMS:$PATH" COMPLETE=1 \
            IMAGE=busybox:latest CGROUP=/skep-lab/$LAB/node1 unshare --mount sh -e "$SCRIPT""#;
        shell.sh(start).ok();
        Self { shell, is_skep: false }
    }

    /// Name of the last node. In a swarm with workers, that is not the host that kubectl talks to.
    pub(crate) fn last_node(&self) -> String {
        format!("node{}", self.lab.size())
    }

    /// Kills the last node's daemon or kubelet with SIGKILL. The node starts it again.
    pub(crate) fn kill_agent(&self) {
        if self.is_skep {
            self.lab.kill_daemon(self.lab.size());
        } else {
            self.lab.on(1, &["sh", "-c", "kill -9 $(cat /run/kubelet.pid)"]).ok();
        }
    }

    /// Limit of a wait. A kubelet looks at volumes only once a minute.
    pub(crate) fn patience(&self) -> Duration {
        if self.is_skep { LATER } else { LATER * 4 }
    }

    /// Waits until a workload such as `deploy/web` has all its new pods.
    #[track_caller]
    pub(crate) fn await_rollout(&self, workload: &str) {
        self.sh(&format!("kubectl rollout status --timeout 120s {workload}")).ok();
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
        eventually(self.patience(), &format!("{jsonpath} of {what} is {wanted:?}"), || {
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
            let logs = "for pod in $(kubectl get pods -o name --request-timeout=5s); do
                timeout 10 kubectl logs --all-containers --prefix --timestamps --tail 30 $pod || true; done";
            eprintln!("--- the end of the pods' logs\n{}", self.sh(logs).stdout);
        }
    }
}
