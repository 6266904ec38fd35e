//! Tests of translating services: names, templates, restarts, dependencies, updates, limits and secrets.

use std::time::Duration;

use proptest::proptest;
use skep_compose::Kind;
use skep_model::deploys::stack::{Condition, Gate};
use skep_model::services::service::{Mode, UpdateOrder};
use skep_model::services::task::{RestartCondition, Seccomp};
use skep_model::services::template::{SlotContext, expand};
use skep_model::{Labels, ServiceId};

use super::*;

const ONE_JOB: Mode = Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };

/// The value that the second replica gets for a variable with this text.
fn in_task(text: &str) -> String {
    let files = folder(&web_file("environment: [A]"), &[]).with_variable("A", text);
    let line = spec(&of_files(&files), "web").task.container.env[0].clone();
    let (service_id, service_labels) = (&ServiceId::from_bits(1), &Labels::from([("zone".into(), "a".into())]));
    let context = SlotContext { service_id, service_name: "shop_web", service_labels, slot: 2 };
    expand(&line, &context).unwrap().strip_prefix("A=").unwrap().to_owned()
}

#[test]
fn braces_reach_the_task_as_they_are_and_the_swarms_templates_are_filled_in() {
    for text in ["{{ user }}", "{{.Name}}", "{{{a}}}", "{{", "{{\"a\"}}", "{{ if .X }}a{{ end }}", "a {{- 1 -}} b"] {
        assert_eq!(in_task(text), text);
    }
    assert_eq!(in_task("{{.Service.Name}}-{{ .Task.Slot }}"), "shop_web-2");
    assert_eq!(in_task("{{ user }} {{.Task.Slot}}"), "{{ user }} 2");
    assert_eq!(in_task("{{index .Service.Labels \"zone\"}}"), "a");
    assert_eq!(in_task("{{if eq .Task.Slot \"1\"}}first{{else}}{{.Task.Slot}}{{end}}"), "2");
    assert_eq!(web("hostname: '{{.Node.Hostname}}'").task.container.hostname, "{{.Node.Hostname}}");
}

proptest! {
    #[test]
    fn any_text_without_a_field_of_the_swarm_reaches_the_task(text in r#"(\{\{|\}\}|[{}"`\\ .aä-]|if|end){0,12}"#) {
        assert_eq!(in_task(&text), text);
    }
}

#[test]
fn a_name_that_a_swarm_forbids_is_changed_and_stays_an_alias() {
    let long = "x".repeat(70);
    let translation =
        stack(&format!("services: {{ a.b: {{ image: a }}, {long}1: {{ image: a }}, {long}2: {{ image: a }} }}"));
    assert_eq!(translation.requested.services.len(), 3);
    assert_eq!(spec(&translation, "a-b").networks()[0].aliases, ["a.b"]);
    assert_refused(&folder("services: { a.b: { image: a }, a-b: { image: a } }", &[]), "two services would be named");
}

#[test]
fn restart_decides_the_policy_and_makes_no_job() {
    let policy = |keys: &str| {
        let spec = web(keys);
        assert_eq!(spec.mode, Mode::Replicated { replicas: 1 });
        spec.task.restart.map(|policy| (policy.condition, policy.max_attempts)).unwrap()
    };
    assert_eq!(policy(""), (RestartCondition::OnFailure, 0));
    assert_eq!(policy("restart: no"), (RestartCondition::None, 0));
    assert_eq!(policy("restart: unless-stopped"), (RestartCondition::Any, 0));
    assert_eq!(policy("restart: 'on-failure:3'"), (RestartCondition::OnFailure, 3));
    assert_eq!(policy("restart: no, deploy: { restart_policy: { condition: any } }"), (RestartCondition::Any, 0));
    assert_web_refused("restart: sometimes", "use no, always");
}

#[test]
fn an_awaited_service_is_a_job_that_is_repeated_only_after_a_failure_and_conditions_are_gates() {
    let translation = stack(
        "services:
           db: { image: db }
           off: { image: a, scale: 0 }
           debug: { image: a, profiles: [debug] }
           migrate: { image: web, restart: always, depends_on: [db] }
           web:
             image: web
             depends_on:
               db: { condition: service_healthy, restart: true }
               migrate: { condition: service_completed_successfully }
               off: { condition: service_healthy }
               debug: { condition: service_started, required: false }",
    );
    let migrate = spec(&translation, "migrate");
    assert_eq!(
        (migrate.mode, migrate.task.restart.unwrap().condition, migrate.update),
        (ONE_JOB, RestartCondition::OnFailure, None)
    );
    assert_warns(&translation, "migrate is restarted only after a failure");
    let gate = |service: &str, condition, restarts| Gate { service: service.into(), condition, restarts };
    assert_eq!(service(&translation, "migrate").gates, [gate("shop_db", Condition::Started, false)]);
    let gates = [gate("shop_db", Condition::Healthy, true), gate("shop_migrate", Condition::Completed, false)];
    assert_eq!(service(&translation, "web").gates, gates);
}

