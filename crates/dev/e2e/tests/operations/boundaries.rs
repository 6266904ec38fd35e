//! Tests that an *operator*, a user whose role is limited to certain stacks, cannot reach beyond those stacks
//! indirectly.
//!
//! The tests try existing volumes, rollbacks, network aliases, error messages and the audit log.

use skep_e2e::shell::Shell;

use crate::operations::setup::{CREATE, swarm};

const SHOP: &str = "--label com.docker.stack.namespace=shop";

/// A swarm in which `$TOKEN` is that of `operator:shop`, and `$OPERATOR` is the docker CLI with it.
fn swarm_with_operator(workers: u8) -> Option<Shell> {
    let mut shell = swarm(1, workers)?;
    let token = shell.sh("skep token create ci --role operator:shop").ok();
    shell.write("config.json", &format!(r#"{{"HttpHeaders":{{"Authorization":"Bearer {token}"}}}}"#));
    let address = shell.lab.address(1);
    shell.export(
        "OPERATOR",
        &format!("env NO_PROXY=* DOCKER_CONFIG=. DOCKER_HOST=tcp://{address}:443 DOCKER_TLS_VERIFY=1"),
    );
    shell.export("TOKEN", &token);
    Some(shell)
}

fn await_task_error(shell: &Shell, service: &str, error: &str) {
    shell.soon(&format!("docker service ps --no-trunc --format '{{{{.Error}}}}' {service}"), error);
}

#[test]
fn an_operator_reaches_no_host_folder_through_the_name_of_its_volume() {
    let Some(shell) = swarm_with_operator(1) else { return };
    shell.sh("mkdir folder; echo original >folder/file").ok();
    let on_worker = format!("{CREATE} {SHOP} --constraint node.role==worker --restart-condition none");
    let folder = "volume-opt=type=none,volume-opt=o=bind,volume-opt=device=$PWD/folder";
    let certs = format!("src=shop_certs,dst=/certs,readonly,volume-label=com.docker.stack.namespace=shop,{folder}");
    shell.sh(&format!("{on_worker} --name shop_web --mount {certs} busybox sleep 1d")).ok();
    shell.soon("$OPERATOR docker exec shop_web.1 cat /certs/file", "original");

    let write = "busybox sh -c 'echo changed >/data/file; sleep 1d'";
    shell.sh(&format!("$OPERATOR {on_worker} --name shop_second --mount src=shop_certs,dst=/data {write}")).ok();
    await_task_error(&shell, "shop_second", "the volume shop_certs has a driver or options");
    let files = "get --oauth2-bearer $TOKEN https://$NODE1/skep/nodes/node2/skep/volumes";
    shell.says(&format!("{files}/shop_certs/file?path=file -X PUT -d changed"), "has a driver or options");
    assert_eq!(shell.sh("cat folder/file").ok(), "original");

    // The operator's own volumes work, and an admin mounts any.
    shell.sh(&format!("$OPERATOR {on_worker} --name shop_own --mount src=shop_data,dst=/data {write}")).ok();
    shell.soon(&format!("{files}/shop_data/file?path=file"), "changed");
    shell.sh(&format!("{on_worker} --name shop_admins --mount src=shop_certs,dst=/data {write}")).ok();
    shell.soon("cat folder/file", "changed");
}

const DATABASE: &str = "
version: '3.8'
services:
  db: { image: busybox, command: [sh, -c, 'echo rows >/data/file; sleep 1d'], stop_grace_period: 1s, volumes: ['db:/data'] }
volumes: { db: {} }
";

#[test]
fn a_volume_belongs_to_the_stack_in_its_label_whatever_its_name() {
    let Some(shell) = swarm_with_operator(0) else { return };
    shell.sh("docker volume create --label com.docker.stack.namespace=shop_eu shop_eu_db").ok();
    shell.sh("docker volume create shop_plain").ok();
    for (volume, reason) in [("shop_eu_db", "belongs to the stack"), ("shop_plain", "belongs to no stack")] {
        shell.says(&format!("get --oauth2-bearer $TOKEN https://$NODE1/skep/volumes/{volume}/files"), reason);
        shell
            .sh(&format!("$OPERATOR {CREATE} {SHOP} --name {volume} --mount src={volume},dst=/d busybox sleep 1d"))
            .ok();
        await_task_error(&shell, volume, reason);
    }

    shell
        .sh(&format!("$OPERATOR {CREATE} {SHOP} --name shop_early --mount src=shop_us_db,dst=/d busybox sleep 1d"))
        .ok();
    shell.lab.await_running("shop_early", 1);
    shell.write("stack.yml", DATABASE);
    let deploy = "docker stack deploy --resolve-image never -c stack.yml";
    shell.sh(&format!("{deploy} shop_us")).fails("which belongs to the stack shop");
    shell.write("consent.yml", "{version: '3.8', services: {db: {deploy: {labels: {skep.volume.leave: shop_us_db}}}}}");
    shell.sh(&format!("{deploy} -c consent.yml shop_us")).ok();
    await_task_error(&shell, "shop_us_db", "was created by an operator of the stack");
}

#[test]
fn a_failed_update_brings_a_mount_back_only_if_an_admin_chose_to_roll_back() {
    let Some(shell) = swarm_with_operator(0) else { return };
    let roll_back = "--update-failure-action rollback --update-monitor 720h";
    let create = format!("{CREATE} {SHOP} --mount type=bind,src=$PWD,dst=/host");
    shell.sh(&format!("{create} --name shop_operators busybox sleep 1d")).ok();
    shell.sh(&format!("{create} --name shop_admins {roll_back} busybox sleep 1d")).ok();
    shell.lab.await_running("shop_operators", 1);
    shell.lab.await_running("shop_admins", 1);
    shell.change(&format!("$OPERATOR docker service update -d {roll_back} shop_operators"));
    for (service, outcome) in [
        ("shop_operators", "not rolled back, because no admin chose that action: an admin must first deploy"),
        ("shop_admins", "roll"),
    ] {
        shell.change(&format!("docker service update -d --mount-rm /host {service}"));
        shell.soon(&format!("docker exec {service}.1 sh -c 'test -e /host || echo unmounted'"), "unmounted");
        shell.sh(&format!("$OPERATOR docker kill {service}.1")).ok();
        shell.soon(&format!("docker service inspect -f '{{{{.UpdateStatus.Message}}}}' {service}"), outcome);
    }
    let mounts = "docker service inspect -f '{{len .Spec.TaskTemplate.ContainerSpec.Mounts}}'";
    assert_eq!(shell.sh(&format!("{mounts} shop_operators shop_admins")).ok(), "0\n1");
    let rollbacks = format!("grep service.rollback {}", shell.lab.data_root(1).join("audit.log").display());
    shell.soon(&rollbacks, "shop_admins");
    assert_eq!(shell.sh(&rollbacks).ok().lines().count(), 1);
}

#[test]
fn an_alias_answers_only_the_routes_of_its_own_stack() {
    let Some(shell) = swarm_with_operator(0) else { return };
    shell.sh(&format!("$OPERATOR docker network create -d overlay {SHOP} shop_net")).ok();
    shell.sh(&format!("$OPERATOR {CREATE} {SHOP} --name shop_any --network name=shop_net,alias=auth skep/whoami")).ok();
    shell.lab.await_running("shop_any", 1);
    for stack in ["bank", "shop"] {
        let guard = format!("-l traefik.http.middlewares.{stack}.forwardauth.address=http://auth/verify");
        let route = format!("-l skep.http=http://{stack}.test -l skep.http.middlewares={stack} {guard}");
        shell
            .sh(&format!("{CREATE} -l com.docker.stack.namespace={stack} --name {stack}_web {route} skep/whoami"))
            .ok();
        shell.lab.await_running(&format!("{stack}_web"), 1);
    }
    let status = "get -o /dev/null -w '%{http_code}'";
    shell.soon(&format!("{status} http://shop.test"), "200");
    assert_eq!(shell.sh(&format!("{status} http://bank.test")).ok(), "500");
}

#[test]
fn only_an_admin_sees_why_an_order_failed_on_the_swarms_side() {
    let Some(shell) = swarm_with_operator(0) else { return };
    let dns = "certificatesresolvers.unused.acme.dnschallenge";
    shell.sh(&format!("skep proxy set {dns}.provider=cloudflare {dns}.cloudflare.token=PRIVATE")).ok();
    assert!(shell.sh("skep proxy settings | grep cloudflare.token").ok().ends_with("(hidden)"));
    let acme = "certificatesresolvers.own.acme";
    shell.sh(&format!("skep proxy set {acme}.caserver=https://$NODE1:1/PRIVATE {acme}.tlschallenge=true")).ok();
    let router = "-l traefik.http.routers.web";
    let route = format!("{router}.rule='Host(`shop.example.com`)' {router}.tls.certresolver=own");
    let port = "-l traefik.http.services.web.loadbalancer.server.port=80";
    shell
        .sh(&format!(
            "docker network create -d overlay net; {CREATE} --name web --network net {route} {port} skep/whoami"
        ))
        .ok();
    let admin = shell.sh("skep token create all --role admin").ok();
    for (path, failure) in [("proxy", r#""Error":"[^"]*"#), ("services/web/explain", r#"Ordering[^"]*"#)] {
        let read =
            |token: &str| format!("get --oauth2-bearer {token} https://$NODE1/skep/{path} | grep -o '{failure}'");
        shell.soon(&read(&admin), "PRIVATE");
        let seen = shell.sh(&read("$TOKEN")).ok();
        assert!(seen.contains("only an admin may see the reason") && !seen.contains("PRIVATE"), "{seen}");
    }
}

#[test]
fn an_operator_cannot_push_older_lines_out_of_the_audit_log() {
    let Some(shell) = swarm_with_operator(0) else { return };
    shell.sh(&format!("docker volume create {SHOP} shop_data")).ok();
    let url = format!("https://$NODE1/skep/volumes/shop_data/files?n=[1-1000]&path={}", "%01".repeat(500));
    shell.sh(&format!("get --oauth2-bearer $TOKEN \"{url}\" >answers")).ok();
    // The allowance grows again, so the very last request may be admitted.
    shell.says("tail -c 1000 answers", "too many audited requests");
    let bytes = std::fs::metadata(shell.lab.data_root(1).join("audit.log")).unwrap().len();
    assert!((1 << 20..2 << 20).contains(&bytes), "{bytes}");
    shell.sh("$OPERATOR docker service ls").ok();
}
