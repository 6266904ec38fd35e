//! `skep deploy` and `skep stack config`: read a Compose project, and deploy it or print its resolved configuration.

use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use skep_api::stack::GitRequest;
use skep_compose::{Files, limits};
use skep_model::deploys::stack::previews::stack_name;

use super::build::Builds;
use super::change::{Change, warn};
use super::display::Form;
use super::flags::{FollowFlags, InputFlags, ProjectFlags, WaitFlags};
use super::project::Project;
use super::{path, previews, variables};
use crate::api::Api;
use crate::context::Daemon;
use crate::credentials::read_secret;
use crate::disk::Disk;
use crate::format::{self, Format};
use crate::logins;
use crate::output::{Line, to_stderr, to_stdout};

pub(crate) const DEPLOY_ABOUT: &str = "\
Deploy a Compose project on the swarm, whole or not at all

It reads the files as `docker compose up` does, builds the images on the daemon, prints the plan, and waits until all \
tasks are new and healthy. If a service fails, the swarm rolls the whole stack back. The swarm's leader does the work: \
Ctrl-C only stops watching.";

pub(crate) const DEPLOY_EXAMPLES: &str = "\
Examples:
  skep deploy                                            the project in this folder
  skep deploy --dry-run                                  only show what would change
  skep deploy --try                                      first on a sealed copy with production's data
  skep deploy web                                        one service, with those that it depends on
  skep deploy --preview fix-cart                         a disposable copy with its own domain and data
  skep deploy -p staging --env-file staging.env          a second stack, with its own variables and data
  skep deploy --scale web=3                              with three replicas of web
  skep deploy --pull                                     with the newest image of each tag
  skep deploy -f compose.yaml -f prod.yaml -p shop       merged files, as the stack shop
  skep deploy -p shop --git https://git.example.com/shop.git#main --watch

Two labels give a service a domain with HTTPS:
  labels: {skep.http: 'https://shop.example.com', skep.http.port: 8080}

Exit codes:
  0  deployed, or unchanged and healthy
  1  refused; nothing has changed
  2  with --dry-run: something would change
  3  failed, and the stack is as before
  4  failed, and the stack is not as before; or unchanged, but not healthy
  5  not known: a newer deploy or an edit came between, contact was lost, or Ctrl-C";

#[derive(Args)]
pub struct Deploy {
    #[command(flatten)]
    flags: DeployFlags,
    #[command(flatten)]
    daemon: Daemon,
}

#[derive(Args)]
pub struct DeployFlags {
    /// Print the plan, and change nothing; the plan shows no value of a variable or secret
    #[arg(long, conflicts_with_all = ["watch", "unwatch", "basis"])]
    dry_run: bool,
    /// Format of the plan of --dry-run: table, json, or a Go template such as '{{.Basis}}'
    #[arg(long, requires = "dry_run")]
    format: Option<String>,
    /// Build the images, which is the default without --dry-run
    #[arg(long, conflicts_with = "no_build")]
    build: bool,
    /// Wait until the services are healthy, also with --detach
    #[arg(id = "waits", long = "wait", hide = true)]
    waits: bool,
    /// Remove the services that the file no longer has, which is the default
    #[arg(long, hide = true, conflicts_with = "services")]
    remove_orphans: bool,
    /// After a failure, also roll back services whose new version has run on a volume
    #[arg(long, hide = true)]
    rollback_writers: bool,
    /// Take no backup or local snapshot of the volumes before a migration or a new image
    #[arg(long)]
    no_backup: bool,
    /// Run the release on a sealed copy with production's data first, and deploy it only if it comes up there
    #[arg(long = "try", conflicts_with_all = ["preview", "watch"])]
    tries: bool,
    /// Do without the try that the label skep.try=always asks for
    #[arg(long, conflicts_with = "tries")]
    no_try: bool,
    /// Do not ask before an older commit is deployed, or a database is moved to a new major version
    #[arg(short, long)]
    yes: bool,
    /// Refuse the deploy if the stack has changed since the plan that printed this basis
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    basis: Option<String>,
    #[command(flatten)]
    input: InputFlags,
    #[command(flatten)]
    follow: FollowFlags,
    #[command(flatten)]
    pub(super) wait: WaitFlags,
}

#[derive(Args)]
pub struct PlanFlags {
    /// Build the images first, so that the plan knows whether they change
    #[arg(long, conflicts_with_all = ["no_build", "git"])]
    build: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    input: InputFlags,
}

#[derive(Args)]
pub struct ConfigFlags {
    /// Output format
    #[arg(long, default_value = "yaml")]
    format: Syntax,
    #[command(flatten)]
    project: ProjectFlags,
}

#[derive(Clone, Copy, ValueEnum)]
enum Syntax {
    Yaml,
    Json,
}

impl Deploy {
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        super::run(&self.daemon, super::StackCommand::Deploy(Box::new(self.flags))).await
    }
}