#[test]
fn steps_before_the_start_run_in_order_with_the_mounts_and_without_the_names_of_their_service() {
    let translation = stack(
        "services:
           db: { image: db }
           web:
             image: web
             user: app
             container_name: www
             ports: ['80:80']
             environment: { A: 1, B: 2 }
             volumes: [/cache]
             depends_on: [db]
             pre_start: [{ command: migrate, environment: { B: 3 } }, { command: chown, image: busybox }]",
    );
    let awaited = |key: &str| Vec::from_iter(service(&translation, key).gates.iter().map(|gate| gate.service.as_str()));
    assert_eq!(awaited("web-pre-start-1"), ["shop_db"]);
    assert_eq!(awaited("web-pre-start-2"), ["shop_db", "shop_web-pre-start-1"]);
    assert_eq!(awaited("web"), ["shop_db", "shop_web-pre-start-1", "shop_web-pre-start-2"]);
    let (first, second) = (spec(&translation, "web-pre-start-1"), spec(&translation, "web-pre-start-2"));
    let container = &first.task.container;
    assert_eq!((first.mode, &*container.image, &*container.user), (ONE_JOB, "web", "app"));
    assert_eq!((container.args.join(" "), container.env.join(" ")), ("migrate".into(), "A=1 B=3".into()));
    assert_eq!(container.mounts[0].source, "shop_web_cache.1");
    assert!(first.endpoint.is_none() && first.networks()[0].aliases.is_empty());
    assert_eq!(container.extras.as_ref().unwrap().container_name, "");
    assert_eq!((&*second.task.container.image, &*second.task.container.user), ("busybox", ""));
}

#[test]
fn tasks_may_overlap_unless_they_would_meet() {
    let may_overlap = |keys: &str| skep_model::services::overlap::overlap_obstacle(&web(keys)).is_none();
    for keys in ["ports: ['80:80']", "volumes: ['/srv/a:/a:ro', '/var/run/docker.sock:/d.sock']", "tmpfs: /tmp"] {
        assert!(may_overlap(keys), "{keys}");
    }
    for keys in [
        "volumes: [/data]",
        "volumes: ['./data:/data']",
        "volumes: ['/srv/a:/a']",
        "ports: [{ target: 80, published: 80, mode: host }]",
        "networks: { default: { ipv4_address: 10.1.0.2 } }",
        "network_mode: host",
        "container_name: www",
        "devices: [/dev/ttyUSB0]",
        "deploy: { placement: { max_replicas_per_node: 1 } }",
        "labels: { skep.stop-after: 30s }",
        "volumes: ['/usr/share/app/data:/a']",
    ] {
        assert!(!may_overlap(keys), "{keys}");
    }
    let own = stack(&web_file("volumes: [/data], deploy: { update_config: { order: start-first } }"));
    assert!(service(&own, "web").has_own_order && spec(&own, "web").update.unwrap().order == UpdateOrder::StartFirst);
}

#[test]
fn the_monitor_option_replaces_the_period_of_the_file() {
    let bundle = Bundle::of_text("shop", &web_file("deploy: { update_config: { monitor: 1m } }"));
    let period = |monitor| spec(&translate(&bundle, monitor).unwrap(), "web").update.unwrap().monitor;
    assert_eq!((period(None), period(Some(Duration::ZERO))), (Some(Duration::from_secs(60)), Some(Duration::ZERO)));
}

#[test]
fn labels_for_skep_and_for_proxies_reach_the_service() {
    let spec = web("labels: { skep.http: shop.example, traefik.enable: 'true', team: a }");
    assert!(
        ["skep.http", "traefik.enable"].iter().all(|key| spec.labels.contains_key(*key))
            && !spec.labels.contains_key("team")
    );
    assert_eq!(
        Vec::from_iter(spec.task.container.labels.keys()),
        ["com.docker.stack.namespace", "team", "traefik.enable"]
    );
    let of_stack_file = web("labels: { traefik.enable: 'false' }, deploy: { labels: { traefik.port: '80' } }");
    assert!(!of_stack_file.labels.contains_key("traefik.enable"));
    assert_web_refused("labels: { skep.htpp: a }", "the nearest known one is skep.http");
}

