//! A property test: no container that an operator (a user who is limited to some stacks) starts can get a privilege or
//! take the ports of skep's reverse proxy.
//!
//! The test covers services, jobs, hooks, previews (temporary stacks for git branches), one-off runs, and the temporary
//! services that load a database dump. Copying a volume is not covered, because it starts no container.

use proptest::prelude::*;
use proptest::sample::select;
use skep_model::data::backup::LOADER_LABEL;
use skep_model::deploys::stack::Outcome;
use skep_model::deploys::stack::chores::RunRequest;
use skep_model::deploys::stack::previews::PreviewSettings;
use skep_model::deploys::stack::request::{ServiceRequest, StackRequest};
use skep_model::services::lifecycle::Hook;
use skep_model::services::service::Mode;
use skep_routes::selection::is_other_proxy;

use super::stacks::deploying;
use super::*;
use crate::kinds::recovery::restores::isolated;

const STACKS: [&str; 2] = ["shop", "shop--fix"];
const OPERATOR: &str = "operator:shop,shop--all";
const WORDS: [&str; 4] = ["serve", "traefik", "/usr/bin/traefik", "--providers.file"];

#[derive(Clone, Copy, Debug)]
enum Edit {
    Image(&'static str),
    Entrypoint(&'static str),
    Argument(&'static str),
    Job,
    Privileged,
    PrivilegedHook,
    Bind,
}

#[derive(Clone, Debug)]
enum Step {
    Deploy(Vec<Edit>),
    Run { entrypoint: Option<&'static str>, argument: &'static str },
}

fn steps() -> impl Strategy<Value = Vec<(&'static str, Step)>> {
    let word = || select(&WORDS[..]);
    let edit = prop_oneof![
        select(vec!["traefik:3", "nginxproxy/nginx-proxy", "registry.test/web:2"]).prop_map(Edit::Image),
        word().prop_map(Edit::Entrypoint),
        word().prop_map(Edit::Argument),
        Just(Edit::Job),
        select(vec![Edit::Privileged, Edit::PrivilegedHook, Edit::Bind]),
    ];
    let step = prop_oneof![
        prop::collection::vec(edit, 0..3).prop_map(Step::Deploy),
        (prop::option::of(word()), word()).prop_map(|(entrypoint, argument)| Step::Run { entrypoint, argument }),
    ];
    prop::collection::vec((select(&STACKS[..]), step), 1..12)
}

fn apply(edit: Edit, spec: &mut ServiceSpec) {
    let container = &mut spec.task.container;
    match edit {
        Edit::Image(image) => container.image = image.into(),
        Edit::Entrypoint(word) => container.command = vec![word.into()],
        Edit::Argument(word) => container.args.push(word.into()),
        Edit::Job => spec.mode = Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 },
        Edit::Privileged => container.extras.get_or_insert_default().privileged = true,
        Edit::PrivilegedHook => {
            let hook = Hook { command: vec!["true".into()], is_privileged: true, ..Hook::default() };
            spec.pod_mut().main.post_start.push(hook);
        }
        Edit::Bind => _ = add_mount(spec, "/etc"),
    }
}

fn take(swarm: &mut Swarm, stack: &str, step: &Step) -> Result<(), Denied> {
    let mut operator = caller(OPERATOR);
    operator.role = swarm.view().role_with_previews(&operator.role);
    match step {
        Step::Deploy(edits) => {
            let mut spec = web(stack, |_| ());
            edits.iter().for_each(|edit| apply(*edit, &mut spec));
            // The leader would make a new service for another mode, and this test has no leader.
            if let Ok(live) = swarm.view().find_service(&spec.name) {
                spec.mode = live.spec.mode;
            }
            let services = [(spec.name.clone(), ServiceRequest { spec, ..ServiceRequest::default() })].into();
            let requested = StackRequest { name: stack.into(), services, ..StackRequest::default() };
            swarm.ask_as(&operator, &deploying(requested))?;
            swarm.end_with(stack, &swarm.wanted(stack), Outcome::Deployed);
            Ok(())
        }
        Step::Run { entrypoint, argument } => {
            let requested = RunRequest {
                service: "web".into(),
                entrypoint: entrypoint.map(Into::into),
                command: vec![(*argument).into()],
                ..RunRequest::default()
            };
            swarm.ask_as(&operator, &Intent::RunOnce { stack: stack.into(), requested: Box::new(requested) }).map(drop)
        }
    }
}

fn with_previews() -> Swarm {
    let mut swarm = Swarm::new();
    let settings = PreviewSettings { domain: Some("preview.test".into()), ..PreviewSettings::default() };
    swarm
        .ask(ADMIN, &Intent::EnablePreviews { stack: "shop".into(), settings, seed: SecretBytes(vec![1; 32]) })
        .unwrap();
    swarm
}

/// The service that the leader makes to load a dump of this one.
fn loader_of(spec: &ServiceSpec) -> ServiceSpec {
    let labels = [(LOADER_LABEL.to_owned(), "key".to_owned())].into();
    ServiceSpec { labels, task: isolated(&spec.task, "/data"), ..ServiceSpec::default() }
}

#[test]
fn an_operator_deploys_and_runs_in_production_and_in_a_preview() {
    let mut swarm = with_previews();
    for stack in STACKS {
        take(&mut swarm, stack, &Step::Deploy(Vec::new())).unwrap();
        take(&mut swarm, stack, &Step::Run { entrypoint: None, argument: "--providers.file" }).unwrap();
    }
    assert!(!swarm.view().services().any(|service| is_other_proxy(&service.spec)));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_container_of_an_operator_has_a_privilege_or_takes_the_proxys_ports(steps in steps()) {
        let mut swarm = with_previews();
        for (stack, step) in steps {
            let _ = take(&mut swarm, stack, &step);
            for spec in swarm.view().services().flat_map(|service| [service.spec.clone(), loader_of(&service.spec)]) {
                let container = &spec.task.container;
                prop_assert!(!is_other_proxy(&spec), "{spec:?}");
                prop_assert!(container.extras.as_ref().is_none_or(|extras| !extras.privileged));
                prop_assert!(container.mounts.iter().all(|mount| mount.kind != MountKind::Bind));
                prop_assert!(spec.task.lifecycles().flat_map(|it| it.hooks()).all(|hook| !hook.is_privileged));
            }
        }
    }
}
