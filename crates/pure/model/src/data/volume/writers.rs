//! Decides whether a standalone container (`docker run`) and a task may write to the same data (ADR 0022).
//!
//! A container that runs a *tool*, such as `tar` or a shell, may write while the task runs. A container that runs a
//! second *server* may not. [`PlainWriter::clash`] makes this distinction in one place, for the start of containers and
//! of tasks, for `skep explain` and for deploys.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::mounts::is_within;
use crate::containers::reference::Reference;
use crate::services::service::ServiceSpec;
use crate::services::task::ContainerSpec;
use crate::{Labels, NodeId};

/// Label of a plain container: volumes and folders, separated by commas, that it may mount whatever tasks do.
pub const UNGUARDED_LABEL: &str = "skep.volume.unguarded";
const SHELLS: [&str; 5] = ["sh", "ash", "bash", "dash", "zsh"];

/// A volume's home, as every host is told of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeNote {
    pub node: NodeId,
    /// The node's hostname.
    pub host: String,
    /// The folder of the host, if the volume only stands for one.
    pub folder: Option<String>,
    /// The services that write to it, unless they have no task.
    pub writers: Vec<TaskWriter>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskWriter {
    pub service: String,
    /// The program of each container of its tasks.
    pub programs: Vec<Program>,
}

/// The program of a container, reduced so that other versions and options of one server are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// Last part of the image's name, without its tag.
    pub image: String,
    /// Hash of the command, which may hold a password. `None` without a command, and for an interactive shell.
    pub command: Option<String>,
}

/// A container that belongs to no task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlainWriter {
    pub name: String,
    /// Its project, if Compose made it.
    pub project: Option<String>,
    pub has_restart_policy: bool,
    pub program: Program,
    /// True if it runs its image's own command.
    pub runs_default: bool,
    /// Names of the volumes and paths of the host that it can write to, without those in [`UNGUARDED_LABEL`].
    pub written: BTreeSet<String>,
}

/// A plain container that would be a second server on a service's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clash<'a> {
    pub container: &'a str,
    pub service: &'a str,
    /// The container's mount that reaches the data.
    pub source: &'a str,
    /// The reason why it is no tool.
    sign: &'static str,
}

impl HomeNote {
    /// The source by which containers mount the data of the volume `name`.
    pub fn data<'a>(&'a self, name: &'a str) -> &'a str {
        self.folder.as_deref().unwrap_or(name)
    }

    /// Finds a container that keeps the tasks of `service` from the volume `name`.
    pub fn obstacle<'a>(
        &'a self,
        name: &str,
        service: &str,
        running: impl IntoIterator<Item = &'a PlainWriter>,
    ) -> Option<Clash<'a>> {
        let task = self.writers.iter().find(|task| task.service == service)?;
        running.into_iter().find_map(|plain| plain.clash(self.data(name), task))
    }
}

impl TaskWriter {
    pub fn of(spec: &ServiceSpec) -> Self {
        let program = |container: &ContainerSpec| Program::new(&container.image, &container.command, &container.args);
        Self { service: spec.name.clone(), programs: spec.task.containers().map(program).collect() }
    }
}

impl Program {
    /// `entrypoint` is empty unless it replaces the image's.
    pub fn new(image: &str, entrypoint: &[String], arguments: &[String]) -> Self {
        let name = image.parse::<Reference>().map_or_else(|_| image.to_owned(), |reference| reference.name());
        let words = Vec::from_iter(entrypoint.iter().chain(arguments).map(String::as_str));
        let telling = telling_words(&words);
        let command = (!telling.is_empty()).then(|| hex::encode(&Sha256::digest(telling.join("\0"))[..4]));
        Self { image: last_part(&name).to_owned(), command }
    }
}

/// The words that tell one program from another: those before the first option, or a shell with its script.
fn telling_words<'a>(words: &'a [&'a str]) -> &'a [&'a str] {
    match words {
        [shell] if is_shell(shell) => &[],
        [shell, ..] if is_shell(shell) => words,
        _ => &words[..words.iter().take_while(|word| !word.starts_with('-')).count()],
    }
}

/// Whether a container with its image's entrypoint and these arguments runs the image's own program. `default` is the
/// image's `CMD`. By the convention of images, arguments that begin with an option go to that program.
pub fn is_default_command(arguments: &[String], default: &[String]) -> bool {
    let [arguments, default] = [arguments, default].map(|words| Vec::from_iter(words.iter().map(String::as_str)));
    match arguments[..] {
        [shell] if is_shell(shell) => false,
        [option, ..] if option.starts_with('-') => true,
        _ => telling_words(&arguments) == telling_words(&default),
    }
}

fn is_shell(program: &str) -> bool {
    SHELLS.contains(&last_part(program))
}

fn last_part(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, last)| last)
}

