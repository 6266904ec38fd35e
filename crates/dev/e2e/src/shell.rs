//! Runs a test's shell scripts in a temporary folder. In those scripts, the commands `docker` and `skep` talk to the
//! test cluster.

use std::process::Command;

use crate::{LATER, Lab, Ran, eventually, skep_binary};

pub struct Shell {
    pub lab: Lab,
    pub folder: tempfile::TempDir,
    /// A folder in memory, and so not on the hosts' disk. Scripts find it as `$OTHER_DISK`.
    other_disk: tempfile::TempDir,
    variables: Vec<(String, String)>,
}

impl Shell {
    /// Returns `None` on dockerd.
    pub fn of(lab: Lab) -> Option<Self> {
        (!lab.is_dockerd()).then(|| Self {
            lab,
            folder: tempfile::tempdir().expect("a temporary folder"),
            other_disk: tempfile::tempdir_in("/dev/shm").expect("a temporary folder"),
            variables: Vec::new(),
        })
    }

    pub fn export(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// A script for this machine, in which `docker` and `skep` talk to the first host. `$NODE1` and so on are
    /// the hosts, `$HOST1` their sockets, and `get` is a curl that takes every name for `$TO`, or the first host.
    pub fn script(&self, script: &str) -> Command {
        const FUNCTIONS: &str = r#"skep() { "$SKEP" "$@"; }
            get() { curl -sS -m 20 --noproxy '*' --connect-to "::${TO:-$NODE1}:" "$@"; }"#;
        let mut command = Command::new("sh");
        command.args(["-ec", &format!("{FUNCTIONS}\n{script}")]).current_dir(&self.folder).env_remove("DOCKER_CONTEXT");
        command.env("DOCKER_HOST", format!("unix://{}", self.lab.socket(1))).env("SKEP", skep_binary());
        command.env("PATH", self.lab.clients.path()).env("OTHER_DISK", self.other_disk.path());
        command.envs(self.variables.clone()).env("LAB", self.lab.name()).env("MACHINE", self.lab.machine_address());
        command.envs((1..=self.lab.size()).map(|node| (format!("NODE{node}"), self.lab.address(node))));
        command.envs(
            (1..=self.lab.size()).map(|node| (format!("HOST{node}"), format!("unix://{}", self.lab.socket(node)))),
        );
        command
    }

    pub fn sh(&self, script: &str) -> Ran {
        Ran::new(script.to_owned(), self.script(script).output().expect("sh runs"))
    }

    /// Starts a script on a host, in a new folder, and does not wait for it.
    pub fn serve(&self, host: usize, folder: &str, script: &str) {
        self.write(&format!("{folder}.sh"), script);
        let start = format!("cd $PWD/{folder}; setsid sh -e ../{folder}.sh </dev/null >../{folder}.log 2>&1 &");
        self.sh(&format!("mkdir {folder}; skep lab exec --name $LAB node{host} -- sh -c \"{start}\"")).ok();
    }

    /// Starts HAProxy on a host, with these lines in a `listen` section. It logs each request to `NAME.log`.
    pub fn serve_haproxy(&self, host: usize, name: &str, lines: &[&str]) {
        let start = "global\nlog stdout format raw local0\nlisten main\nmode http\nlog global\noption httplog";
        let timeouts = "timeout connect 10s\ntimeout client 60s\ntimeout server 60s";
        self.write(&format!("{name}.cfg"), &format!("{start}\n{timeouts}\n{}\n", lines.join("\n")));
        self.serve(host, name, &format!("exec haproxy -W -db -f ../{name}.cfg"));
        self.soon(&format!("cat {name}.log"), "Loading success");
    }

    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.folder.path().join(name), text).expect("the file is written");
    }

    #[track_caller]
    pub fn says(&self, script: &str, text: &str) {
        let ran = self.sh(script);
        assert!(ran.stdout.contains(text) || ran.stderr.contains(text), "expected {text:?}: {ran:#?}");
    }

    /// Runs a script that changes an object, as [`Lab::change`] does: again if the leader wrote to it meanwhile.
    #[track_caller]
    pub fn change(&self, script: &str) {
        eventually(LATER, "the change", || self.sh(script).has_changed());
    }

    /// Repeats the script until its output has `text`.
    #[track_caller]
    pub fn soon(&self, script: &str, text: &str) {
        let mut last = String::new();
        eventually(LATER, &format!("`{script}` says {text:?}"), || {
            let ran = self.sh(script);
            let output = ran.stdout + &ran.stderr;
            if output != last && !output.contains(text) {
                eprintln!("waiting for {text:?}: {output:.600}");
            }
            last = output;
            last.contains(text)
        });
    }
}