pub(super) async fn deploy(api: &Api, flags: &DeployFlags) -> anyhow::Result<u8> {
    if flags.follow.unwatch {
        let stack = &crate::names::name_of_project(&flags.input.project.options()?)?;
        api.call("DELETE", &format!("{}/git", path(stack)), Vec::new()).await?;
        if !flags.wait.quiet {
            to_stdout(&[Line::text(&format!("{stack} follows no branch any more."))]);
        }
        if flags.input.git.is_none() {
            return Ok(0);
        }
    }
    let builds = flags.build || !flags.dry_run;
    let mut change = Box::pin(read(api, &flags.input, &flags.follow, builds, Form::of(flags.wait))).await?;
    change.parameters.extend(flags.yes.then(|| ("yes", "1".to_owned())));
    change.parameters.extend((flags.tries || flags.no_try).then(|| ("try", u8::from(flags.tries).to_string())));
    change.parameters.extend(flags.no_backup.then(|| ("no-backup", "1".to_owned())));
    change.parameters.extend(flags.rollback_writers.then(|| ("rollback-writers", "1".to_owned())));
    if flags.dry_run {
        return change.show_plan(api, &flags.format.clone().map_or_else(Format::for_people, Format::new)).await;
    }
    let wait = WaitFlags { detach: flags.wait.detach && !flags.waits, ..flags.wait };
    Box::pin(change.carry_out(api, flags.basis.as_deref(), wait)).await
}

pub(super) async fn plan(api: &Api, flags: &PlanFlags) -> anyhow::Result<u8> {
    let change = Box::pin(read(api, &flags.input, &FollowFlags::default(), flags.build, Form::automatic())).await?;
    change.show_plan(api, &flags.format).await
}

pub(super) fn config(flags: &ConfigFlags) -> anyhow::Result<()> {
    let (disk, options) = (Disk::default(), flags.project.options()?);
    let project = skep_compose::load(&skep_translate::WithEnvFiles::new(&disk, &options, None)?, &options)?;
    warn(&Vec::from_iter(project.warnings.iter().map(ToString::to_string)));
    let text = match flags.format {
        Syntax::Yaml => project.to_yaml(),
        Syntax::Json => project.to_json(),
    };
    format::print(&if text.ends_with('\n') { text } else { text + "\n" })
}

/// Reads the project, and builds its images if `builds` is set.
async fn read(api: &Api, input: &InputFlags, follow: &FollowFlags, builds: bool, form: Form) -> anyhow::Result<Change> {
    let mut parameters = Vec::from_iter(input.monitor.clone().map(|period| ("monitor", period)));
    parameters.extend(input.pull.then(|| ("pull", "1".to_owned())));
    parameters.extend(input.replace_files.iter().map(|path| ("replace-files", path.clone())));
    parameters.extend(input.leave.parameters());
    parameters.extend(input.force_recreate.then(|| ("force-recreate", "1".to_owned())));
    parameters.extend(input.scale.iter().map(|count| ("scale", count.clone())));
    parameters.extend(input.services.iter().map(|name| ("service", name.clone())));
    parameters.extend(input.no_deps.then(|| ("no-deps", "1".to_owned())));
    let (disk, options) = (Disk::default(), input.project.options()?);
    let mut preview = None;
    if let Some(name) = &input.preview {
        let production = options.name.clone().map_or_else(|| skep_compose::project_name(&disk, &options), Ok)?;
        let stack = preview.insert(stack_name(&production, name));
        ensure!(variables::fetch(api, stack).await?.preview.is_some(), previews::are_off(&production));
    }
    if let (Some(url), Some(stack)) = (&input.git, preview.as_ref().or(options.name.as_ref())) {
        let request = git_request(url, input, follow)?;
        let given = options.env_files.iter().map(|file| skep_compose::path::join(&options.working_directory, file));
        let env_files = skep_translate::env_files_from(&options.working_directory, given);
        parameters.extend(env_files.into_iter().map(|file| ("env-file", file)));
        if form != Form::Quiet {
            to_stderr(&[Line::text("The swarm is fetching the repository.")]);
        }
        return Ok(Change {
            stack: stack.clone(),
            routes: ["git/plan", "git"],
            parameters,
            logins: if input.with_registry_auth {
                logins::for_repository(api, &path(stack), &request).await?
            } else {
                String::new()
            },
            body: serde_json::to_vec(&request)?.into(),
            ..Change::default()
        });
    }
    let mut project = Project::read(api, &disk, options, preview, input.no_build).await?;
    if form != Form::Quiet {
        to_stderr(&Vec::from_iter(project.remarks.iter().map(|remark| Line::text(remark))));
    }
    project.build(api, Builds { are_run: builds, pull: input.pull }, form).await?;
    let Project { bundle, translation, memory, .. } = project;
    let services = translation.requested.services.values();
    let images = Vec::from_iter(services.map(|service| service.spec.task.container.image.as_str()));
    Ok(Change {
        asks: false,
        memory,
        routes: ["plan", "deploy"],
        parameters,
        logins: if input.with_registry_auth { logins::for_images(&images) } else { String::new() },
        body: serde_json::to_vec(&bundle)?.into(),
        short_body: match bundle.is_preview {
            true => None,
            false => super::contents::shorten(api, bundle, &translation.shipped).await?,
        },
        stack: translation.requested.name.clone(),
        local_data: translation.withheld.clone(),
    })
}

fn git_request(url: &str, input: &InputFlags, follow: &FollowFlags) -> anyhow::Result<GitRequest> {
    let mut env_file = String::new();
    for file in &input.project.env_files {
        let bytes = Disk::default().read(file, limits::FILE_BYTES).with_context(|| format!("cannot read {file}"))?;
        env_file += &skep_build::text::decode(&bytes);
        env_file.push('\n');
    }
    Ok(GitRequest {
        url: url.to_owned(),
        watch: follow.watch,
        interval_seconds: follow.interval.unwrap_or(0),
        wait_for_ci: follow.wait_for_ci,
        credentials: input.git_credentials_file.as_deref().map(read_secret).transpose()?.unwrap_or_default(),
        env_file,
        profiles: input.project.profiles.clone(),
    })
}
