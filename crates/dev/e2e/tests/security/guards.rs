//! Tests of three protections that must not fail open:
//!
//! - A deploy is refused if its labels define a password for a website, but the proxy would not ask for that password.
//! - In a Compose project's folder, a name such as `web` means the project's own service, not another project's
//!   container.
//! - The tokens of a removed account stop working.

use skep_e2e::Following;

use crate::deploy::project::{DEPLOY, Project, has};
use crate::operations::setup::swarm;

#[test]
fn a_password_that_misses_its_site_is_refused_and_the_advised_line_closes_it() {
    const TOOL: &str = "
services:
  tool:
    image: skep/whoami
    labels:
      skep.http: http://tool.test
      traefik.http.middlewares.login.basicauth.users: 'staff:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='
      traefik.http.routers.tool.middlewares: login";
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", TOOL);
    has(&shop.deploy(1), &["`skep.http.middlewares: login`"]);
    shop.edit("compose.yaml", "traefik.http.routers.tool.middlewares", "skep.http.middlewares");
    shop.deploy(0);
    shell.soon("get -o /dev/null -w '%{http_code}' http://tool.test", "401");
    shell.says("get -u staff:secret http://tool.test", "Host: tool.test");
}

#[test]
fn a_name_in_a_projects_folder_is_the_projects_own() {
    let Some(shell) = swarm(1, 0) else { return };
    shell.lab.give_busybox();
    let compose = |service: &str, page: &str| {
        let command = format!("echo {page} >/data/index.html; exec httpd -f -h /data");
        format!(
            "services: {{'{service}': {{image: busybox, command: [sh, -c, '{command}'], volumes: ['data:/data'], \
             stop_signal: KILL}}}}\nvolumes: {{data: }}"
        )
    };
    Project::new(&shell, "other", &compose("web", "other")).deploy(0);
    // The name `db` is also the start of one container id in 256.
    let db = shell.sh("docker ps -qf name=other_web | cut -c1-2").ok();
    let shop = Project::new(&shell, "shop", &compose(&db, "shop"));
    shop.sh(&format!("skep port-forward {db} 0:80")).fails("is not deployed");
    shell.sh(&format!("skep port-forward {db} 0:80")).fails("An id needs 4 letters");
    shop.exits(0, DEPLOY);

    let _forward = Following::start(shell.script(&format!("cd shop; exec $SKEP port-forward {db} 0:80 >../address")));
    shell.soon("curl -s --noproxy '*' $(grep -om1 '127.0.0.1:[0-9]*' address)", "shop");
    has(&shop.exits(0, &format!("skep volume inspect data; skep explain {db}")), &["shop_data"]);
    shop.exits(0, "mkdir ../target; skep backup target set $PWD/../target --schedule off; skep backup now data");
    has(&shop.exits(0, "skep backup ls data"), &["shop_data"]);
    for command in
        ["backup ls", "timeline", "service explain", "volume inspect", "pod ls", "schedule history", "env ls -p"]
    {
        has(&shop.exits(1, &format!("skep {command} nothing")), &["nothing"]);
    }
    // The pipe has no reader any more when the command begins.
    let into_closed_pipe = "mkfifo pipe; exec 4<>pipe 3>pipe 4<&-; skep volume inspect nothing 2>&3 || echo $?";
    assert_eq!(shop.sh(into_closed_pipe).ok(), "141");
}

#[test]
fn the_tokens_of_a_removed_account_end_with_it() {
    const AS_LEAVER: &str = "unset DOCKER_HOST; export DOCKER_CONFIG=$PWD/leaver SSL_CERT_FILE=ca.pem";
    let Some(shell) = swarm(1, 0) else { return };
    shell.sh("echo correct-horse | skep account create bob --role admin --password-stdin; skep proxy ca >ca.pem").ok();
    shell
        .sh(&format!("{AS_LEAVER}; echo correct-horse | skep login https://$NODE1 -u bob --ca ca.pem --password-stdin"))
        .ok();
    shell.sh(&format!("{AS_LEAVER}; skep token create laptop --role admin >first")).ok();
    let with = |token: &str, command: &str| {
        shell.sh(&format!("{AS_LEAVER}; SKEP_URL=https://$NODE1 SKEP_TOKEN=$(cat {token}) $SKEP {command}"))
    };
    with("first", "token create spare --role admin >second").ok();
    shell.soon("skep token ls --format '{{.Name}} {{.MadeBy}} {{.UsedAt}}'", "laptop account bob 20");

    let told = shell.sh("skep account rm bob");
    has(&told.stderr, &["have ended", "laptop", "spare", "docker swarm join-token --rotate manager"]);
    for token in ["first", "second"] {
        assert_ne!(with(token, "account ls").code, 0);
    }
}