/// Whether a container's labels exempt its mount of `source`.
pub fn is_unguarded(labels: &Labels, source: &str) -> bool {
    labels.get(UNGUARDED_LABEL).is_some_and(|sources| sources.split(',').any(|named| named.trim() == source))
}

/// Names the source of a mount in a sentence.
pub fn described(source: &str) -> String {
    let noun = if source.starts_with('/') { "folder" } else { "volume" };
    format!("the {noun} {source}")
}

impl PlainWriter {
    /// Whether this container and the service's tasks exclude each other on `data`, a volume or a folder.
    pub fn clash<'a>(&'a self, data: &str, task: &'a TaskWriter) -> Option<Clash<'a>> {
        let is_twin = self.is_twin_of(task);
        // Monitors and file managers mount a folder above the data, often `/`.
        let reaches = |source: &&String| is_within(source, data) || (is_twin && is_within(data, source));
        let source = self.written.iter().find(reaches)?;
        let sign = if self.project.is_some() {
            "Compose made it"
        } else if self.has_restart_policy {
            "it has a restart policy"
        } else if is_twin {
            "it runs the service's image as a server"
        } else {
            return None;
        };
        Some(Clash { container: &self.name, service: &task.service, source, sign })
    }

    /// Whether it runs the service's image, with the service's command or the image's own.
    pub fn is_twin_of(&self, task: &TaskWriter) -> bool {
        let has_command_of = |other: &Program| other.command.is_some() && other.command == self.program.command;
        let mut same_image = task.programs.iter().filter(|other| other.image == self.program.image);
        same_image.any(|other| self.runs_default || has_command_of(other))
    }

    /// Whether it counts as a server for some service, whatever that service's command is.
    pub fn looks_like_server(&self) -> bool {
        self.project.is_some() || self.has_restart_policy || self.runs_default
    }
}

impl Clash<'_> {
    /// The error for the container, when the service was first.
    pub fn refusal(&self) -> String {
        let Self { container, service, source, sign } = self;
        format!(
            "the service {service} writes to {}, and the container {container} would be a second writer ({sign}). Run \
             commands with `skep run` or `docker exec`, mount the data read-only, or stop the service first. \
             If both can write safely, give the container the label {UNGUARDED_LABEL}={source}",
            described(source)
        )
    }

    /// The reason why the service cannot start, when the container on `host` was first.
    pub fn reason_to_wait(&self, host: &str) -> String {
        let Self { container, service, source, .. } = self;
        format!(
            "the container {container} on {host} writes to {}, and {service} would be a second writer. Run `docker \
             stop {container}` there. If both can write safely, create the container again with the label \
             {UNGUARDED_LABEL}={source}",
            described(source)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn task(command: &str) -> TaskWriter {
        TaskWriter { service: "db".into(), programs: vec![Program::new("postgres:16", &[], &words(command))] }
    }

    fn plain(image: &str, command: &str, source: &str) -> PlainWriter {
        PlainWriter {
            program: Program::new(image, &[], &words(command)),
            runs_default: is_default_command(&words(command), &words("postgres")),
            written: [source.to_owned()].into(),
            ..PlainWriter::default()
        }
    }

    #[test]
    fn tools_run_beside_a_task_and_its_own_server_does_not() {
        for (of_task, image, command, is_server) in [
            ("", "busybox", "tar -cf - /d", false),
            ("", "postgres:16", "bash", false),
            ("", "postgres:16", "pg_controldata /d", false),
            ("sh -c serve", "postgres:16", "sh -c ls", false),
            ("python app.py", "postgres:16", "python manage.py check", false),
            ("", "postgres:17", "postgres", true),
            ("", "mirror.example/library/postgres", "postgres -p 5433", true),
            ("", "postgres", "-c fsync=off", true),
            ("sh -c serve", "postgres", "sh -c serve", true),
            ("patroni --verbose", "postgres", "patroni", true),
        ] {
            let clashes = plain(image, command, "data").clash("data", &task(of_task)).is_some();
            assert_eq!(clashes, is_server, "{image} {command}");
        }
    }

    #[test]
    fn a_folder_above_the_data_counts_only_for_the_services_own_program() {
        let clashes = |image, source| {
            let standing = PlainWriter { has_restart_policy: true, ..plain(image, "postgres", source) };
            standing.clash("/srv/db", &task("")).is_some()
        };
        assert!(clashes("files", "/srv/db") && clashes("files", "/srv/db/wal") && clashes("postgres", "/srv"));
        assert!(!clashes("files", "/srv") && !clashes("postgres", "/srv/db2"));
    }
}
