//! The fixture of the deploy tests: a test cluster, and project folders whose Compose files are deployed on that
//! cluster.

use std::collections::BTreeSet;
use std::path::PathBuf;

use skep_e2e::shell::Shell;
use skep_e2e::{Lab, Ran};

/// `skep deploy` with a short monitor period, for scripts.
pub(crate) const DEPLOY: &str = "skep deploy --monitor 500ms";

/// Starts a swarm whose hosts have the images `busybox` and `skep/whoami`. Returns `None` on dockerd.
pub(crate) fn swarm(managers: u8, workers: u8) -> Option<Shell> {
    let shell = Shell::of(Lab::swarm(managers, workers))?;
    shell.lab.give_busybox();
    Some(shell)
}

/// A folder below the shell's own. Its name is the stack's.
pub(crate) struct Project<'a> {
    pub(crate) shell: &'a Shell,
    pub(crate) name: &'a str,
}

impl<'a> Project<'a> {
    /// Makes the folder, with `compose` as its `compose.yaml`.
    pub(crate) fn new(shell: &'a Shell, name: &'a str, compose: &str) -> Self {
        let project = Self { shell, name };
        project.write("compose.yaml", compose);
        project
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.shell.folder.path().join(self.name).join(file)
    }

    /// Writes a file, and makes its folders.
    pub(crate) fn write(&self, file: &str, text: &str) {
        let path = self.path(file);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("the folder is made");
        std::fs::write(path, text).expect("the file is written");
    }

    /// Replaces a text, which the file must have.
    #[track_caller]
    pub(crate) fn edit(&self, file: &str, old: &str, new: &str) {
        let text = std::fs::read_to_string(self.path(file)).expect("the file exists");
        assert!(text.contains(old), "{file} has no {old:?}");
        self.write(file, &text.replace(old, new));
    }

    /// Runs a script of [`Shell`] in the folder.
    pub(crate) fn sh(&self, script: &str) -> Ran {
        self.shell.sh(&format!("cd {}; {script}", self.name))
    }

    /// Runs a script that must end with this code. Returns its standard error, then its standard output.
    #[track_caller]
    pub(crate) fn exits(&self, code: i32, script: &str) -> String {
        let ran = self.sh(script);
        let output = ran.stderr + &ran.stdout;
        assert!(ran.code == code, "`{script}` exited {}, not {code}:\n{output}", ran.code);
        output
    }

    /// Runs [`DEPLOY`], which must end with this code, and returns all its output.
    #[track_caller]
    pub(crate) fn deploy(&self, code: i32) -> String {
        self.exits(code, DEPLOY)
    }

    /// Ids of the tasks that a service, named as in the file, is meant to run.
    #[track_caller]
    pub(crate) fn tasks(&self, service: &str) -> BTreeSet<String> {
        let listed = self.sh(&format!("docker service ps -q -f desired-state=running {}_{service}", self.name));
        listed.ok().lines().map(str::to_owned).collect()
    }

    /// Runs a script in a container of a service, on whichever host has one, and returns its output.
    #[track_caller]
    pub(crate) fn inside(&self, service: &str, script: &str) -> String {
        let lab = &self.shell.lab;
        let label = format!("label=com.docker.swarm.service.name={}_{service}", self.name);
        let mut containers = Vec::new();
        for host in 1..=lab.size() {
            let listed = lab.docker_words(host, &["ps", "--format", "{{.Names}}", "-f", &label]).stdout;
            containers.extend(listed.lines().map(|name| (host, name.to_owned())));
        }
        // A replaced task may still be stopping. A container's name ends with the id of its task.
        if containers.len() > 1 {
            let tasks = self.tasks(service);
            containers.retain(|(_, name)| tasks.iter().any(|id| name.contains(id)));
        }
        let (host, container) = containers.pop().expect("a container of the service runs");
        lab.docker_words(host, &["exec", &container, "sh", "-c", script]).ok()
    }
}

/// Fails unless the output has all these texts.
#[track_caller]
pub(crate) fn has(output: &str, texts: &[&str]) {
    for text in texts {
        assert!(output.contains(text), "expected {text:?} in:\n{output}");
    }
}
