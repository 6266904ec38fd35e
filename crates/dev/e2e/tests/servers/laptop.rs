//! Tests of deploys from a laptop to a remote swarm, over the port that also serves the web dashboard. They cover
//! signing in, and uploading only the files that the manager lacks.

use serde_json::Value;

use crate::deploy::project::{DEPLOY, Project, has};
use crate::operations::setup::swarm;

#[test]
fn an_account_signs_in_once_and_a_job_needs_only_a_url_and_a_token() {
    const LOGIN: &str = "skep login https://$NODE1 --name work -u ada --password-stdin";
    let Some(shell) = swarm(1, 0) else { return };
    let laptop = |script: &str| shell.sh(&format!("unset DOCKER_HOST; export DOCKER_CONFIG=$PWD; {script}"));
    laptop(&format!("echo correct-horse | {LOGIN}")).fails("dashboard.domain");
    laptop(&format!("echo wrong | {LOGIN} --ca ca.pem")).fails("wrong name or password");
    laptop(&format!("echo correct-horse | {LOGIN} --ca ca.pem")).ok();
    let token = laptop("skep token create ci --role operator:shop").ok();
    Project::new(&shell, "shop", "services: {web: {image: skep/whoami}}");
    shell.sh("skep account sign-out ada").ok();
    laptop("skep stack ls").fails("`skep login` signs in again");
    laptop(&format!("cd shop; SSL_CERT_FILE=../ca.pem SKEP_URL=https://$NODE1 SKEP_TOKEN={token} {DEPLOY}")).ok();
    shell.sh("skep explain web").fails("Did you mean shop_web?");
}

#[test]
fn a_deploy_sends_only_contents_that_the_manager_lacks() {
    const SHOP: &str = "
services:
  web: {build: app, command: sleep 1d, stop_signal: KILL, volumes: ['./site:/site:ro']}
  worker: {build: {context: app, args: [ROLE=worker]}, scale: 0}";
    const LARGE: u64 = 2_000_000;
    let Some(shell) = swarm(1, 0) else { return };
    let token = shell.sh("skep token create ci --role operator:shop; docker tag busybox skep.internal/shop/base").ok();
    let shop = Project::new(&shell, "shop", SHOP);
    shop.write("app/Dockerfile", "FROM skep.internal/shop/base\nCOPY . /app");
    shop.exits(
        0,
        &format!(
            "mkdir site app/empty; for in in app site; do head -c {LARGE} /dev/urandom \
        >$in/large; ln -s large $in/link; done"
        ),
    );
    let received =
        || shell.lab.on(1, &["cat", "/sys/class/net/eth0/statistics/rx_bytes"]).ok().parse::<u64>().expect("a number");
    let deploy = |version: u8| {
        // Neither the size nor the time of the file tells its change, and all other files have a new time.
        shop.exits(
            0,
            &format!(
                "touch */*; for in in app site; do echo {version} >$in/v; chmod 750 $in/v; touch -d @9 $in/v; done"
            ),
        );
        let before = received();
        let output =
            shop.exits(0, &format!("SSL_CERT_FILE=../ca.pem SKEP_URL=https://$NODE1 SKEP_TOKEN={token} {DEPLOY}"));
        has(&output, &["Using the swarm at https://"]);
        let look = "md5sum app/link app/v site/link site/v; stat -c '%n %F %a' app/*";
        assert_eq!(shop.inside("web", look), shop.sh(look).ok());
        received() - before
    };
    assert!((2 * LARGE..3 * LARGE).contains(&deploy(1)));
    assert!(deploy(2) < LARGE / 20);
    shell.lab.api("POST", "/build/prune?all=1", &Value::Null);
    assert!(deploy(3) > 2 * LARGE);
    assert_eq!(shell.lab.api("POST", "/skep/contents?store=shop", &"this is not in gzip".into()).0, 400);
}
