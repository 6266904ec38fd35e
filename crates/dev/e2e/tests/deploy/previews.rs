//! Tests of previews, which are temporary copies of a stack. The previews are made from a folder, from CI and from git
//! branches. The module `week` tests a preview with a real database.

use super::git::{commit, serve};
use super::project::{DEPLOY, Project, has, swarm};

/// It names production's things in every way that a file can.
const SHOP: &str = r#"
x-all: &all {image: busybox, init: true, networks: [shared]}
services:
  db:
    <<: *all
    command: httpd -f -h /data
    container_name: database
    healthcheck: {test: 'pidof httpd', interval: 1s, retries: 60}
    volumes: ['data:/data']
    labels: {skep.backup: '@daily'}
  web:
    <<: *all
    command: sh -c 'echo "[$$COLOUR $$SITE]" >/tmp/index.html; exec httpd -f -p 8000 -h /tmp'
    healthcheck: {test: 'pidof httpd', interval: 1s, retries: 60}
    env_file: [.env, more.env]
    environment: {SITE: 'http://shop.test/'}
    ports: ['8080:8000']
    secrets: [key, token]
    volumes: ['.:/project:ro']
    labels: {skep.http: 'http://shop.test'}
  mail: {<<: *all, command: 'true', labels: {skep.cron: '@daily'}}
networks: {shared: {name: shared}}
volumes: {data: {name: orders}}
secrets: {key: {file: key}, token: {external: true}}"#;

fn shop(shell: &skep_e2e::shell::Shell) -> Project<'_> {
    let shop = Project::new(shell, "shop", SHOP);
    for (file, text) in [(".env", "COLOUR=live-red"), ("more.env", "MORE=live-more"), ("key", "live-key")] {
        shop.write(file, text);
    }
    shop.exits(0, &format!("echo live-token | docker secret create token -; {DEPLOY}"));
    shop.exits(0, "skep exec db touch /data/live-row");
    shop
}

