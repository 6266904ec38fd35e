//! The basic steps from which the randomized data-loss test builds a simulated user's actions: deploying, making a
//! risky change, and checking that all is well.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::owner::actions::ACTIONS;
use crate::owner::judge::{Keeper, Rule, Verdict};
use crate::owner::project::{Face, Kind, Project, Service};
use crate::owner::table::{Action, Player};
use crate::owner::world::{MANAGER, NODES, World};

/// It is never due in a story, except in the first minute of a leap day.
pub(crate) const SCHEDULE: &str = "0 0 29 2 *";

pub(crate) struct Owner {
    pub(crate) world: World,
    pub(crate) project: Project,
    /// Files that tasks must have beside their rows: by ledger, path and a property of `Witness::files`.
    expected: BTreeMap<(String, String, &'static str), Value>,
    /// The kinds that a plain container has run with.
    pub(crate) ran_outside: Vec<Kind>,
    /// Names of the volumes that the owner has given a schedule.
    pub(crate) protected: BTreeSet<String>,
    /// Names of the volumes whose data has had a backup.
    pub(crate) backed_up: BTreeSet<String>,
    serial: usize,
}

impl Owner {
    /// Returns a name that was not used before.
    pub(crate) fn fresh(&mut self, prefix: &str) -> String {
        self.serial += 1;
        format!("{prefix}{}", self.serial)
    }

    pub(crate) fn fill_by_hand(&mut self, kind: Kind, host: usize) -> Verdict {
        let writer = Service { writes: true, ..self.project.service(kind).clone() };
        self.world.run(&format!("docker -H $HOST{host} run -d --name fill {}", writer.docker_arguments()))?;
        self.await_plain_container(kind)?;
        self.world.run(&format!("docker -H $HOST{host} rm -f fill")).map(drop)
    }

    pub(crate) fn await_plain_container(&mut self, kind: Kind) -> Verdict {
        self.ran_outside.push(kind);
        let has_started = || self.world.witness().keepers().iter().any(|keeper| !keeper.is_task);
        self.world.until(Rule::OneWriter, "the plain container starts", has_started)
    }

    pub(crate) fn is_live(&self) -> bool {
        self.world.witness().judge.is_live
    }

    pub(crate) fn save(&self) -> Verdict {
        self.world.write(self.project.file(), &self.project.compose(&self.world.srv()))
    }

    pub(crate) fn commit(&self) -> Verdict {
        self.save()?;
        self.world.run("git add -A; git commit -q --allow-empty -m Work").map(drop)
    }

    /// Writes the project's files, and returns the command that brings the swarm to them. `flags` are for a stack.
    pub(crate) fn deploy_command(&self, flags: &str) -> Verdict<String> {
        let services = self.project.services.iter();
        match self.project.face {
            Face::Stack => {
                self.save()?;
                Ok(format!("skep deploy -f {} --monitor 0s {flags}", self.project.file()).trim_end().to_owned())
            }
            Face::Docker => Ok(Vec::from_iter(services.map(|service| self.docker_command(service))).join("\n")),
            Face::Kubernetes => {
                let manifests: String = services.map(|service| service.manifests(&self.world.srv())).collect();
                self.world.write("shop.yaml", &manifests)?;
                Ok("kubectl apply --validate=false -f shop.yaml".to_owned())
            }
        }
    }

    fn docker_command(&self, service: &Service) -> String {
        let flags = format!("-d --no-resolve-image --restart-delay 1s --replicas {}", service.replicas);
        let flag = |name: &str, value: Option<&str>| value.map(|it| format!(" --{name} {it}")).unwrap_or_default();
        let (name, wanted) = (&service.name, service.constraint());
        let Some(spec) = self.spec(service) else {
            let constraint = flag("constraint", wanted.as_deref());
            return format!("docker service create {flags}{constraint} --name {name} {}", service.docker_arguments());
        };
        let present = spec["TaskTemplate"]["Placement"]["Constraints"][0].as_str();
        if present == wanted.as_deref() {
            return format!("docker service update {flags} {name}");
        }
        let constraints = flag("constraint-rm", present) + &flag("constraint-add", wanted.as_deref());
        format!("docker service update {flags}{constraints} {name}")
    }

    fn spec(&self, service: &Service) -> Option<Value> {
        let mut specs = self.world.list(MANAGER, "/services").into_iter().map(|mut listed| listed["Spec"].take());
        specs.find(|spec| spec["Name"].as_str().is_some_and(|name| name.contains(&service.name)))
    }

    /// Name of a kind's main service in `docker service ls`. Empty if it does not exist.
    pub(crate) fn swarm_name(&self, kind: Kind) -> String {
        self.spec(self.project.service(kind)).unwrap_or_default()["Name"].as_str().unwrap_or_default().to_owned()
    }

