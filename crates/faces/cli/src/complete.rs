//! Completes the names of objects in a shell, by asking the daemon.

use std::collections::BTreeSet;
use std::time::Duration;

use clap_complete::{ArgValueCandidates, CompletionCandidate};
use serde::de::DeserializeOwned;
use skep_api::backup::SnapshotList;
use skep_api::node::Node;
use skep_compose::Options;
use skep_model::monitoring::overview::{BlobRow, RevisionRow, StackDetail, StackRow, VolumeRow, each};
use skep_model::monitoring::timeline::TimelineEntry;
use skep_model::text::plain;

use crate::api::{Api, block_on, escaped, snapshots_path};
use crate::context::Daemon;
use crate::disk::{self, Disk};

/// The command line that is being completed.
struct Line(String);

impl Line {
    fn current() -> Self {
        // bash splits words at these two.
        Self(Vec::from_iter(std::env::args()).join(" ").replace(" : ", ":").replace(" @ ", "@").replace('=', " "))
    }

    fn flag(&self, names: &[&str]) -> Option<String> {
        self.0.split_whitespace().skip_while(|word| !names.contains(word)).nth(1).map(str::to_owned)
    }

    fn has(&self, word: &str) -> bool {
        self.0.split_whitespace().any(|other| other == word)
    }
}

/// A shell waits for it, and an error just means no names.
pub(crate) fn ask(names: impl AsyncFnOnce(Api) -> anyhow::Result<Vec<String>>) -> Vec<CompletionCandidate> {
    let line = Line::current();
    let daemon = Daemon { host: line.flag(&["-H", "--host"]), context: line.flag(&["-c", "--context"]) };
    let found = block_on(async { tokio::time::timeout(Duration::from_secs(3), names(Api::of(&daemon)?)).await? });
    found.into_iter().flatten().map(Into::into).collect()
}

/// The name of each item of a list.
pub(crate) fn names<T: DeserializeOwned + 'static>(path: &'static str, name: fn(T) -> String) -> ArgValueCandidates {
    ArgValueCandidates::new(move || {
        ask(async |api| Ok(api.get::<Vec<T>>(path).await?.into_iter().map(|item| plain(&name(item))).collect()))
    })
}

pub(crate) fn nodes() -> ArgValueCandidates {
    names("/nodes", |node: Node| node.description.hostname)
}

pub(crate) fn volumes() -> ArgValueCandidates {
    names("/skep/volumes", |volume: VolumeRow| volume.name)
}

pub(crate) fn deployed_stacks() -> ArgValueCandidates {
    names("/skep/stacks", |stack: StackRow| stack.name)
}

/// Path of the stack that the line names, or else of the folder's.
async fn stack_on_line(api: &Api) -> anyhow::Result<String> {
    let stacks: Vec<StackRow> = api.get("/skep/stacks").await?;
    let line = Line::current();
    let mut words = line.0.split_whitespace().skip_while(|word| !["stack", "rollback"].contains(word)).skip(1);
    let name = words.find(|word| stacks.iter().any(|stack| stack.name == *word));
    let options = Options {
        name: name.map(str::to_owned).or(line.flag(&["-p", "--stack", "--project-name"])),
        ..Options::in_folder(&disk::working_directory()?)
    };
    let name = options.name.clone().map_or_else(|| skep_compose::project_name(&Disk::default(), &options), Ok)?;
    Ok(format!("/skep/stacks/{}", escaped(&name)))
}

pub(crate) fn variables() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        ask(async |api| {
            let list: skep_api::stack::VariableList =
                api.get(&format!("{}/variables", stack_on_line(&api).await?)).await?;
            Ok(list.variables.iter().map(|row| plain(&row.name)).collect())
        })
    })
}

pub(crate) fn previews() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        ask(async |api| {
            let list: skep_model::monitoring::overview::PreviewList =
                api.get(&(stack_on_line(&api).await? + "/previews")).await?;
            Ok(list.previews.iter().map(|row| plain(&row.name)).collect())
        })
    })
}

pub(crate) fn revisions() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        ask(async |api| {
            let history: Vec<RevisionRow> = api.get(&(stack_on_line(&api).await? + "/history")).await?;
            Ok(history.iter().rev().map(|revision| revision.number.to_string()).collect())
        })
    })
}

pub(crate) fn services_of_stack() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        ask(async |api| {
            let detail: StackDetail = api.get(&stack_on_line(&api).await?).await?;
            Ok(detail.services.iter().map(|member| plain(&member.short_name)).collect())
        })
    })
}

/// The profiles of the project in the working directory, or in the file of `-f`.
pub(crate) fn profiles() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        let file = Line::current().flag(&["-f", "--file"]).filter(|file| file != "-");
        let profiles = disk::profiles(file).unwrap_or_default();
        profiles.iter().map(|profile| plain(profile).into()).collect()
    })
}

/// The secrets, or the configs if the line is about them.
pub(crate) fn blobs() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        ask(async |api| {
            let path = if Line::current().0.contains(" config set ") { "/skep/configs" } else { "/skep/secrets" };
            Ok(api.get::<Vec<BlobRow>>(path).await?.iter().map(|blob| plain(&blob.name)).collect())
        })
    })
}

/// The stacks that have volumes.
pub(crate) fn stacks() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        ask(async |api| {
            let volumes: Vec<VolumeRow> = api.get("/skep/volumes").await?;
            let stacks = BTreeSet::from_iter(volumes.iter().map(|volume| plain(&volume.stack)));
            Ok(stacks.into_iter().filter(|stack| !stack.is_empty()).collect())
        })
    })
}

/// The snapshots of the volume or the stack on the line, or else all.
pub(crate) fn snapshots() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        ask(async |api| {
            let line = Line::current();
            let known: Vec<VolumeRow> = api.get("/skep/volumes").await?;
            let stack = line.flag(&["--stack"]);
            let named = known.into_iter().map(|volume| volume.name).filter(|name| stack.is_none() && line.has(name));
            let path = snapshots_path(&Vec::from_iter(named), stack.as_deref());
            let found: SnapshotList = api.get(&path).await?;
            Ok(found.snapshots.iter().map(|snapshot| plain(&format!("{:.8}", snapshot.id))).collect())
        })
    })
}

pub(crate) fn tasks() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        ask(async |api| {
            let overview = crate::listing::overview(&api).await?;
            let tasks = each(&overview.tasks).map(|(_, task)| task);
            let names =
                tasks.flat_map(|task| task.containers.iter().map(|container| &container.name).chain([&task.name]));
            Ok(names.map(|name| plain(name)).collect())
        })
    })
}

/// The stacks, services, nodes and volumes that the timeline has lately named.
pub(crate) fn subjects() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        ask(async |api| {
            let entries: Vec<TimelineEntry> =
                api.get("/skep/timeline?kind=deploy,service,host,volume,backup&limit=2000").await?;
            Ok(BTreeSet::from_iter(entries.into_iter().map(|entry| entry.subject)).into_iter().collect())
        })
    })
}
