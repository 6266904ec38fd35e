//! Decides whether a deploy may go to the stack that its client has guessed (ADR 0062).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::project::StackProject;

/// The things that a swarm knows about a stack's name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct KnownStack {
    /// Tells this swarm from all others, and a rehearsal from its original.
    pub swarm: String,
    /// True if the stack has revisions or services.
    pub is_deployed: bool,
    /// True if it is deployed, or has variables or volumes.
    pub is_in_use: bool,
    /// The project of its last deploy from a folder or a repository, also after its removal.
    pub project: Option<StackProject>,
    /// The env files of that deploy, from the project's folder. Empty for `.env`, and null without a deploy.
    pub env_files: Option<Vec<String>>,
    /// Unless it is deployed: the projects of the other stacks that the caller may change, by stack.
    pub other_projects: BTreeMap<String, StackProject>,
}

/// The origin of a stack's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameSource {
    /// `-p`, or a variable of the shell.
    Command,
    /// `name` in a Compose file, or a variable in an env file.
    File,
    Folder,
}

/// The stack that a client is about to change.
pub struct Target<'a> {
    pub stack: &'a str,
    pub name_source: NameSource,
    pub project: &'a StackProject,
    /// See [`StackProject::is`].
    pub has_path: &'a dyn Fn(&str) -> bool,
    pub known: &'a KnownStack,
}

impl Target<'_> {
    fn is_project_of(&self, known: &StackProject) -> bool {
        self.project.is(known, self.has_path)
    }

    /// Returns the stack's project if the name is a guess, and the client's project is another one.
    fn foreign_project(&self) -> Option<&StackProject> {
        let is_at_stake = self.known.is_in_use && self.name_source != NameSource::Command;
        self.known.project.as_ref().filter(|known| is_at_stake && !self.is_project_of(known))
    }

    /// Checks a command such as `skep down`. Without git, a second laptop cannot show that it has the same project, so
    /// only another repository is refused.
    pub fn check_change(&self) -> Result<(), String> {
        match self.foreign_project().filter(|known| known.repository.is_some() && self.project.repository.is_some()) {
            Some(known) => Err(format!(
                "the stack {} is of another project, {}.\nName the stack that you mean with -p; `skep stack ls` lists them",
                self.stack,
                known.describe()
            )),
            None => Ok(()),
        }
    }

    /// Checks a deploy. `given_env_files` are those of `--env-file`, if it has any. Returns a warning, if there is one.
    pub fn check_deploy(&self, given_env_files: Option<&[String]>) -> Result<Option<String>, String> {
        let (stack, known) = (self.stack, self.known);
        if self.name_source == NameSource::Command {
            return Ok(None);
        }
        if let Some(other) = self.foreign_project() {
            return Err(format!(
                "the stack {stack} is of another project, {}.\nTo give this project its own stack:   skep deploy -p NAME, \
                 or write `name: NAME` into its Compose file\nIf both are the same project:         skep deploy -p {stack}",
                other.describe()
            ));
        }
        if let Some((given, last)) = given_env_files.zip(known.env_files.as_deref())
            && known.is_in_use
            && given != last
        {
            let flags = String::from_iter(given.iter().map(|file| format!(" --env-file {file}")));
            let flags = if given.is_empty() { " --env-file .env" } else { &flags };
            return Err(format!(
                "the stack {stack} was last deployed with {}, and would get the values of {}.\nFor another stack, such as \
                 staging:   skep deploy -p NAME{flags}\nTo give them to {stack}:   skep deploy -p {stack}{flags}",
                env_files_in_words(last),
                env_files_in_words(given)
            ));
        }
        self.check_is_no_twin()
    }

    /// Finds the other stacks of the project, if this deploy would create a stack.
    fn check_is_no_twin(&self) -> Result<Option<String>, String> {
        let stack = self.stack;
        let is_twin = |other: &StackProject| self.is_project_of(other) || self.project.looks_like(other);
        let twins = self.known.other_projects.iter().filter(|(_, other)| !self.known.is_deployed && is_twin(other));
        let twins = Vec::from_iter(twins.map(|(name, _)| name.as_str()));
        let names = twins.join(", ");
        // `skep down` removes a stack without volumes, and `skep up` must bring it back.
        let has_had_name = self.known.project.as_ref().is_some_and(|known| self.is_project_of(known));
        match self.name_source {
            _ if twins.is_empty() => Ok(None),
            NameSource::Folder if !has_had_name => Err(format!(
                "this project is deployed as {names}, and its folder is called {stack}.{}\nTo create a second stack, with \
                 empty volumes:   skep deploy -p {stack}",
                String::from_iter(twins.iter().map(|twin| format!("\nTo update {twin}:   skep deploy -p {twin}")))
            )),
            NameSource::Folder | NameSource::File | NameSource::Command => {
                Ok(Some(format!("{stack} is a new stack with empty volumes. This project also runs as {names}")))
            }
        }
    }

    /// Returns the env files that a deploy without `--env-file` reads in place of `.env`.
    pub fn remembered_env_files(&self) -> &[String] {
        let is_own = self.known.is_in_use || self.known.project.as_ref().is_some_and(|known| self.is_project_of(known));
        self.known.env_files.as_deref().filter(|_| is_own).unwrap_or_default()
    }
}