#[test]
fn limits_are_converted_to_those_of_a_service() {
    let resources = web("cpus: 0.1, mem_limit: 64m, memswap_limit: 96m, pids_limit: -1").task.resources.unwrap();
    let limits = resources.limits.unwrap();
    assert_eq!((limits.nano_cpus, limits.memory_bytes, limits.pids), (100_000_000, 64 << 20, 0));
    assert_eq!((resources.swap_bytes, resources.reservations), (Some(32 << 20), None));
    assert_web_refused("memswap_limit: 1g", "set `mem_limit`");
    assert_eq!(web("platform: linux/arm64/v8").task.placement.unwrap().platforms[0].architecture, "arm64");
    assert_web_refused("platform: windows/amd64", "only Linux");
}

#[test]
fn devices_and_security_options_become_settings_of_the_task() {
    let keys = "devices: ['/dev/a:/dev/b:r', 'vendor.example/gpu=0'], gpus: all, entrypoint: '', \
                security_opt: ['no-new-privileges:true', 'seccomp=profile.json', 'label:disable']";
    let translation = of_files(&folder(&web_file(keys), &[("profile.json", "{ \"a\": 1 }")]));
    let container = &spec(&translation, "web").task.container;
    let (extras, privileges) = (container.extras.as_ref().unwrap(), container.privileges.as_ref().unwrap());
    assert_eq!((&*extras.devices[0].path_in_container, &*extras.devices[0].cgroup_permissions), ("/dev/b", "r"));
    let [gpu, cdi] = &extras.device_requests[..] else { panic!("{extras:?}") };
    assert_eq!((gpu.count, &*gpu.capabilities[0][0], &*cdi.driver), (-1, "gpu", "cdi"));
    assert!(extras.no_entrypoint && extras.patient_start && privileges.no_new_privileges);
    assert_eq!(privileges.seccomp, Some(Seccomp::Custom("{\"a\":1}".into())));
    assert_web_refused("security_opt: ['smack=mine']", "is not supported");
    assert_web_refused("runtime: nvidia", "gpus: all");
}

#[test]
fn secrets_and_configs_come_from_files_variables_and_text() {
    let compose = "services: { web: { image: web, secrets: [key, token, theirs], configs: [site, { source: run, target: /run.sh }] } }
secrets: { key: { file: key.pem }, token: { environment: TOKEN }, theirs: { external: true } }
configs: { site: { content: 'listen ${PORT:-80}' }, run: { file: run.sh } }";
    let without_token =
        folder(compose, &[("key.pem", "pem")]).with_entry("/home/u/shop/run.sh", Kind::File, 0o755, b"#!");
    let translation = of_files(&without_token.clone().with_variable("TOKEN", "t"));
    let blobs = translation.requested.secrets.iter().chain(&translation.requested.configs);
    let contents =
        Vec::from_iter(blobs.map(|(name, blob)| format!("{name}={}", String::from_utf8_lossy(&blob.data.0))));
    assert_eq!(contents, ["shop_key=pem", "shop_token=t", "shop_run=#!", "shop_site=listen 80"]);
    let requested = service(&translation, "web");
    let places = Vec::from_iter(
        requested.secrets.iter().chain(&requested.configs).map(|(name, file)| (&**name, &*file.name, file.mode)),
    );
    assert_eq!(
        places[2..],
        [("theirs", "theirs", 0o444), ("shop_site", "site", 0o444), ("shop_run", "/run.sh", 0o555)]
    );
    assert_refused(&without_token, "the variable of this secret is not set");
    assert_refused(&folder(compose, &[]), "cannot read the secret from ./key.pem");
    assert_refused(&folder(compose, &[("key.pem", &"x".repeat(500 << 10))]), "smaller than 500 KiB");
}

#[test]
fn no_refusal_shows_the_value_of_a_variable() {
    for keys in
        ["restart: $A", "platform: $A/b", "userns_mode: $A", "volumes: ['./$A.conf:/a']", "logging: { driver: $A }"]
    {
        let files = folder(&web_file(keys), &[(".env", "A=hunter2")]);
        skep_compose::load(&files, &request().options).unwrap();
        let problem = assert_refused(&files, "");
        assert!(!problem.to_string().contains("hunter2"), "{problem}");
    }
}
