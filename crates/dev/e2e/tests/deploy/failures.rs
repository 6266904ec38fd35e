//! Tests that a failed deploy leaves the stack as it was, that a deploy does what its dry run predicted, and that a
//! changed secret replaces only the tasks that use it.

use crate::deploy::project::{DEPLOY, Project, has, swarm};

const CHAIN: &str = r#"
x-service: &service
  image: busybox
  command: sh -c 'echo "release $$RELEASE"; [ "$$HOSTNAME$$RELEASE" != thirdbroken ] && exec sleep 1d'
  environment: [RELEASE, TOKEN]
  stop_grace_period: 100ms
services:
  first:
    <<: *service
    secrets: [password]
  second:
    <<: *service
    volumes: ["./settings:/settings:ro"]
    depends_on: [first]
  third:
    <<: *service
    hostname: third
    depends_on: [second]
  debug:
    <<: *service
    profiles: [debug]
secrets:
  password: {file: password}
"#;

/// The values of the secret and of the variable, none of which may be shown.
const HIDDEN: [&str; 4] = ["first-password", "second-password", "third-password", "private-token"];

#[test]
fn a_stack_changes_as_planned_or_not_at_all() {
    let Some(shell) = swarm(1, 1) else { return };
    let chain = Project::new(&shell, "chain", CHAIN);
    chain.write(".env", "RELEASE=good\nTOKEN=private-token\n");
    chain.write("password", "first-password");
    chain.write("settings", "old");
    chain.deploy(0);
    the_third_service_takes_all_back(&chain);
    a_wrong_tag_stops_nothing(&chain);
    a_secret_replaces_only_its_users(&chain);
    a_profile_stays_on(&chain);
    chain.exits(1, "skep stack plan --no-such-flag");
    chain.exits(0, "skep stack rm chain");
    assert_eq!(chain.sh("skep stack ls -q; docker service ls -q; docker secret ls -q; docker config ls -q").ok(), "");
}

fn the_third_service_takes_all_back(chain: &Project<'_>) {
    chain.edit(".env", "good", "broken");
    chain.write("password", "second-password");
    chain.write("settings", "new");
    has(&chain.deploy(3), &["Cause: chain_third", "| release broken"]);
    assert_eq!(chain.inside("first", "echo $RELEASE $(cat /run/secrets/password)"), "good first-password");
    assert_eq!(chain.inside("second", "echo $RELEASE $(cat /settings)"), "good old");
    assert_eq!(chain.inside("third", "echo $RELEASE"), "good");
    assert_eq!(chain.sh("skep stack ls --format {{.State}}").ok(), "rolled back");
    chain.edit(".env", "broken", "good");
    chain.write("password", "first-password");
    chain.write("settings", "old");
}

fn a_wrong_tag_stops_nothing(chain: &Project<'_>) {
    let before = chain.sh("skep stack ps chain --all -q").ok();
    // No registry has this name, so nothing outside the lab is asked.
    chain.write("tag.yaml", "services: {third: {image: skep.internal/chain/none:1}, first: {user: alice}}");
    has(&chain.exits(1, &format!("{DEPLOY} -f compose.yaml -f tag.yaml")), &["skep.internal/chain/none:1"]);
    assert_eq!(chain.sh("skep stack ps chain --all -q").ok(), before);
}

fn a_secret_replaces_only_its_users(chain: &Project<'_>) {
    let tasks = || ["first", "second", "third"].map(|service| chain.tasks(service));
    let password = || chain.inside("first", "cat /run/secrets/password");
    let before = tasks();
    chain.write("password", "second-password");
    let mut shown = chain.exits(2, "skep stack plan --monitor 500ms");
    has(&shown, &["~ update  chain_first", "stops chain_first.1", "= keep    chain_second, chain_third"]);
    let plan = chain.sh("skep stack plan --monitor 500ms --format json").stdout;
    shown += &plan;
    let plan: serde_json::Value = serde_json::from_str(&plan).expect("JSON");
    let from_plan = format!("{DEPLOY} --basis {}", plan["Basis"]);
    shown += &chain.exits(0, &from_plan);
    let after = tasks();
    assert!(after[0] != before[0] && after[1..] == before[1..], "{before:?} became {after:?}");
    let planned = plan["Services"].as_array().expect("a list").iter().find(|service| service["Name"] == "chain_first");
    let node = chain.sh("docker service ps -f desired-state=running --format {{.Node}} chain_first").ok();
    assert_eq!(planned.expect("a plan of the service")["Starts"], serde_json::json!([node]));

    chain.write("password", "third-password");
    shown += &chain.exits(1, &from_plan);
    assert_eq!(password(), "second-password");
    shown += &chain.exits(0, "skep secret set chain_password - <password");
    assert_eq!(password(), "third-password");
    let question = chain.exits(1, "skep rollback chain");
    shown += &chain.exits(0, question.rsplit(": ").next().expect("the command for the old value"));
    assert_eq!(password(), "second-password");
    assert_eq!(tasks()[1..], before[1..]);

    let lists = "for command in history diff inspect; do skep stack $command chain --format json; done
        skep stack diff chain 1; docker events --since 1h --until 0s --format '{{json .}}'
        docker secret inspect $(docker secret ls -q)";
    shown += &chain.exits(0, lists);
    for value in HIDDEN {
        let hash = chain.sh(&format!("printf {value} | sha256sum | cut -c1-12")).ok();
        assert!(!shown.contains(value) && !shown.contains(&hash), "{value} is shown:\n{shown}");
    }
    chain.write("password", "second-password");
}

fn a_profile_stays_on(chain: &Project<'_>) {
    has(&chain.exits(0, &format!("{DEPLOY} --profile debug")), &["+ create  chain_debug"]);
    has(&chain.exits(0, "skep stack plan --monitor 500ms"), &["Nothing would change"]);
    has(&chain.exits(2, "skep stack plan --monitor 500ms --profile ''"), &["- remove  chain_debug"]);
}
