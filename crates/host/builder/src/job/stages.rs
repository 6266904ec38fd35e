//! Runs the stages of a Dockerfile build concurrently, and records each step in the image's history (`docker history`).
//! A step waits only for the stages whose files it reads.

use std::sync::Arc;

use futures_util::future::try_join_all;
use serde_json::{Value, json};
use skep_build::key;
use skep_build::plan::Plan;
use skep_build::source::Source;
use skep_model::Timestamp;
use tokio::sync::SetOnce;

use super::{Content, Job, Snapshot};
use crate::cache;
use crate::error::{Result, SourceFile, invalid};
use crate::progress::{Change, Task};

struct Stages<'a> {
    job: &'a Arc<Job>,
    plan: &'a Plan,
    file: &'a Arc<SourceFile>,
    /// Prefix of the steps' titles: the platform, if the build has several.
    label: String,
    results: Vec<SetOnce<Snapshot>>,
    numbers: Numbers,
}

/// Step numbers for the progress, counted once for the whole plan.
struct Numbers {
    /// For each stage, the number of steps before it.
    offsets: Vec<usize>,
    total: usize,
    /// For each stage and step, the number of steps up to it that BuildKit's clients show. Step 0 is `FROM`.
    shown: Vec<Vec<usize>>,
}

impl Numbers {
    fn of(plan: &Plan) -> Self {
        let mut numbers = Self { offsets: Vec::new(), total: 0, shown: Vec::new() };
        for stage in &plan.stages {
            numbers.offsets.push(numbers.total);
            numbers.total += 1 + stage.steps.len();
            let mut shown = vec![1];
            for step in &stage.steps {
                shown.push(shown[shown.len() - 1] + usize::from(step.action.is_some()));
            }
            numbers.shown.push(shown);
        }
        numbers
    }
}

impl Job {
    pub(super) async fn run_stages(
        self: &Arc<Self>,
        plan: &Plan,
        file: &Arc<SourceFile>,
        label: String,
    ) -> Result<Snapshot> {
        let results = vec![SetOnce::new(); plan.stages.len()];
        let stages = Stages { job: self, plan, file, label, results, numbers: Numbers::of(plan) };
        let mut results = try_join_all((0..plan.stages.len()).map(|index| stages.run(index))).await?;
        results.pop().ok_or_else(|| invalid("the plan has no stage"))
    }
}

impl Stages<'_> {
    async fn content(&self, source: &Source) -> Result<Content> {
        match source {
            Source::Stage(index) => Ok(Content::Layers(self.results[*index].wait().await.clone())),
            other => self.job.fetch(other).await,
        }
    }

    /// Starts the progress entry of a stage's step. Step 0 is `FROM`.
    fn start(&self, index: usize, step: usize) -> Task {
        let stage = &self.plan.stages[index];
        let shown = &self.numbers.shown[index];
        let (text, is_shown) =
            stage.steps[..step].last().map_or((&stage.text, true), |step| (&step.text, step.action.is_some()));
        let name = if self.plan.stages.len() > 1 { format!("{} ", stage.name) } else { String::new() };
        let title = format!("[{}{name}{}/{}] {text}", self.label, shown[step], shown[stage.steps.len()]);
        let number = self.numbers.offsets[index] + step + 1;
        let line = format!("Step {number}/{} : {text}", self.numbers.total);
        self.job.progress.start(if is_shown { title } else { String::new() }, Some((number, line)))
    }

    async fn run(&self, index: usize) -> Result<Snapshot> {
        let job = self.job;
        let stage = &self.plan.stages[index];
        let Content::Layers(mut snapshot) = self.content(&stage.base).await? else {
            return Err(invalid("the base of a stage must be an image"));
        };
        self.start(index, 0).finish(Ok(()))?;
        let epoch = job.request.number("build-arg:SOURCE_DATE_EPOCH")?.map(Timestamp::from_secs);
        let mut history = history_of(&snapshot);
        // A step without a layer has the time of the step before it, so that a cached build has the same id.
        let mut created = epoch.map_or(snapshot.image["created"].clone(), time);
        let mut is_cached = !stage.ignores_cache && job.has_cache();
        for (number, step) in (1..).zip(&stage.steps) {
            let at_step = |error: crate::error::BuildError| error.at(self.file, &step.lines);
            let sources =
                step.action.iter().flat_map(|action| action.inputs()).map(|input| self.content(&input.source));
            let inputs = try_join_all(sources.collect::<Vec<_>>()).await;
            let task = self.start(index, number);
            let mut entry = json!({ "created_by": step.history, "comment": "buildkit.dockerfile.v0" });
            if let Some(action) = &step.action {
                let work = async { job.step(stage, &step.text, action, &snapshot, inputs?, &task).await };
                let done = Box::pin(work).await.or_else(|error| task.finish(Err(at_step(error))))?;
                snapshot.layers =
                    job.images().lease_layers(&[snapshot.layers.layers(), done.layer.layers()].concat())?;
                snapshot.chain = key::hash(&(&snapshot.chain, &done.record.key, &done.record.layer));
                created = time(epoch.unwrap_or(done.record.created));
                is_cached = done.is_cached;
            } else {
                entry["empty_layer"] = true.into();
            }
            task.report(Change::Finished { is_cached, error: String::new() });
            entry["created"] = created.clone();
            history.push(entry);
        }
        if stage.has_own_time && epoch.is_none() {
            let key = job.host.scoped(key::hash(&(cache::CONFIG, &snapshot.chain, &stage.image, &history)));
            let is_anew = stage.ignores_cache;
            created = time(job.blocking(move |job| job.host.cache.first_use(&key, is_anew)).await?);
            let last_steps = history.iter_mut().rev().take(stage.steps.len());
            for entry in last_steps.take_while(|entry| entry["empty_layer"] == true) {
                entry["created"] = created.clone();
            }
        }
        snapshot.image = stage.image.clone();
        snapshot.image["created"] = created;
        snapshot.image["history"] = history.into();
        snapshot.image["rootfs"] = json!({ "type": "layers", "diff_ids": snapshot.layers.layers() });
        let _ = self.results[index].set(snapshot.clone());
        Ok(snapshot)
    }
}

fn time(time: Timestamp) -> Value {
    if time.is_zero() { json!("1970-01-01T00:00:00Z") } else { json!(time.to_string()) }
}

/// Returns a base image's history, padded so that every layer has an entry: some tools make images without a history.
fn history_of(base: &Snapshot) -> Vec<Value> {
    let mut history = base.image["history"].as_array().cloned().unwrap_or_default();
    let described = history.iter().filter(|entry| entry["empty_layer"] != true).count();
    history.extend(base.layers.layers().iter().skip(described).map(|_| json!({})));
    history
}
