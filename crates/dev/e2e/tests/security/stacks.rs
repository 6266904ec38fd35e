//! Tests that a user whose role is limited to one stack cannot get another stack's images, and cannot gain capabilities
//! through a user namespace.

use skep_e2e::Registry;

use crate::deploy::project::{DEPLOY, Project, has};
use crate::operations::setup::{CREATE, swarm};

#[test]
fn an_operator_gets_the_build_of_another_stack_by_no_id_or_name() {
    let Some(shell) = swarm(1, 1) else { return };
    let bank = Project::new(
        &shell,
        "bank",
        "services: {db: {build: ., image: second-tag, command: sleep 1d, volumes: ['./site:/s:ro']}}",
    );
    bank.write("Dockerfile", "FROM busybox\nRUN touch /private");
    bank.write("site/large", &"x".repeat(1_500_000));
    bank.deploy(0);
    assert_eq!(shell.sh("docker images -aq -f dangling=true").ok(), "", "the files are not listed");
    let id = shell.sh("docker images -q --no-trunc second-tag").ok();
    shell.sh(&format!("printf 'FROM busybox\nENV A=b' | docker build -t by-hand -; {CREATE} by-hand sleep 1d")).ok();
    let token = shell.sh("skep token create ci --role operator:shop").ok();
    let shop = Project::new(&shell, "shop", "services: {web: {image: $IMAGE, pull_policy: never, command: sleep 1d}}");
    shell.write("config.json", &format!(r#"{{"HttpHeaders":{{"Authorization":"Bearer {token}"}}}}"#));
    let operator = "export DOCKER_CONFIG=.. DOCKER_HOST=tcp://$NODE1:443 DOCKER_TLS_VERIFY=1 NO_PROXY=*;";
    let create = format!("{operator} {CREATE} -l com.docker.stack.namespace=shop --name shop_a");
    for image in
        [&id, &id[..19], &format!("busybox@{id}"), &format!("skep.internal/shop/a@{id}"), "second-tag", "by-hand"]
    {
        has(&shop.exits(1, &format!("{create} {image}")), &["an admin must first"]);
        shop.exits(1, &format!("{operator} IMAGE={image} {DEPLOY}"));
    }
    shell.sh("docker tag second-tag skep.internal/shop/lent").ok();
    shop.exits(0, &format!("{operator} IMAGE=skep.internal/shop/lent {DEPLOY}"));
}

#[test]
fn an_operator_adds_a_user_namespace_but_takes_no_capability_out_of_one() {
    let Some(shell) = swarm(1, 0) else { return };
    let token = shell.sh("skep token create ci --role operator:shop").ok();
    shell.write("config.json", &format!(r#"{{"HttpHeaders":{{"Authorization":"Bearer {token}"}}}}"#));
    let stack = "-l com.docker.stack.namespace=shop --name shop_a";
    shell.sh(&format!("{CREATE} {stack} --replicas 0 --cap-add DAC_READ_SEARCH busybox")).ok();
    let update = "DOCKER_CONFIG=. DOCKER_HOST=tcp://$NODE1:443 DOCKER_TLS_VERIFY=1 NO_PROXY=* docker service update -d";
    shell.change(&format!("{update} --label-add skep.userns=true shop_a"));
    shell.soon(&format!("{update} --label-rm skep.userns shop_a"), "DAC_READ_SEARCH without a user namespace");
}

#[test]
fn an_operator_needs_a_login_for_the_private_image_of_another_stack() {
    const IMAGE: &str = "localhost:5000/bank:1";
    const LOGIN: &str = "docker login -u bee -p honey localhost:5000";
    let Some(shell) = swarm(1, 0) else { return };
    let _registry = Registry::start_private(&shell.lab);
    let create = format!("{CREATE} --with-registry-auth --replicas 0");
    shell.sh(&format!("export DOCKER_CONFIG=admin; {LOGIN}; docker tag busybox {IMAGE}; docker push {IMAGE}")).ok();
    shell.sh(&format!("DOCKER_CONFIG=admin {create} {IMAGE}")).ok();
    let token = shell.sh("skep token create ci --role operator:shop").ok();
    shell.write("config.json", &format!(r#"{{"HttpHeaders":{{"Authorization":"Bearer {token}"}}}}"#));
    let operator = "DOCKER_CONFIG=. DOCKER_HOST=tcp://$NODE1:443 DOCKER_TLS_VERIFY=1 NO_PROXY=*";
    let own = format!("{operator} {create} -l com.docker.stack.namespace=shop --name shop_a {IMAGE}");
    shell.sh(&own).fails("another stack pulls it with a login");
    // A login that is stored after a service was written serves its pulls too.
    let vault = "localhost:5000/vault:1";
    shell.sh(&format!("{CREATE} --replicas 0 -l com.docker.stack.namespace=bank {vault}")).ok();
    shell.sh("echo honey | skep registry login localhost:5000 --stack bank -u bee --password-stdin").ok();
    shell.sh(&own.replace(IMAGE, vault)).fails("another stack pulls it with a login");
    shell.sh(&format!("DOCKER_CONFIG=. {LOGIN}; {own}")).ok();
}
