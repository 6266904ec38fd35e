//! Reads the Compose project in a folder. It also applies the variables, the env files and the Compose profiles that
//! the swarm has stored for the project's stack.

use anyhow::anyhow;
use skep_api::stack::RevisionFiles;
use skep_compose::{Files, Options};
use skep_model::deploys::stack::project::StackProject;
use skep_model::deploys::stack::request::StackRequest;
use skep_translate::{Bundle, Context, Request, Translation};

use super::build::{self, Builds};
use super::display::Form;
use super::folder::Folder;
use super::last_deploys::{LastDeploy, LastDeploys};
use super::{path, variables, warn};
use crate::api::{Api, refusal};
use crate::disk::Disk;

pub(super) struct Project {
    pub(super) bundle: Bundle,
    pub(super) translation: Translation,
    /// Sentences about what was read.
    pub(super) remarks: Vec<String>,
    /// The folder's earlier deploys, and this one, which joins them when the swarm has accepted it.
    pub(super) memory: Option<(LastDeploys, LastDeploy)>,
}

/// Returns the absolute paths of `--env-file`, or else those of the variable that stands for it.
fn given_env_files(disk: &Disk, options: &Options) -> Vec<String> {
    let of_variable = disk.variable("COMPOSE_ENV_FILES").filter(|_| options.env_files.is_empty()).unwrap_or_default();
    let files =
        options.env_files.iter().map(String::as_str).chain(of_variable.split(',').filter(|file| !file.is_empty()));
    files.map(|file| skep_compose::path::join(&options.working_directory, file)).collect()
}

impl Project {
    /// `preview` is the stack of a preview of the project that `options` names.
    pub(super) async fn read(
        api: &Api,
        disk: &Disk,
        options: Options,
        preview: Option<String>,
        no_build: bool,
    ) -> anyhow::Result<Self> {
        let folder = Folder::read(api, disk, &options).await?;
        let mut env_files = given_env_files(disk, &options);
        let mut request = Request { options, no_build, imports: true, ..Request::default() };
        if request.options.env_files.is_empty() {
            request.options.env_files.clone_from(&env_files);
        }
        if let Some(folder) = &folder {
            match preview {
                Some(_) => folder.check_change(api)?,
                None => warn(folder.check_deploy(api, &env_files)?.as_slice()),
            }
            // Another env file may have another name for the project.
            request.options.name = Some(folder.location.name.clone());
            if env_files.is_empty() && preview.is_none() {
                let (remembered, can_read) = folder.remembered_env_files();
                (request.options.env_files, request.lacks_env_files) = (remembered.clone(), !can_read);
                env_files = remembered;
            }
        }
        request.options.name = preview.or(request.options.name);
        // The whole load has the better message for a project without a name. A remembered env file may be missing.
        let known_name = request.options.name.clone().filter(|_| folder.is_some());
        if let Some(stack) = known_name.or_else(|| skep_compose::project_name(disk, &request.options).ok()) {
            (request.stack_variables, request.preview) = variables::of_stack(api, &stack).await?;
        }
        let missing_file = folder.as_ref().filter(|_| request.lacks_env_files).map(|folder| {
            let names = folder.relative(&env_files).join(", ");
            format!("The stack's env file {names} is not here, so only the variables of `skep env` count.")
        });
        let (mut bundle, mut translation) =
            skep_translate::collect(disk, &request).map_err(|problem| match &missing_file {
                Some(cause) => anyhow!("{problem}\n{cause}"),
                None => problem.into(),
            })?;
        let mut remarks = Vec::new();
        if request.options.profiles.is_empty() && disk.variable("COMPOSE_PROFILES").is_none() {
            request.options.profiles = remembered_profiles(api, &translation.requested).await?;
            if !request.options.profiles.is_empty() {
                let profiles = request.options.profiles.join(", ");
                remarks.push(format!(
                    "The profiles of the last deploy stay on: {profiles}. `--profile ''` turns them off."
                ));
                (bundle, translation) = skep_translate::collect(disk, &request)?;
            }
        }
        if request.preview.is_some() {
            translation.files.retain(|file| file != ".env" || request.options.env_files.contains(file));
            let names = Vec::from_iter(request.stack_variables.keys().map(String::as_str)).join(", ");
            let names = if names.is_empty() { "none yet" } else { &names };
            remarks.push(format!("In place of env files, the preview has the variables of `skep env`: {names}."));
        }

        if let Some(remark) = missing_file {
            translation.files.retain(|file| !env_files.contains(&bundle.path_of(file)));
            remarks.push(remark);
        }
        remarks.insert(0, format!("Read {}.", translation.files.join(", ")));
        let mut project = Self { bundle, translation, remarks, memory: None };
        folder.into_iter().for_each(|folder| project.add_origin(api, folder, &env_files));
        Ok(project)
    }

    /// Tells the bundle its project, its commit, and the values that were edited since the folder's last deploy.
    fn add_origin(&mut self, api: &Api, folder: Folder, env_files: &[String]) {
        let contexts =
            self.translation.builds.iter().flat_map(|build| build.additional_contexts.values().chain([&build.context]));
        let contexts =
            contexts.filter_map(|context| if let Context::Folder(path) = context { Some(path) } else { None });
        let location = &folder.location;
        let sources = contexts.chain(&self.translation.shipped).chain(&location.files).chain([&location.directory]);
        let sources = Vec::from_iter(sources.cloned());
        self.bundle.commit = folder.repository.as_ref().and_then(|it| it.commit(&sources, &self.translation.withheld));
        if self.bundle.is_preview {
            return;
        }
        let (values, env_files) = (self.translation.digests_of_values(), folder.relative(env_files));
        self.bundle.edited = folder.last_deploy().map(|last| last.edited(&values));
        let last = folder.last_deploy().cloned().unwrap_or_default();
        let deploy = LastDeploy {
            stack: self.bundle.name.clone(),
            swarm: folder.known.swarm.clone(),
            swarm_flag: api.swarm.flag.clone(),
            env_files: if self.bundle.lacks_env_files { last.env_files } else { env_files.clone() },
            // A value that is missing now, and comes back unchanged, is no edit.
            values: last.values.into_iter().chain(values).collect(),
        };
        self.bundle.project = Some(StackProject { env_files, ..folder.project });
        self.memory = Some((folder.last_deploys, deploy));
    }

    /// Takes or builds its images, and adds them to the bundle.
    pub(super) async fn build(&mut self, api: &Api, builds: Builds, form: Form) -> anyhow::Result<()> {
        // An operator may build only for a preview that exists.
        if builds.are_run && self.bundle.is_preview && !self.translation.builds.is_empty() {
            api.post(&format!("{}/reservation", path(&self.bundle.name)), &()).await?;
        }
        build::build_all(api, &self.translation, &mut self.bundle, builds, form).await
    }
}

/// Returns the profiles of the stack's newest revision, if the project has profiles and chooses none. A deploy without
/// them would remove their services.
async fn remembered_profiles(api: &Api, requested: &StackRequest) -> anyhow::Result<Vec<String>> {
    if !requested.source.profiles.is_empty() || !requested.source.files.values().any(|text| text.contains("profiles")) {
        return Ok(Vec::new());
    }
    match api.get::<RevisionFiles>(&format!("{}/files", path(&requested.name))).await {
        Ok(last) => Ok(last.profiles.into_iter().filter(|profile| !profile.is_empty()).collect()),
        // The stack is new, or the plan will be refused for the same reason.
        Err(error) if refusal(&error).is_some_and(|status| status.is_client_error()) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