fn env_files_in_words(files: &[String]) -> String {
    if files.is_empty() { ".env".to_owned() } else { files.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::super::project::{ProjectFolder, ProjectRepository};
    use super::*;

    fn project(first_commit: &str, folder: &str) -> StackProject {
        let first_commits = first_commit.split_whitespace().map(str::to_owned).collect();
        let repository = ProjectRepository { first_commits, ..ProjectRepository::default() };
        StackProject {
            repository: Some(repository).filter(|_| !first_commit.is_empty()),
            folders: vec![ProjectFolder { path: folder.to_owned(), id: String::new() }],
            ..StackProject::default()
        }
    }

    fn deployed(project: StackProject, env_files: &[&str]) -> KnownStack {
        let env_files = Some(env_files.iter().map(|&file| file.to_owned()).collect());
        KnownStack { is_deployed: true, is_in_use: true, project: Some(project), env_files, ..KnownStack::default() }
    }

    fn target<'a>(name_source: NameSource, project: &'a StackProject, known: &'a KnownStack) -> Target<'a> {
        Target { stack: "shop", name_source, project, has_path: &|_| true, known }
    }

    #[test]
    fn a_guessed_stack_takes_only_its_own_project_and_env_files() {
        let known = deployed(project("a1", "/crm/shop"), &[]);
        let (clone, other, staging) =
            (project("a1", "/ci/shop"), project("b2", "/wiki/shop"), ["staging.env".to_owned()]);
        for guess in [NameSource::Folder, NameSource::File] {
            assert_eq!(target(guess, &clone, &known).check_deploy(None), Ok(None));
            assert_eq!(target(guess, &clone, &known).check_deploy(Some(&[])), Ok(None));
            assert!(target(guess, &other, &known).check_deploy(None).unwrap_err().contains("/crm/shop"));
            assert!(target(guess, &other, &known).check_change().is_err());
            let refusal = target(guess, &clone, &known).check_deploy(Some(&staging)).unwrap_err();
            assert!(refusal.contains("-p NAME --env-file staging.env"), "{refusal}");
        }
        assert_eq!(target(NameSource::Command, &other, &known).check_deploy(Some(&staging)), Ok(None));
    }

    #[test]
    fn a_second_laptop_without_git_names_the_stack_only_for_a_deploy() {
        let (known, second) = (deployed(project("", "/ada/shop"), &[]), project("", "/bob/shop"));
        assert!(target(NameSource::Folder, &second, &known).check_deploy(None).is_err());
        assert_eq!(target(NameSource::Folder, &second, &known).check_change(), Ok(()));
    }

    #[test]
    fn a_renamed_folder_is_refused_with_both_names() {
        let own = project("a1", "/ada/shop");
        let other_projects = [("store", project("a1", "/ada/store")), ("wiki", project("b2", "/ada/wiki"))];
        let known = KnownStack {
            other_projects: other_projects.map(|(name, it)| (name.into(), it)).into(),
            ..KnownStack::default()
        };
        let refusal = target(NameSource::Folder, &own, &known).check_deploy(None).unwrap_err();
        assert!(refusal.contains("-p store") && refusal.contains("-p shop") && !refusal.contains("wiki"), "{refusal}");
        assert!(target(NameSource::File, &own, &known).check_deploy(None).unwrap().is_some());

        let after_down = KnownStack { project: Some(own.clone()), ..known };
        assert!(target(NameSource::Folder, &own, &after_down).check_deploy(None).is_ok());
    }

    #[test]
    fn a_removed_stack_binds_nobody_and_gives_its_env_file_only_to_its_project() {
        let known =
            KnownStack { is_deployed: false, is_in_use: false, ..deployed(project("a1", "/a"), &["staging.env"]) };
        let (own, other) = (project("a1", "/b"), project("b2", "/c"));
        assert_eq!(target(NameSource::Folder, &other, &known).check_deploy(None), Ok(None));
        assert!(target(NameSource::Command, &other, &known).remembered_env_files().is_empty());
        assert_eq!(target(NameSource::Command, &own, &known).remembered_env_files(), ["staging.env"]);
    }
}
