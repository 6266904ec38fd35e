//! A test fixture: the commands of a stack's owner from a folder in memory, as client and manager perform them.

use std::collections::{BTreeMap, BTreeSet};

use skep_access::{Caller, Chore, ChoreRequest, Consent, Deployment, Intent, StackRollback};
use skep_compose::{MemoryFiles, Options};
use skep_model::deploys::stack::commit::SourceCommit;
use skep_model::deploys::stack::plan::DataPlan;
use skep_model::deploys::stack::project::StackProject;
use skep_model::deploys::stack::variables::{VariableChange, name_at};
use skep_model::services::task::ContainerSpec;
use skep_translate::Request;

use crate::swarm::{STACK, Swarm};

/// The error is the text of the refusal.
pub(crate) type Answer = Result<DataPlan, String>;

pub(crate) struct Owner {
    pub(crate) swarm: Swarm,
    files: BTreeMap<String, String>,
    /// The digests of the values in the folder's last deploy.
    pub(crate) memory: Option<BTreeMap<String, String>>,
    pub(crate) commit: Option<SourceCommit>,
}

/// The flags of a deploy.
#[derive(Default)]
pub(crate) struct Flags {
    pub(crate) env_file: Option<&'static str>,
    pub(crate) lacks_env_file: bool,
    /// The deploy is that of a followed branch.
    pub(crate) is_followed: bool,
    pub(crate) consent: Consent,
}

pub(crate) fn giving_up(name: &str) -> Consent {
    Consent { leave_data: vec![name.to_owned()], ..Consent::default() }
}

impl Owner {
    pub(crate) fn with(files: &[(&str, &str)]) -> Self {
        let mut owner = Self { swarm: Swarm::new(1), files: BTreeMap::new(), memory: None, commit: None };
        files.iter().for_each(|(name, text)| owner.save(name, text));
        owner
    }

    pub(crate) fn save(&mut self, name: &str, text: &str) {
        self.files.insert(format!("/{STACK}/{name}"), text.to_owned());
    }

    pub(crate) fn write(&mut self, intent: &Intent) -> Answer {
        let reply = self.swarm.try_write(intent, false).map_err(|denied| format!("{denied:?}"))?;
        if !reply.revisions.is_empty() {
            self.swarm.finish_deploy();
        }
        self.swarm.rest();
        Ok(reply.data)
    }

    #[track_caller]
    pub(crate) fn deploy(&mut self) {
        self.try_deploy(Flags::default()).expect("the deploy is admitted");
    }

    pub(crate) fn try_deploy(&mut self, flags: Flags) -> Answer {
        let files = self.files.iter().fold(MemoryFiles::new(), |files, (path, text)| files.with_file(path, text));
        let env_files = Vec::from_iter(flags.env_file.map(str::to_owned));
        let request = Request {
            options: Options { env_files, ..Options::in_folder(&format!("/{STACK}")) },
            stack_variables: self.swarm.view().stack_variables(STACK),
            lacks_env_files: flags.lacks_env_file,
            ..Request::default()
        };
        let (mut bundle, local) = skep_translate::collect(&files, &request).map_err(|problem| problem.to_string())?;
        let values = local.digests_of_values();
        let edited = |last: &BTreeMap<String, String>| {
            BTreeSet::from_iter(values.keys().filter(|name| last.get(*name) != values.get(*name)).cloned())
        };
        bundle.edited = self.memory.as_ref().filter(|_| !flags.is_followed).map(edited);
        bundle.project = Some(StackProject::default());
        (bundle.commit, bundle.role) = (self.commit.clone(), Some(Caller::OWNER.role));
        let loaded =
            skep_prepare::load(self.swarm.view(), bundle, None, None).map_err(|problem| problem.to_string())?;
        let deployment = Deployment::new(loaded.requested, "root");
        let deployment = Deployment { consent: flags.consent, is_followed: flags.is_followed, ..deployment };
        let plan = self.write(&Intent::Deploy(Box::new(deployment)))?;
        self.memory = Some(values);
        Ok(plan)
    }

    #[track_caller]
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.change_variable(name, value, VariableChange::default());
    }

    #[track_caller]
    pub(crate) fn change_variable(&mut self, name: &str, value: &str, flags: VariableChange) {
        let change = VariableChange { set: [(name.to_owned(), value.to_owned())].into(), ..flags };
        self.submit(change).expect("the variable is set");
    }

    pub(crate) fn submit(&mut self, change: VariableChange) -> Answer {
        let intent =
            match skep_prepare::change_variables(self.swarm.view(), STACK, &change, "root").expect("it is valid") {
                Some(prepared) => Intent::Deploy(Box::new(prepared.deployment)),
                None => Intent::StoreVariables {
                    stack: STACK.to_owned(),
                    change: Box::new(change),
                    author: "root".to_owned(),
                    basis: String::new(),
                },
            };
        self.write(&intent)
    }

    pub(crate) fn roll_back(&mut self, to: Option<u64>, consent: Consent) -> Answer {
        let requested = StackRollback { stack: STACK.to_owned(), to, consent, ..StackRollback::default() };
        let prepared = skep_prepare::roll_back(self.swarm.view(), requested).map_err(|problem| problem.to_string())?;
        self.write(&Intent::RollBackStack(prepared))
    }

    #[track_caller]
    pub(crate) fn chore(&mut self, chore: Chore, services: &[&str]) {
        let services = services.iter().map(|&name| name.to_owned()).collect();
        let requested = ChoreRequest { chore, stack: STACK.to_owned(), services, no_deps: false, grace: None };
        self.write(&Intent::Chore(requested)).expect("the chore is admitted");
    }

    #[track_caller]
    pub(crate) fn down(&mut self) {
        self.write(&Intent::RemoveStack { name: STACK.to_owned() }).expect("the stack exists");
    }

    #[track_caller]
    pub(crate) fn container(&self, service: &str) -> &ContainerSpec {
        &self.swarm.view().find_service(&format!("{STACK}_{service}")).expect("the service exists").spec.task.container
    }

    /// Returns the value that a service has as a variable or as a secret; empty if it has neither.
    #[track_caller]
    pub(crate) fn value(&self, service: &str, name: &str) -> String {
        let container = self.container(service);
        let plain = container.env.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        let used = container.secrets.iter().find(|used| name_at(&used.file.name).unwrap_or(&used.file.name) == name);
        let secret = used.and_then(|used| self.swarm.view().secret(&used.secret_id));
        plain
            .map(str::to_owned)
            .or(secret.map(|secret| String::from_utf8_lossy(&secret.data.0).into()))
            .unwrap_or_default()
    }
}
