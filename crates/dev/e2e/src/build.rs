//! A test helper that writes a build context to disk, and runs `docker build` on it with BuildKit or with the classic
//! protocol.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Lab, Ran};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// `POST /build`, as with `DOCKER_BUILDKIT=0` and the SDKs.
    Classic,
    /// gRPC, by the plugin buildx.
    BuildKit,
}

/// Has the files `f`, `d/a.txt`, `d/b.md`, `d/s/c.txt`, and `t.tgz` with `d` in it.
pub struct Context<'a> {
    pub lab: &'a Lab,
    pub protocol: Protocol,
    /// The host that builds, counted from 1.
    pub node: usize,
    folder: tempfile::TempDir,
}

/// Runs a test by each protocol, on a host with `busybox`. dockerd's classic builder lacks much of the language.
pub fn by_both_protocols(test: impl Fn(&Context<'_>)) {
    let lab = Lab::host(&[]);
    test(&Context::buildkit(&lab));
    if !lab.is_dockerd() {
        assert_eq!(lab.api("POST", "/build/prune?all=1", &serde_json::Value::Null).0, 200);
        test(&Context::new(&lab, Protocol::Classic));
    }
}

impl<'a> Context<'a> {
    pub fn new(lab: &'a Lab, protocol: Protocol) -> Self {
        let context = Self { lab, protocol, node: 1, folder: tempfile::tempdir().expect("a folder") };
        for file in ["f", "d/a.txt", "d/b.md", "d/s/c.txt"] {
            context.write(file, &format!("text of {file}\n"));
        }
        context.shell("tar czf t.tgz d");
        // The client's own settings stay apart from the user's. `./test` names a plugin that it had to install.
        let plugins = std::env::var("SKEP_E2E_PLUGINS").into_iter();
        let plugins = plugins.chain(std::env::var("HOME").map(|home| format!("{home}/.docker/cli-plugins")));
        let config = serde_json::json!({ "cliPluginsExtraDirs": plugins.collect::<Vec<_>>() });
        context.write("../client/config.json", &config.to_string());
        context
    }

    /// A context for `docker buildx`, which must be installed.
    pub fn buildkit(lab: &'a Lab) -> Self {
        let context = Self::new(lab, Protocol::BuildKit);
        assert_eq!(context.docker("buildx version").code, 0, "buildx is missing: ./test installs it");
        context
    }

    pub fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.folder.path().join("context").join(name)
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().expect("a parent")).expect("a folder");
        fs::write(self.path(name), text).expect("a file");
    }

    /// Runs a script in the context's directory on this machine.
    #[track_caller]
    pub fn shell(&self, script: &str) -> String {
        let output = Command::new("sh").args(["-ec", script]).current_dir(self.path("")).output().expect("sh runs");
        Ran::new(script.to_owned(), output).ok()
    }

    /// Prepares `docker …` in the context's directory. The line is split at spaces.
    pub fn command(&self, line: &str) -> Command {
        let mut command = self.lab.docker_command(self.node, &line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(self.path("")).env("DOCKER_CONFIG", self.path("../client"));
        command.env("DOCKER_BUILDKIT", if self.protocol == Protocol::Classic { "0" } else { "1" });
        command
    }

    pub fn docker(&self, line: &str) -> Ran {
        Ran::new(format!("docker {line} ({:?})", self.protocol), self.command(line).output().expect("docker runs"))
    }

    /// Builds the image `built`. `stdout` has the whole output.
    pub fn build(&self, dockerfile: &str, flags: &str) -> Ran {
        self.write("Dockerfile", dockerfile);
        let ran = self.docker(&format!("build -t built {flags} ."));
        Ran { stdout: format!("{}{}", ran.stdout, ran.stderr), ..ran }
    }

    /// Builds these instructions after `FROM busybox`.
    pub fn on_busybox(&self, instructions: &str, flags: &str) -> Ran {
        self.build(&format!("FROM busybox\n{instructions}"), flags)
    }

    /// Runs a script in the image `built`, and returns the words of its output.
    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        let output =
            self.lab.docker_words(self.node, &["run", "--rm", "--net=none", "built", "sh", "-ec", script]).ok();
        output.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[track_caller]
    pub fn inspect(&self, format: &str) -> String {
        self.lab.docker_words(self.node, &["image", "inspect", "-f", format, "built"]).ok()
    }
}

/// An instruction that writes another text to `/stamp` whenever it really runs.
pub const STAMP: &str = "RUN cat /proc/sys/kernel/random/uuid >>/stamp";
