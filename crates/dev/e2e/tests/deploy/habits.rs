//! Tests of the short commands that users type by habit, such as `skep explain`, `skep scale` and `skep node rm`.

use super::project::{Project, has, swarm};

const SHOP: &str = r#"
services:
  web: {image: skep/whoami}
  db:
    image: skep/whoami
    volumes: ['data:/data']
    deploy: {placement: {constraints: [node.role == worker]}}
  report: {image: skep/whoami, deploy: {labels: {skep.cron: '30 2 1 1 *'}}}
volumes: {data: }"#;

#[test]
fn short_commands_do_the_job_and_docker_gets_the_others_of_its_groups() {
    let Some(shell) = swarm(1, 1) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    assert_eq!(shop.sh("skep deploy --dry-run --format '{{.Revision}}' || test $? = 2").ok(), "1");
    let deployed = shop.deploy(0);
    assert!(deployed.contains("\n  shop_report runs next at "), "{deployed}");
    has(&shop.exits(0, "skep version"), &["This client: 0.", "node2: 0."]);
    has(&shop.exits(0, "skep explain --exit-code"), &["Nothing is wrong in what was checked", "shop_web"]);
    shell.says("skep explain shop", "Nothing is wrong in what was checked of");

    has(&shop.exits(0, "skep stats"), &["CPU", "shop_web"]);
    shop.exits(0, "skep service scale web=2");
    assert_eq!(shop.tasks("web").len(), 2);
    shop.exits(0, "skep compose restart web");
    shell.soon("skep timeline --kind change", "root restarted web of the stack shop.");

    has(&shop.exits(0, "skep stop report; skep schedule ls"), &["no run yet, stopped"]);

    // The second command is the docker CLI's, and the error of the last is Docker's.
    shop.exits(0, "echo a | skep secret set key -; skep service update -d --secret-add key shop_web");
    let refusal = shop.exits(1, "skep secret rm key");
    assert!(refusal.starts_with("skep: secret ") && refusal.contains("is in use by"), "{refusal}");
    has(&shop.exits(0, "echo b | skep secret set shop_spare"), &["The secret shop_spare was created"]);
    has(&shop.exits(0, "echo c | skep secret set spare"), &["The secret shop_spare has a new value"]);
    shop.exits(0, "skep secret rm spare");
    assert_eq!(shop.sh("skep secret ls --quiet").ok(), "key");

    shop.exits(0, "skep settings set proxy.accesslog=true");
    has(&shop.exits(0, "skep settings ls --format '{{.Key}}={{.Value}}'"), &["proxy.accesslog=true"]);
    has(&shop.exits(1, "skep settings set proxy.accesslog=false alerts.delay=1s"), &["nothing was changed"]);
    shop.exits(0, "skep settings unset proxy.accesslog");
    assert!(!shop.exits(0, "skep settings ls").contains("proxy.accesslog"));
}

#[test]
fn only_a_dead_or_empty_node_and_an_unused_volume_are_removed() {
    let Some(shell) = swarm(1, 2) else { return };
    shell.change("docker node update --availability pause node3");
    let shop = Project::new(&shell, "shop", SHOP);
    shop.deploy(0);
    has(&shop.exits(1, "skep node rm --yes node1"), &["reaches the swarm through node1"]);
    has(&shop.exits(1, "skep node rm --yes node2"), &["skep node drain node2"]);
    has(&shop.exits(1, "skep volume rm --yes data"), &["a service mounts shop_data"]);

    shell.change("docker node promote node3");
    shop.exits(0, "skep node drain --yes node3; skep node rm --yes node3");
    shell.lab.lab(&["kill", "node2"]).ok();
    shell.soon("skep node ls --format '{{.Name}} {{.State}}'", "node2 down");
    has(&shop.exits(1, "skep explain --exit-code"), &["shop_db", "the volume shop_data is on node2, which is down"]);
    has(&shop.exits(1, "skep node rm node2"), &["the volume shop_data was there", "NO backup", "use --yes"]);
    shop.exits(0, "skep node rm --yes node2");
    assert_eq!(shop.sh("skep node ls --quiet").ok(), "node1");

    shop.exits(0, "skep stack down shop; skep volume rm --yes data");
    shell.soon("skep volume ls --quiet | wc -l", "0");
}
