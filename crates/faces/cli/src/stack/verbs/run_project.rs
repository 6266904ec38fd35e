//! The part of `skep run` that reads the Compose project in the local folder. The project is needed in two cases: if
//! `--build` is given, and if the service is not deployed yet.

use bytes::Bytes;
use skep_compose::Options;
use skep_model::deploys::stack::chores::RunRequest;
use skep_model::text::NO_SERVICE;
use skep_translate::ProjectRun;

use crate::api::Api;
use crate::disk::Disk;
use crate::output::{Line, to_stderr};
use crate::stack::build::Builds;
use crate::stack::choice::StackChoice;
use crate::stack::deploy::{DeployFlags, deploy};
use crate::stack::display::Form;
use crate::stack::project::Project;
use crate::stack::{path, warn};

pub(super) struct Folder<'a> {
    pub(super) api: &'a Api,
    pub(super) stack: &'a str,
    pub(super) choice: &'a StackChoice,
    pub(super) profiles: Vec<String>,
}

impl Folder<'_> {
    pub(super) async fn run(&self, request: &RunRequest) -> anyhow::Result<Bytes> {
        self.send(self.read(request).await?, request).await
    }

    /// `refusal` is the swarm's answer to a run of the deployed service. It stands unless only the folder has one.
    pub(super) async fn run_if_undeployed(
        &self,
        request: &RunRequest,
        refusal: anyhow::Error,
    ) -> anyhow::Result<Bytes> {
        let text = refusal.to_string();
        let is_first = text.contains(&format!("stack {} not found", self.stack));
        if !text.contains(NO_SERVICE) && !is_first {
            return Err(refusal);
        }
        let name = format!("{}_{}", self.stack, request.service);
        let project = match self.read(request).await {
            Ok(project) => project,
            Err(error) => anyhow::bail!("{refusal}\nIt cannot run from this folder either: {error:#}"),
        };
        let Some(service) = project.translation.requested.services.get(&name) else { return Err(refusal) };
        let needed = Vec::from_iter(service.gates.iter().filter_map(|gate| gate.service.get(self.stack.len() + 1..)));
        if is_first && !request.no_deps && !needed.is_empty() {
            Box::pin(self.deploy(&needed)).await?;
        }
        self.send(project, request).await
    }

    /// Starts the services that a run needs before the first deploy, as Compose does.
    async fn deploy(&self, services: &[&str]) -> anyhow::Result<()> {
        #[derive(clap::Parser)]
        struct Command {
            #[command(flatten)]
            flags: DeployFlags,
        }
        to_stderr(&[Line::text(&format!("Deploying {} first, which the command needs.", services.join(", ")))]);
        let words = (["deploy", "--quiet"].map(String::from).into_iter())
            .chain(self.choice.arguments())
            .chain(self.profiles.iter().map(|profile| format!("--profile={profile}")))
            .chain(services.iter().map(|&name| name.to_owned()));
        let Command { flags } = clap::Parser::try_parse_from(words)?;
        anyhow::ensure!(
            deploy(self.api, &flags).await? == 0,
            "the command has not run, because that deploy has failed"
        );
        Ok(())
    }

    pub(super) fn warn_of_unread_files(&self) -> anyhow::Result<()> {
        if !self.profiles.is_empty() {
            warn(&["the service runs as it is deployed: --profile counts only with --build".to_owned()]);
        }
        if !self.choice.options()?.env_files.is_empty() {
            warn(&["the run has the deployed variables: only with --build does it get those of --env-file".to_owned()]);
        }
        Ok(())
    }

    async fn read(&self, request: &RunRequest) -> anyhow::Result<Project> {
        let options = Options {
            name: self.choice.project_name.clone(),
            profiles: self.profiles.clone(),
            named_service: Some(request.service.clone()),
            ..self.choice.options()?
        };
        Project::read(
            self.api,
            &Disk::default(),
            options,
            self.choice.preview.as_ref().map(|_| self.stack.to_owned()),
            false,
        )
        .await
    }

    async fn send(&self, mut project: Project, request: &RunRequest) -> anyhow::Result<Bytes> {
        let files = project.translation.files.join(", ");
        to_stderr(&[Line::text(&format!("Running {} from {files}, without deploying it.", request.service))]);
        project.build(self.api, Builds { are_run: true, pull: false }, Form::automatic()).await?;
        let body = ProjectRun { project: project.bundle, run: request.clone() };
        self.api.post(&format!("{}/run/project", path(self.stack)), &body).await
    }
}