#[test]
fn a_preview_from_ci_has_nothing_of_production_and_takes_its_data_along() {
    let Some(shell) = crate::operations::setup::swarm(1, 0) else { return };
    let shop = shop(&shell);
    let token = shell.sh("skep token create ci --role operator:shop--all").ok();
    let ci = format!("SSL_CERT_FILE=../ca.pem SKEP_URL=https://$NODE1 SKEP_TOKEN={token} $SKEP_CLIENT_BIN");
    let deploy = format!("{ci} deploy --monitor 0s --preview Fix/Cart");
    has(&shop.exits(1, "skep deploy --preview a"), &["are off"]);
    shop.exits(0, &format!("skep preview enable --domain try.test --limit 1; {ci} env set --preview all COLOUR=blue"));
    shop.exits(2, &format!("{deploy} --dry-run"));
    assert_eq!(shop.sh("skep preview ls -q").ok(), "");
    shop.exits(0, &deploy);
    shell.soon("get fix-cart.try.test", "[blue http://fix-cart.try.test/]");
    has(&shop.exits(0, &deploy), &["Nothing has changed"]);
    shop.exits(0, &format!("echo own-key | {ci} env set --preview fix-cart --secret KEY"));

    let exec = format!("{ci} exec --preview fix-cart");
    let seen = shop.exits(
        0,
        &format!(
            "{exec} web sh -c 'env; cat /run/secrets/* /project/* /project/.env'; {exec} db sh -c 'echo own-row >/data/row; ls /data'
         {exec} web wget -qO- database/row; docker service inspect shop--fix-cart_mail"
        ),
    );
    has(&seen, &["own-key", "own-row", r#""skep.cron": "off""#]);
    assert!(!seen.contains("live-"), "{seen}");
    shop.exits(0, "cd ..; mkdir target; skep backup-target set $PWD/target --schedule off; skep volume backup --all");
    assert!(!shop.exits(0, "skep backup ls").contains("fix-cart"));
    has(&shop.exits(1, &format!("{ci} exec db true")), &["may not"]);
    has(&shop.exits(1, "skep deploy --preview second"), &["limit of 1"]);
    let by_docker = "docker service create -d -l com.docker.stack.namespace=shop--second busybox";
    has(&shop.exits(1, by_docker), &["is a preview"]);
    shop.write("root.yaml", "services: {web: {volumes: ['/var/run/docker.sock:/s']}}");
    has(
        &shop.exits(1, "skep deploy --preview fix-cart -f compose.yaml -f root.yaml"),
        &["a preview cannot have the mount"],
    );
    let left_out = "{image: busybox, volumes: ['/var/run/docker.sock:/s'], x-skep-preview: false}";
    shop.write("root.yaml", &format!("services: {{agent: {left_out}}}"));
    let plan = shop.sh("skep deploy --preview fix-cart -f compose.yaml -f root.yaml --dry-run");
    assert!(plan.code != 1 && !plan.stdout.contains("agent"), "{plan:?}");

    shop.exits(0, &format!("{ci} down --preview fix-cart; {deploy}"));
    assert_eq!(shop.sh(&format!("{exec} db ls /data")).ok(), "");
    shop.exits(0, "skep preview disable -y");
    shell.soon("echo [$(skep stack ls -q)]", "[shop]");
    assert_eq!(shop.sh("skep exec db ls /data; get shop.test").ok(), "live-row\n[live-red http://shop.test/]");
}

#[test]
fn an_idle_preview_sleeps_whole_and_a_request_wakes_it_unless_a_user_has_stopped_it() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    shop.exits(0, &format!("skep preview enable --domain try.test; {DEPLOY} --preview a"));
    let fall_asleep = || {
        shop.exits(0, "skep preview enable --sleep-after 5s");
        shell.soon("echo [$(docker ps -q)] $(skep preview ls -p shop --format {{.State}})", "[] asleep");
        shop.exits(0, "skep preview enable --sleep-after 1h");
    };
    fall_asleep();
    has(&shop.exits(0, "get -m 40 a.try.test; docker ps"), &["http://a.try.test/]", "shop--a_db"]);
    fall_asleep();
    shop.exits(0, "skep exec --preview a db true");
    fall_asleep();
    shop.exits(0, "skep stop --preview a");
    shell.soon("get a.try.test", "aintenance");
}

#[test]
fn matching_branches_get_previews_up_to_the_limit_which_go_with_them() {
    let Some(shell) = swarm(1, 0) else { return };
    let compose = "
services:
  web:
    build: {dockerfile_inline: \"FROM scratch\\nCOPY . /\"}
    image: shop-web
    command: /busybox httpd -f -h /
    stop_signal: KILL
    environment: {KEY: '${KEY:?}'}
    ports: ['8080:80']";
    let shop = Project::new(&shell, "shop", compose);
    let push = |text: &str| {
        shop.write("index.html", text);
        commit(&shop, text);
    };
    shop.exits(0, "cp /bin/busybox .; echo KEY=live >.env");
    push("released");
    shop.exits(0, &format!("{DEPLOY} -p shop --git {} --watch --interval 1s --env-file .env", serve(&shop) + "#main"));
    let image = shop.sh("docker images -q shop-web").ok();
    shop.exits(0, "git branch other; git branch fix/b; git switch -c fix/a");
    shop.exits(0, "skep preview enable --domain try.test --branches 'fix/*,main' --limit 1");
    let listed = |text: &str| shell.soon("skep preview ls -p shop 2>&1", text);
    listed("fix/b has no preview: the limit");
    listed("A preview reads no .env");
    shop.exits(0, "skep env set --preview all KEY=test");
    shell.soon("get -kL fix-a.try.test", "released");
    has(&shop.exits(0, "get -i fix-a.try.test"), &["https://fix-a.try.test/"]);
    push("mended");
    shell.soon("get -kL fix-a.try.test", "mended");
    has(&shop.exits(0, "get -kL fix-a.try.test/.env"), &["404"]);
    assert_eq!(shop.sh("docker images -q shop-web; get shop.test:8080").ok(), format!("{image}\nreleased"));

    has(&shop.exits(1, "skep preview enable --branches other"), &["removes these previews"]);
    shop.exits(0, "git switch fix/b; git branch -D fix/a");
    shell.soon("echo $(skep stack ls -q) $(get -kL fix-b.try.test)", "shop shop--fix-b released");
    shop.exits(0, "skep preview rm fix/b");
    listed("returns with its next commit");
    push("again");
    shell.soon("get -kL fix-b.try.test", "again");
}

#[test]
fn a_copy_of_a_mounted_project_has_its_data_but_no_env_file_or_secret_and_outlives_a_host() {
    let Some(shell) = swarm(1, 1) else { return };
    let compose = "
services:
  web:
    image: busybox
    init: true
    command: sleep 1d
    env_file: more.env
    secrets: [key]
    volumes: ['.:/app']
  tool: {image: busybox, profiles: [tools], env_file: tool.env}
secrets: {key: {file: key}}";
    let shop = Project::new(&shell, "shop", compose);
    for (file, text) in [(".env", "A=live-a"), ("more.env", "B=live-b"), ("tool.env", "C=live-c"), ("key", "live-key")]
    {
        shop.write(file, text);
    }
    shell.change("docker node update --availability pause node2");
    shop.deploy(0);
    shell.change("docker node update --availability active node2");
    // A deploy replaces no file that a task has written to.
    shop.exits(0, "skep exec -w /app web sh -c 'echo row | tee -a .env more.env tool.env key rows'");
    shop.exits(0, "cd ..; mkdir target; skep backup-target set $PWD/target --schedule off; skep volume backup --all");
    shop.exits(0, "skep preview enable --domain try.test --from-backup");
    let deploy = |node: &str| {
        shop.exits(0, &format!("{DEPLOY} --preview a"));
        let seen = shop.exits(0, "skep exec --preview a web grep -r . /app; skep ps --preview a");
        has(&seen, &["/app/rows:row", node]);
        assert!(!seen.contains("live-"), "{seen}");
    };
    deploy("node2");
    shop.write("page.html", "edited");
    deploy("node2");

    shop.exits(0, "skep lab kill --name $LAB node2");
    shell.soon("docker node ls", "Down");
    shop.exits(0, "skep down --preview a");
    deploy("node1");
    shop.exits(0, "skep exec --preview a web touch /app/newer; skep lab start --name $LAB node2");
    shell.soon("docker node inspect -f '{{.Status.State}}' node2", "ready");
    shop.exits(0, "skep run --preview a web ls /app/newer; skep exec web grep live-a /app/.env");
}
