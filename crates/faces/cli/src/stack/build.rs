//! Asks the daemon to build a Compose project's images, several at a time. The other nodes fetch the images from that
//! daemon, so no registry is needed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, bail};

use serde_json::{Value, json};
use skep_model::containers::reference::Reference;
use skep_model::monitoring::overview::Tone;
use skep_model::worker::images::BuildHost;
use skep_translate::{Build, Bundle, Context, Translation, Upload, UploadPart};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::display::{Display, FRAME, Form, Row};
use super::words::short_digests;
use super::{contents, context};
use crate::api::{Api, LOGINS, decode, on_node, query};
use crate::logins;
use crate::output::{Line, count, to_stderr};

/// Number of builds at a time. sshd allows ten sessions on a connection.
const PARALLEL_BUILDS: usize = 6;
/// Number of last lines that are shown of a failed build.
const KEPT_LINES: usize = 30;
/// Time after which a log gets the title of a step that prints nothing.
const QUICK_STEP_SECONDS: f64 = 1.0;
/// Limit of the secrets of one build, which travel in a header.
const MAX_SECRET_BYTES: usize = 128 << 10;
const CHUNK_BYTES: usize = 256 << 10;

enum News {
    Line(String),
    /// The image's id, and warnings.
    Ended(anyhow::Result<(String, Vec<String>)>),
}

/// Builds that differ only in the names of their result. They run once, so their services get one image.
struct Job {
    builds: Vec<Build>,
    row: Row,
    last_lines: VecDeque<String>,
    /// The title of the present step and its time, until the log has it.
    title: Option<(String, f64)>,
}

impl Job {
    /// Takes a line of the build in, and returns the lines for a log. A step that is quick and silent has none.
    fn learn(&mut self, line: String, now: f64) -> Vec<String> {
        if line == " ---> Using cache" {
            self.title = None;
            return Vec::new();
        }
        line.trim().clone_into(&mut self.row.text);
        self.last_lines.push_back(line.clone());
        self.last_lines.drain(..self.last_lines.len().saturating_sub(KEPT_LINES));
        if line.starts_with("Step ") && line.contains(" : ") {
            self.title = Some((line, now));
            return Vec::new();
        }
        self.overdue_title(f64::INFINITY).into_iter().chain([format!("{} | {line}", self.row.name)]).collect()
    }

    fn overdue_title(&mut self, now: f64) -> Option<String> {
        let (title, _) = self.title.take_if(|(_, since)| now - *since >= QUICK_STEP_SECONDS)?;
        Some(format!("{} | {title}", self.row.name))
    }
}

fn jobs(builds: &[Build]) -> Vec<Job> {
    let recipe = |build: &Build| Build {
        service: String::new(),
        image: String::new(),
        tags: Vec::new(),
        at: Default::default(),
        ..build.clone()
    };
    let mut jobs: Vec<Job> = Vec::new();
    for build in builds {
        match jobs.iter_mut().find(|job| recipe(&job.builds[0]) == recipe(build)) {
            Some(job) => {
                job.row.name += &format!(", {}", build.service);
                job.builds.push(build.clone());
            }
            None => jobs.push(Job {
                builds: vec![build.clone()],
                row: Row { name: build.service.clone(), tone: Tone::Idle, text: "waiting".to_owned() },
                last_lines: VecDeque::new(),
                title: None,
            }),
        }
    }
    jobs
}

/// Returns the next job that can start. A job waits for the earlier ones whose images are its contexts.
fn next_job(jobs: &[Job]) -> Option<usize> {
    let is_ready = |index: &usize| {
        let unfinished = jobs[..*index].iter().filter(|job| job.row.tone != Tone::Good).flat_map(|job| &job.builds);
        let mut needed = unfinished.map(|build| Context::Remote(format!("docker-image://{}", build.image)));
        let contexts = &jobs[*index].builds[0].additional_contexts;
        jobs[*index].row.tone == Tone::Idle && !needed.any(|image| contexts.values().any(|context| *context == image))
    };
    let running = jobs.iter().filter(|job| job.row.tone == Tone::Busy).count();
    (0..jobs.len()).find(is_ready).filter(|_| running < PARALLEL_BUILDS)
}

/// The user's choices about builds.
#[derive(Clone, Copy)]
pub(super) struct Builds {
    /// False for a plan, which only looks for the images of other stacks.
    pub(super) are_run: bool,
    pub(super) pull: bool,
}

