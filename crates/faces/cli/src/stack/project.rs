//! Reads the Compose project in a folder. It also applies the variables and Compose profiles that the swarm has stored
//! for the project's stack.

use skep_api::stack::RevisionFiles;
use skep_compose::{Files, Options};
use skep_model::deploys::stack::request::StackRequest;
use skep_translate::{Bundle, Request, Translation};

use super::display::Form;
use super::{build, path, variables};
use crate::api::{Api, refusal};
use crate::disk::Disk;

pub(super) struct Project {
    pub(super) bundle: Bundle,
    pub(super) translation: Translation,
    /// Sentences about what was read.
    pub(super) remarks: Vec<String>,
}

impl Project {
    pub(super) async fn read(api: &Api, disk: &Disk, options: Options, no_build: bool) -> anyhow::Result<Self> {
        let mut request = Request { options, no_build, imports: true, ..Request::default() };
        // The whole load has the better message for a project without a name.
        if let Ok(stack) = skep_compose::project_name(disk, &request.options) {
            (request.stack_variables, request.preview) = variables::of_stack(api, &stack).await?;
        }
        let (mut bundle, mut translation) = skep_translate::collect(disk, &request)?;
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

        remarks.insert(0, format!("Read {}.", translation.files.join(", ")));
        Ok(Self { bundle, translation, remarks })
    }

    /// Builds its images, and adds them to the bundle.
    pub(super) async fn build(&mut self, api: &Api, pull: bool, form: Form) -> anyhow::Result<()> {
        // An operator may build only for a preview that exists.
        if self.bundle.is_preview && !self.translation.builds.is_empty() {
            api.post(&format!("{}/reservation", path(&self.bundle.name)), &()).await?;
        }
        build::build_all(api, &self.translation, &mut self.bundle, pull, form).await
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