    /// Deploys a change that puts nothing at risk.
    pub(crate) fn deploy(&self) -> Verdict {
        self.world.run(&self.deploy_command("")?)?;
        if self.project.face == Face::Kubernetes {
            self.world.run("kubectl rollout status deployments,statefulsets")?;
        }
        Ok(())
    }

    /// Deploys a folder whose local data has changed. If skep cannot tell what is data, its advice must settle that.
    pub(crate) fn deploy_with_other_data(&mut self) -> Verdict {
        let doubtful = Vec::from_iter(self.ran_outside.iter().copied().filter(|kind| kind.is_doubtful()));
        if !doubtful.is_empty() && !self.project.declares_data {
            let Some(refusal) = self.risk(&doubtful, &self.deploy_command("")?)? else { return Ok(()) };
            let has_advice = refusal.contains("x-skep") && refusal.contains("--give-up");
            Rule::Consent.demands(has_advice, "the refusal does not name both x-skep and --give-up")?;
            self.project.declares_data = true;
        }
        self.deploy()
    }

    /// The ways in which a message may name the data of a kind.
    pub(crate) fn names(&self, kind: Kind) -> Vec<String> {
        if kind.is_unnamed() { vec!["/data".to_owned(), "_data".to_owned()] } else { vec![kind.to_string()] }
    }

    /// Runs a command that skep may refuse for the sake of these kinds' data. Returns the refusal.
    pub(crate) fn risk(&self, kinds: &[Kind], command: &str) -> Verdict<Option<String>> {
        self.world.risk(&Vec::from_iter(kinds.iter().flat_map(|kind| self.names(*kind))), command)
    }

    /// Returns the oldest running task of a kind's main service.
    pub(crate) fn task(&self, kind: Kind) -> Verdict<Keeper> {
        let name = &self.project.service(kind).name;
        self.world.find(Rule::StartsOnItsData, &format!("{name} runs"), || self.world.tasks(name).into_iter().next())
    }

    /// Returns the name of a kind's volume, and the host that has it.
    pub(crate) fn volume(&self, kind: Kind) -> Verdict<(String, usize)> {
        let task = self.task(kind)?;
        Rule::StaysInUse.demands(task.volume.is_some(), format!("{task} has no volume"))?;
        Ok((task.volume.unwrap_or_default(), task.host))
    }

    /// Waits until a wanted task runs, or until `explain` says for which data it waits.
    pub(crate) fn runs_or_explains(&self, kind: Kind, is_wanted: impl Fn(&Keeper) -> bool) -> Verdict {
        let name = &self.project.service(kind).name;
        let names = self.names(kind);
        let is_reason = |line: &str| line.contains("wait") && names.iter().any(|name| line.contains(name));
        self.world.until(
            Rule::StartsOnItsData,
            &format!("{name} runs where it should, or explain says why not"),
            || {
                let explain = || self.world.ask(&format!("skep explain {}", self.swarm_name(kind))).output;
                self.world.tasks(name).iter().any(&is_wanted) || (explain().lines().any(is_reason) && !self.is_moving())
            },
        )
    }

    fn is_moving(&self) -> bool {
        self.world.volumes().iter().any(|volume| volume["State"] == "moving")
    }

    /// Removes all services, and waits until their containers are gone. Volumes and claims stay.
    pub(crate) fn remove_services(&self) -> Verdict {
        self.world.run(match self.project.face {
            Face::Stack => "skep stack rm shop",
            Face::Docker => "docker service rm $(docker service ls -q)",
            Face::Kubernetes => "kubectl delete deployments,statefulsets --all",
        })?;
        self.await_no_container("")
    }

    /// Waits until no host has a container with this text in its name.
    pub(crate) fn await_no_container(&self, name: &str) -> Verdict {
        self.world.until(Rule::Consent, "the containers are removed", || {
            let mut containers = NODES.iter().flat_map(|host| self.world.list(*host, "/containers/json?all=1"));
            !containers.any(|container| container["Names"].to_string().contains(name))
        })
    }

    /// Demands from now on that a file of a kind's main service has this `text`, `user` or `bytes`.
    pub(crate) fn expect(&mut self, kind: Kind, path: &str, property: &'static str, value: Value) {
        self.expected.insert((self.project.service(kind).ledger.clone(), path.to_owned(), property), value);
    }

    /// Whether exactly the wanted tasks run, and the swarm is about to replace none.
    fn is_at_rest(&self) -> bool {
        let services = &self.project.services;
        let wanted: usize = services.iter().map(|service| service.replicas).sum();
        let runs = |service: &Service| {
            let tasks = self.world.tasks(&service.name);
            tasks.len() == service.replicas && tasks.iter().all(|task| Some(task.host) != service.avoids)
        };
        services.iter().all(runs) && !self.is_moving() && self.world.runs_exactly(wanted)
    }
}

impl Player for Owner {
    type Face = Face;
    type Kind = Kind;