/// Builds for each architecture on which the services may run, and adds the images to the bundle.
pub(super) async fn build_all(
    api: &Api,
    translation: &Translation,
    bundle: &mut Bundle,
    Builds { are_run, pull }: Builds,
    form: Form,
) -> anyhow::Result<()> {
    if translation.builds.is_empty() {
        return Ok(());
    }
    let path = format!("{}/build-hosts", super::path(&bundle.name));
    let hosts = match api.post(&path, &translation.placements_of_builds()).await {
        // dockerd would build everything before the deploy is refused.
        Err(error) if crate::api::lacks_route(&error) => api.get::<Value>("/skep/stacks").await.map(|_| Vec::new())?,
        answer => decode(&answer?)?,
    };
    let mut work = translation.builds_by_host(hosts);
    if bundle.project.is_some() {
        promote(api, translation, bundle, &mut work, Builds { are_run, pull }, form).await?;
    }
    if !are_run {
        return Ok(());
    }
    let is_mixed = work.iter().any(|(host, _)| host.node.is_some());
    for (host, builds) in work {
        if is_mixed && form != Form::Quiet && !host.hostname.is_empty() {
            to_stderr(&[Line::text(&format!("Building for {} on {}.", host.architecture, host.hostname))]);
        }
        for (service, id) in build_on(api, host.node.as_deref(), &builds, pull, form).await? {
            bundle.add_image(&service, &id);
        }
    }
    Ok(())
}

/// Takes the images that other stacks have built from the same inputs, and removes their builds from `work`.
async fn promote(
    api: &Api,
    translation: &Translation,
    bundle: &mut Bundle,
    work: &mut Vec<(BuildHost, Vec<Build>)>,
    builds: Builds,
    form: Form,
) -> anyhow::Result<()> {
    const SENDS_ENV_FILE: &str = "The build gets this stack's env file, so no other stack can take its image. \
        List .env and the other env files in .dockerignore.";
    let commit = bundle.commit.as_ref().map_or("", |commit| &commit.hash);
    let describe = |build: &Build| upload_of(build).map(|upload| (build.clone(), upload));
    let sends_env_file = AtomicBool::new(false);
    let read = |parts: &[(String, UploadPart)]| {
        let sources = context::sources(parts).map_err(|error| error.to_string())?;
        sends_env_file.fetch_or(sources.contains_key(b"context/.env".as_slice()), Ordering::Relaxed);
        Ok(sources)
    };
    let digests = translation.digests_of_builds(work, commit, &describe, &read);
    if sends_env_file.load(Ordering::Relaxed) && !bundle.env_files.is_empty() && form != Form::Quiet {
        to_stderr(&[Line::text(SENDS_ENV_FILE)]);
    }
    let route = format!("{}/promotions{}", super::path(&bundle.name), if builds.are_run { "" } else { "?plan=1" });
    let promotions = decode(&api.post(&route, &translation.wanted_images(&digests, builds.pull)).await?)?;
    bundle.set_build_inputs(digests, &promotions, work);
    for build in translation.builds.iter().filter(|build| builds.are_run && promotions.contains_key(&build.service)) {
        super::warn(&add_tags(api, build).await);
    }
    Ok(())
}

fn upload_of(build: &Build) -> Result<Upload, String> {
    Upload::of(build, &|paths| context::first_text(paths).map_err(|error| error.to_string()))
}

