//! Tests of container isolation. A container can get a user namespace of its own, and a process started by
//! `docker exec` never gets the host's `/dev/null` as a standard stream.

use crate::deploy::project::{DEPLOY, Project, has, swarm};
use crate::kubernetes::cluster::Cluster;

const SHOP: &str = "
services:
  db:
    image: busybox
    init: true
    command: httpd -f -h /data
    working_dir: /new/folder
    ports: ['8095:80']
    labels: ['skep.userns=${USERNS:-true}']
    volumes: ['data:/data', './key:/etc/app/config:ro']
    tmpfs: ['/scratch:uid=70,mode=700']
    secrets: [{source: key, uid: '70', mode: 0400}]
    healthcheck: {test: touch /data/row}
  web: {image: busybox, init: true, command: sleep 1d, labels: [skep.userns=true]}
volumes: {data: }
secrets: {key: {file: key}}";

#[test]
fn a_service_has_ids_of_its_own_while_its_volume_keeps_its_owners() {
    let Some(shell) = swarm(1, 1) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    shop.write("key", "word");
    shop.exits(0, &format!("skep node drain node2; USERNS=false {DEPLOY}"));
    shop.inside("db", "cd /data; echo old >before; chown 70:71 before; chmod 600 before");
    shop.exits(0, &format!("{DEPLOY} --give-up USERNS"));
    let [db, web] =
        ["db", "web"].map(|name| shop.inside(name, "awk '{print $2}' /proc/self/uid_map /proc/1/uid_map | uniq"));
    assert!(db != web && db.parse::<u32>().unwrap() > 65_535, "{db} {web}");
    shop.inside("db", "set -e; echo kept >/data/row; mkdir /data/own; chown 70 /data/own; echo >/dev/stdout");
    shop.inside("db", "set -e; rm /bin/vi; touch /bin/busybox a /etc/app/b /dev/c");
    shell
        .says("docker exec -u 70 shop_db.1 sh -c 'touch /scratch/a && cat /data/before /run/secrets/key'", "old\nword");
    shop.exits(0, "docker cp key shop_db.1:/data/copied");
    shell.says("docker cp shop_db.1:/data/before - | tar -tv --numeric-owner", " 70/71 ");

    shell.sh("skep node activate node2; skep volume move shop_data node2").ok();
    shell.soon("get $NODE1:8095/row", "kept");
    let (owners, expected) = ("stat -c %u:%g before row own copied | xargs", "70:71 0:0 70:0 0:0");
    shell.says(&format!("cd {}/volumes/shop_data/_data; {owners}", shell.lab.data_root(2).display()), expected);
    assert_eq!(shop.inside("db", &format!("cd /data; {owners}")), expected);
    shell.lab.lab(&["restart", "node2"]).ok();
    shell.soon("docker exec shop_db.1 cat /proc/self/uid_map", "65535");
    shop.edit("compose.yaml", "sleep 1d,", "sleep 1d, cap_add: [NET_ADMIN],");
    has(&shop.deploy(1), &["NET_ADMIN exclude each other"]);
    shell.change("docker service update -d --label-rm skep.userns shop_web");
    shell.soon("docker exec shop_web.1 cat /proc/self/uid_map", "4294967295");
}

#[test]
fn steps_and_the_folders_above_a_nested_mount_are_in_the_user_namespace() {
    const BLOG: &str = "
services:
  web:
    image: busybox
    command: sleep 1d
    labels: [skep.userns=true]
    volumes: ['site:/www', 'uploads:/www/content/uploads', './key:/www/conf/key:ro', 'uploads:/cache/a/b']
    tmpfs: [/cache]
    working_dir: /www/src/app
    pre_start: [{command: grep 65535 /proc/self/uid_map}, {command: grep 65535 /proc/self/uid_map, per_replica: true}]
volumes: {site: , uploads: }";
    let Some(shell) = swarm(1, 0) else { return };
    let blog = Project::new(&shell, "blog", BLOG);
    blog.write("key", "word");
    blog.deploy(0);
    blog.inside("web", "touch /www/content/new /www/conf/new /cache/a/new new ../new");
    assert_eq!(
        shell
            .sh(&format!("find {} -xdev -uid 65535 ! -path '*/work/*' ! -name work", shell.lab.data_root(1).display()))
            .ok(),
        ""
    );
}

#[test]
fn the_containers_of_a_pod_without_host_users_share_their_ids_and_folders() {
    const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  hostUsers: false
  volumes: [{name: work, emptyDir: {}}]
  initContainers:
  - {name: a, image: busybox, command: [sh, -c, 'cat /proc/1/uid_map >/w/map'], volumeMounts: [{name: work, mountPath: /w}]}
  containers: [{name: b, image: busybox, command: [sleep, 1d], volumeMounts: [{name: work, mountPath: /w}]}]";
    let cluster = Cluster::new(1, 0);
    cluster.kubectl_with_input(&["apply", "-f", "-"], &POD.replace("image:", "imagePullPolicy: Never, image:")).ok();
    let script = "cmp /w/map /proc/1/uid_map; chmod 600 /w/map; wc /var/run/secrets/*/*/token; cat /w/map";
    cluster.soon(&format!("kubectl exec web -- sh -ec '{script}'"), " 65535");
}

#[test]
fn no_exec_or_check_holds_the_hosts_null() {
    let Some(shell) = swarm(1, 0) else { return };
    let note = "echo $(stat -Lc %d /proc/$$/fd/0 /dev/null | uniq | wc -l) >/";
    shell
        .sh(&format!("docker run -d --name box --health-interval 1s --health-cmd '{note}check' busybox sleep 1d"))
        .ok();
    shell.sh(&format!("docker exec -d box sh -c '{note}exec'")).ok();
    shell.soon("docker exec box cat /check /exec", "1\n1");
    shell.says("docker exec box rm /dev/null; docker exec box readlink /proc/self/fd/0", "memfd");
}