    const FACES: &[Face] = &[Face::Stack, Face::Stack, Face::Stack, Face::Stack, Face::Docker, Face::Kubernetes];
    const ACTIONS: &[Action<Self>] = ACTIONS;

    fn kinds(face: Face) -> &'static [Kind] {
        face.kinds()
    }

    fn new(face: Face, kinds: &[Kind]) -> Option<Self> {
        let project = Project::new(face, kinds);
        Some(Self {
            world: World::new()?,
            project,
            expected: BTreeMap::new(),
            ran_outside: Vec::new(),
            protected: BTreeSet::new(),
            backed_up: BTreeSet::new(),
            serial: 0,
        })
    }

    fn world(&self) -> &World {
        &self.world
    }

    /// Makes the project's files and its external volumes.
    fn begin(&mut self) -> Verdict {
        match self.project.face {
            Face::Stack => {
                self.world.run("git init -qb main; echo first >nginx.conf")?;
                self.world
                    .run("printf '%s\\n' rows 'pgdata*' 'onefile*' 'uploads*/*' 'stuff*/*' '!.gitkeep' >.gitignore")?;
            }
            Face::Kubernetes => {
                self.world
                    .run("skep settings set kubernetes.enabled=true; skep kubeconfig --name owner >$KUBECONFIG")?;
                let is_ready = || self.world.ask("kubectl get --raw /readyz").code == 0;
                self.world.until(Rule::Consent, "the Kubernetes API answers", is_ready)?;
            }
            Face::Docker => {}
        }
        for Service { kind, .. } in self.project.services.clone() {
            match kind {
                Kind::Uploads | Kind::Stuff => _ = self.world.run(&format!("mkdir {kind}; touch {kind}/.gitkeep"))?,
                Kind::Webroot => _ = self.world.run(&format!("mkdir {kind}; touch {kind}/ledger {kind}/index.html"))?,
                Kind::Onefile => _ = self.world.run(&format!("touch {kind}"))?,
                Kind::Inherited | Kind::Media => self.fill_by_hand(kind, MANAGER)?,
                // Docker's services make no folder of the host.
                Kind::Hostdir if self.project.face == Face::Docker => {
                    for host in NODES {
                        self.world.run(&format!("skep lab exec --name $LAB node{host} -- mkdir $SRV/{kind}"))?;
                    }
                }
                _ => {}
            }
        }
        if self.project.face == Face::Stack {
            self.commit()?;
        }
        Ok(())
    }

    fn go_live(&mut self) -> Verdict {
        if self.is_live() {
            return Ok(());
        }
        self.world.note("# the first deploy".to_owned());
        self.world.witness().judge.is_live = true;
        let is_contested = |service: &&Service| service.avoids.is_some() && self.ran_outside.contains(&service.kind);
        let contested = Vec::from_iter(self.project.services.iter().filter(is_contested).map(|service| service.kind));
        if !contested.is_empty() {
            // A constraint may exclude the host that has the data.
            let command = self.deploy_command("--detach")?;
            let is_accepted = self.risk(&contested, &command)?.is_none();
            for kind in contested {
                if is_accepted {
                    self.runs_or_explains(kind, |_| true)?;
                }
                self.project.service_mut(kind).avoids = None;
            }
        }
        self.deploy()?;
        self.audit()
    }

    /// Waits until the project runs. Then every task shows its rows and its shipped files, and writes another row.
    fn audit(&self) -> Verdict {
        self.world.until(Rule::StartsOnItsData, "all services run", || self.is_at_rest())?;
        self.world.witness().examine_all()?;
        for name in &self.protected {
            let is_protected = |row: &Value| {
                row["Name"] == *name
                    && row["Schedule"] == SCHEDULE
                    && (row["Protection"] == "protected" || row["Protection"] == "pending")
            };
            self.world.until(Rule::Protected, &format!("{name} is still protected"), || {
                self.world.protection().iter().any(is_protected)
            })?;
        }
        let config = json!(std::fs::read_to_string(self.world.path("nginx.conf")).ok());
        for service in &self.project.services {
            for task in self.world.tasks(&service.name) {
                let Some(files) = self.world.witness().files(&task) else { continue };
                let check = |path: &str, property: &str, wanted: &Value| {
                    let found = &files[path][property];
                    let text = format!("in {task}, {path} has the {property} {found}, not {wanted}");
                    Rule::StaysInUse.demands(found == wanted, text)
                };
                check("/nginx.conf", "text", &config)?;
                for ((ledger, path, property), wanted) in &self.expected {
                    if *ledger == service.ledger && service.part.is_empty() {
                        check(path, property, wanted)?;
                    }
                }
            }
        }
        Ok(())
    }
}