/// Returns the ids of the images by service. The first failure cancels the other builds.
async fn build_on(
    api: &Api,
    node: Option<&str>,
    builds: &[Build],
    pull: bool,
    form: Form,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut images = BTreeMap::new();
    let mut jobs = jobs(builds);
    let mut display = Display::new(form);
    let mut warnings = Vec::new();
    let mut running = Vec::new();
    let (sender, mut news) = mpsc::channel(256);
    let mut frames = tokio::time::interval(FRAME);
    let footer = format!("Building {}", count(jobs.len(), "image"));
    let rows = |jobs: &[Job]| Vec::from_iter(jobs.iter().map(|job| job.row.clone()));
    while images.len() < builds.len() {
        while let Some(index) = next_job(&jobs) {
            let job = &mut jobs[index];
            (job.row.tone, job.row.text) = (Tone::Busy, "sending the context".to_owned());
            let store = store_of(&job.builds[0], builds);
            let (api, builds, sender) = (api.clone(), job.builds.clone(), sender.clone());
            let node = node.map(str::to_owned);
            running.push(AbortOnDropHandle::new(tokio::spawn(async move {
                let result = run(&api, node.as_deref(), &store, &builds, pull, index, &sender).await;
                let _ = sender.send((index, News::Ended(result))).await;
            })));
        }
        let (index, next) = tokio::select! {
            Some(next) = news.recv() => next,
            _ = frames.tick() => {
                let titles = jobs.iter_mut().filter_map(|job| job.overdue_title(display.seconds()));
                titles.for_each(|title| display.log(&title));
                display.draw(&rows(&jobs), &footer);
                continue;
            }
        };
        let job = &mut jobs[index];
        match next {
            News::Line(line) => job.learn(line, display.seconds()).iter().for_each(|line| display.log(line)),
            News::Ended(Ok((id, more_warnings))) => {
                (job.row.tone, job.row.text) = (Tone::Good, format!("built {}", short_digests(&id)));
                job.title = None;
                display.log(&format!("{}: {}", job.row.name, job.row.text));
                images.extend(job.builds.iter().map(|build| (build.service.clone(), id.clone())));
                warnings.extend(more_warnings);
            }
            News::Ended(Err(error)) => {
                (job.row.tone, job.row.text) = (Tone::Bad, "failed".to_owned());
                job.overdue_title(f64::INFINITY).iter().for_each(|title| display.log(title));
                display.draw(&rows(&jobs), "");
                let job = &jobs[index];
                if form != Form::Plain {
                    to_stderr(&Vec::from_iter(job.last_lines.iter().map(|line| Line::text(&format!("  | {line}")))));
                }
                return Err(error.context(format!("{}: cannot build {}", job.builds[0].at, job.row.name)));
            }
        }
    }
    display.draw(&rows(&jobs), "");
    super::change::warn(&warnings);
    Ok(images)
}

/// Returns the name of the store for a build's files. Builds that send the same files share it.
fn store_of(build: &Build, all: &[Build]) -> String {
    let has_usual_files = |build: &Build| {
        let has_more = build.additional_contexts.values().any(|context| matches!(context, Context::Folder(_)));
        !has_more
            && (build.dockerfile.is_empty()
                || !crate::system::to_native(&format!("{}.dockerignore", build.dockerfile)).exists())
    };
    all.iter()
        .find(|other| other.context == build.context && has_usual_files(other) && has_usual_files(build))
        .unwrap_or(build)
        .image
        .clone()
}

/// Runs one build, and gives its result the names of all `builds`.
async fn run(
    api: &Api,
    node: Option<&str>,
    store: &str,
    builds: &[Build],
    pull: bool,
    index: usize,
    news: &mpsc::Sender<(usize, News)>,
) -> anyhow::Result<(String, Vec<String>)> {
    let build = &builds[0];
    let secret_bytes: usize = build.secrets.values().map(|secret| secret.0.len()).sum();
    anyhow::ensure!(secret_bytes <= MAX_SECRET_BYTES, "the secrets of the build have more than 128 KiB");
    let upload = upload_of(build).map_err(anyhow::Error::msg)?;
    let parameters = upload.query(build, &Vec::from_iter(builds.iter().map(|build| build.image.clone())), pull);
    let parameters = query(&Vec::from_iter(parameters.iter().map(|(name, value)| (*name, value.as_str()))));
    let logins = logins::named_in(&names_of_images(&upload, build));
    let head = |more: &str| {
        let head = api.head("POST", &format!("{}/build{parameters}{more}", on_node(node)));
        head.header("content-type", "application/x-tar")
            .header(LOGINS, &logins)
            .header("x-skep-build-secrets", build.secrets_header())
    };
    let mut response = None;
    if api.is_remote() {
        let (parts, news) = (upload.parts.clone(), news.clone());
        let progress = move |text| _ = news.try_send((index, News::Line(text)));
        if let Some(listing) = contents::store(api, node, store, move || context::list(&parts), progress).await? {
            let head = head(&format!("&store={}&listing={listing}", crate::escaped(store)));
            let answer = api.send(head.body(skep_client::empty())?).await;
            if !answer.as_ref().is_err_and(contents::were_lost) {
                response = Some(answer?);
            }
        }
    }
    let mut lines = api.lines_of(match response {
        Some(response) => response,
        None => contents::send(api, head(""), move |output| context::pack(&upload.parts, output)).await?,
    });
    let mut output = Output::default();
    while let Some(line) = lines.next_line().await.context(crate::lost_daemon::Lost)? {
        for text in output.learn(&serde_json::from_str(&line)?) {
            let _ = news.send((index, News::Line(text))).await;
        }
        if let Some(error) = output.error.take() {
            bail!(error);
        }
    }
    let id = output.id.context("the daemon ended the build without an image")?;
    let mut warnings = Vec::new();
    for build in builds {
        match node {
            Some(_) => warnings.extend(
                build.tags.iter().map(|tag| format!("only an image that the manager builds gets the name {tag}")),
            ),
            None => warnings.extend(add_tags(api, build).await),
        }
    }
    Ok((id, warnings))
}

/// Returns a warning for each name that the image did not get. No task depends on them, and an operator may not give
/// them.
async fn add_tags(api: &Api, build: &Build) -> Vec<String> {
    let mut warnings = Vec::new();
    for tag in &build.tags {
        if let Err(error) = add_tag(api, &build.image, tag).await {
            warnings.push(format!("the image of {} did not get the name {tag}: {error:#}", build.service));
        }
    }
    warnings
}

async fn add_tag(api: &Api, image: &str, tag: &str) -> anyhow::Result<()> {
    let name: Reference = tag.parse()?;
    let parameters = query(&[("repo", &name.name()), ("tag", name.tag_or_latest().unwrap_or_default())]);
    api.post(&format!("/images/{image}/tag{parameters}"), &()).await.map(drop)
}

/// Returns all texts in which the build can name a registry.
fn names_of_images(upload: &Upload, build: &Build) -> String {
    let mut text = json!([build.args, build.cache_from, upload.contexts()]).to_string();
    for (_, part) in &upload.parts {
        if let UploadPart::File { content, .. } = part {
            text += &skep_build::text::decode(content);
        }
    }
    text
}

/// The messages of a build, of which one can have several lines or a part of one.
#[derive(Default)]
struct Output {
    unfinished: String,
    id: Option<String>,
    error: Option<String>,
}

impl Output {
    /// Takes a message in, and returns the lines that it completes.
    fn learn(&mut self, message: &Value) -> Vec<String> {
        self.id = message["aux"]["ID"].as_str().map(str::to_owned).or(self.id.take());
        self.error = message["error"].as_str().map(str::to_owned);
        let text = message["stream"].as_str().unwrap_or_default();
        // The daemon's closing lines name an image that users never type.
        if self.id.is_some() {
            return Vec::new();
        }
        self.unfinished += text;
        let is_over = self.error.is_some() || self.unfinished.len() > CHUNK_BYTES;
        let end = if is_over { self.unfinished.len() } else { self.unfinished.rfind(['\n', '\r']).unwrap_or(0) };
        let finished = String::from_iter(self.unfinished.drain(..end));
        let lines = finished.split(['\n', '\r']).map(skep_model::text::plain);
        lines.filter(|line| !line.trim().is_empty()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build(service: &str, folder: &str) -> Build {
        let context = Context::Folder(folder.into());
        Build { service: service.into(), image: format!("image-{service}"), context, ..Build::default() }
    }

    #[test]
    fn equal_builds_run_once_and_a_build_waits_for_its_base() {
        let base = Context::Remote("docker-image://image-migrate".into());
        let tools = Build { additional_contexts: [("base".to_owned(), base)].into(), ..build("tools", "/tools") };
        let mut jobs = jobs(&[build("web", "/app"), build("migrate", "/app"), tools, build("db", "/db")]);
        assert_eq!(Vec::from_iter(jobs.iter().map(|job| job.row.name.as_str())), ["web, migrate", "tools", "db"]);
        jobs[0].row.tone = Tone::Busy;
        assert_eq!(next_job(&jobs), Some(2));
        jobs[0].row.tone = Tone::Good;
        assert_eq!(next_job(&jobs), Some(1));
    }

    #[test]
    fn a_log_gets_the_steps_that_print_or_take_time() {
        let job = &mut jobs(&[build("web", "/app")])[0];
        for line in ["Step 1/4 : FROM a", "Step 2/4 : RUN b", " ---> Using cache", "Step 3/4 : RUN c"] {
            assert!(job.learn(line.into(), 0.0).is_empty() && job.overdue_title(0.5).is_none());
        }
        assert_eq!(job.learn("text".into(), 0.5), ["web | Step 3/4 : RUN c", "web | text"]);
        job.learn("Step 4/4 : RUN d".into(), 1.0);
        assert_eq!(job.overdue_title(2.0).unwrap(), "web | Step 4/4 : RUN d");
    }

    #[test]
    fn the_output_comes_in_whole_lines_and_a_failure_ends_the_last() {
        let mut output = Output::default();
        assert!(output.learn(&json!({ "stream": "Step 1/2" })).is_empty());
        assert_eq!(output.learn(&json!({ "stream": " : RUN x\n\u{1b}[91mno such" })), ["Step 1/2 : RUN x"]);
        assert_eq!(output.learn(&json!({ "error": "code 1" })), ["no such"]);
        assert_eq!(output.error.as_deref(), Some("code 1"));
    }
}
