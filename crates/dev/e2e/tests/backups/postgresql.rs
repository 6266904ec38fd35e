//! Tests of the backups of a real PostgreSQL, in an image of another name that runs a first-start script.

use std::fmt::Write as _;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use skep_e2e::Lab;
use skep_e2e::database::image;
use skep_e2e::shell::Shell;

use crate::backups::swarm::Swarm;
use crate::deploy::project::{Project, has};
use crate::kubernetes::cluster::Cluster;

const COMPOSE: &str = "
services:
  db:
    image: own-db
    pull_policy: never
    environment: {POSTGRES_PASSWORD: first}
    volumes: ['data:/var/lib/postgresql/data', './start:/start:ro']
    healthcheck: {test: pg_isready, interval: 1s}
    labels: {skep.backup.consistency: dump}
volumes: {data: }";

const DOCKERFILE: &str = "FROM base
ENV PGDATA=/var/lib/postgresql/data
USER 0
RUN mkdir -p $PGDATA && chown OWNER $PGDATA
USER OWNER";

/// Like PostGIS it makes a template, and like Supabase a role with a schema.
const START: &str = "
    [ -e $PGDATA/PG_VERSION ] || {
        initdb -U postgres --auth trust --encoding UTF8 --locale C --no-sync
        echo 'host all all all scram-sha-256' >>$PGDATA/pg_hba.conf
        printf '%s\n' 'create database template_maps is_template true' 'create role first' 'create database first' \
            'create schema first authorization first' 'create table first.seed ()' \
            'alter system set temp_buffers = 999' 'alter role all set work_mem = 777' | postgres --single postgres
    }
    exec postgres -h '*' -k '' -c jit=off -c fsync=off";

/// Names that a pattern or a missing quote would get wrong. The admin is `postgres`.
const NAMES: [&str; 10] = [
    "postgrest",
    "xpostgres",
    "Postgres",
    "postgres;",
    "o'neil",
    "a \"b\" c",
    "back\\slash",
    "host=x",
    "größe",
    "$$ :x %s",
];

const PSQL: &str = "skep exec -T db psql -qAt -v ON_ERROR_STOP=1";
/// Newer tools put a random key into each dump.
const CONTENT: &str = "skep exec -T db pg_dumpall | grep -v 'restrict '";

/// Makes the image `own-db`.
fn build_image(swarm: &Shell) {
    let tools = ["bin/pg_dump", "bin/pg_dumpall", "bin/psql", "bin/pg_isready", "bin/vacuumdb"];
    let installation = image::installation();
    let major = installation.file_name().expect("a version").display();
    let variables =
        format!("ENV PG_MAJOR={major} PGHOST=127.0.0.1 PGUSER=postgres PATH={}/bin:/bin", installation.display());
    let user = format!("USER {}", image::USER);
    let mut import = vec!["import"];
    for change in [&*variables, &*user, r#"ENTRYPOINT ["sh", "-e", "/start"]"#, r#"CMD ["postgres"]"#, "STOPSIGNAL INT"]
    {
        import.extend(["-c", change]);
    }
    import.extend(["-", "base"]);
    swarm.lab.docker_with_input(1, &import, &image::archive(&tools)).ok();
    swarm.write("Dockerfile", &DOCKERFILE.replace("OWNER", &image::USER.to_string()));
    swarm.sh("docker build --quiet --tag own-db - <Dockerfile").ok();
}

/// `flags` are those of the target.
fn deploy<'a>(swarm: &'a Swarm, flags: &str, compose: &str) -> Project<'a> {
    build_image(swarm);
    swarm.set_target(&format!("$PWD/target {flags}"));
    let shop = Project::new(swarm, "shop", compose);
    shop.write("start", START);
    shop.deploy(0);
    shop
}

/// Returns statements that create roles, databases, schemas, tables and grants with some of the [`NAMES`].
fn generate(seed: u64) -> Result<String, std::fmt::Error> {
    let mut random = StdRng::seed_from_u64(seed);
    let names = NAMES.map(|name| format!("\"{}\"", name.replace('"', "\"\"")));
    let mut sql = String::new();
    for role in &names {
        let method = ["md5", "scram-sha-256"].choose(&mut random).expect("a method");
        let right = ["login", "nologin", "login createdb", "superuser"].choose(&mut random).expect("a right");
        writeln!(sql, "set password_encryption = '{method}'; create role {role} {right} password 'word';")?;
    }
    for (index, name) in names.iter().enumerate() {
        let [owner, reader] = [(); 2].map(|()| names.choose(&mut random).expect("a role"));
        writeln!(sql, "create schema {name} authorization {owner}; create table {name}.{reader} (line text);")?;
        writeln!(sql, "insert into {name}.{reader} values ('CREATE ROLE postgres;'), ('\\connect postgres');")?;
        writeln!(sql, "grant select on {name}.{reader} to {reader}; alter role {name} set work_mem = {};", 64 + index)?;
        if index > 0 {
            writeln!(sql, "grant {} to {name};", names[random.random_range(0..index)])?;
        }
        if random.random_bool(0.3) {
            writeln!(sql, "create database {name} owner {owner}; revoke connect on database {name} from public;")?;
        }
    }
    Ok(sql)
}

#[test]
fn generated_roles_grants_and_schemas_come_back_the_same_whatever_the_first_start_makes() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    let shop = deploy(&swarm, "", COMPOSE);
    let seed = std::env::var("PROPTEST_RNG_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    let edits = "drop database first; drop table first.seed; alter system set maintenance_work_mem = '9MB';
        alter system reset temp_buffers; alter role all set work_mem = '8MB'; alter role postgres password 'by-sql';
        set password_encryption = md5; create role old login password 'word';";
    shop.write("fill.sql", &(generate(seed).expect("a text") + edits));
    let before = shop.sh(&format!("{PSQL} <fill.sql; {CONTENT}")).ok();
    shop.exits(0, &format!("skep backup now; {PSQL} -c 'drop role old; create table later ()'"));

    shop.exits(0, "skep backup restore data --yes");
    assert_eq!(shop.sh(CONTENT).ok(), before, "seed {seed}");
    let settings = format!("{PSQL} -c 'show maintenance_work_mem' -c 'show work_mem' -c 'show temp_buffers'");
    assert_eq!(shop.sh(&settings).ok(), "9MB\n8MB\n8MB");
    assert_eq!(shop.sh("skep exec -T db tail -n 1 /var/lib/postgresql/data/pg_hba.conf").ok(), "host all all all md5");
}

#[test]
fn a_dump_that_is_loaded_by_hand_refuses_a_server_with_tables() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    let shop = deploy(&swarm, "", COMPOSE);
    shop.exits(0, &format!("{PSQL} -c 'create table orders as select 1'; skep backup now"));
    shop.exits(0, &format!("{PSQL} -c 'insert into orders values (2)' -c 'create database scratch'"));
    let load = "skep backup cat data dump >dump.sql; skep exec -T db psql -d scratch <dump.sql";
    has(&shop.exits(3, load), &["the database postgres has tables"]);
    assert_eq!(shop.sh(&format!("{PSQL} -c 'select count(*) from orders'")).ok(), "2");
}

#[test]
fn a_major_upgrade_stops_nothing_while_the_new_image_lacks_an_extension_or_a_login() {
    const UPGRADE: &str = "skep deploy --monitor 500ms --yes";
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    let shop = deploy(&swarm, "--schedule off", COMPOSE);
    // The same programs under another number are a new major version to skep.
    let newer = "FROM own-db\nENV PG_MAJOR=39\nUSER 0\nRUN rm /usr/share/postgresql/*/extension/intagg*\nUSER OWNER";
    swarm.write("Dockerfile", &newer.replace("OWNER", &image::USER.to_string()));
    swarm.sh("docker build --quiet --tag new-db - <Dockerfile").ok();
    let fill = "create extension intagg; create role guest login; create table orders as select 7";
    shop.exits(0, &format!("{PSQL} -c '{fill}'"));
    shop.inside("db", "sed -i '1i host all guest all trust' $PGDATA/pg_hba.conf");
    shop.edit("compose.yaml", "own-db", "new-db");

    let before = shop.tasks("db");
    has(&shop.exits(3, UPGRADE), &["would lock out the role guest"]);
    shop.exits(0, &format!("{PSQL} -c \"alter role guest password 'word'\""));
    has(&shop.exits(3, UPGRADE), &["has the extension intagg, which the new image lacks"]);
    assert_eq!(shop.tasks("db"), before);

    shop.exits(0, &format!("{PSQL} -c 'drop extension intagg'; {UPGRADE}"));
    assert_eq!(shop.inside("db", "echo $PG_MAJOR $(psql -Atc 'table orders')"), "39 7");
    swarm.soon("echo [$(docker service ls --format '{{.Name}}')]", "[shop_db]");
}

const STATUS: &str = "skep backup status --format '{{.Name}} {{.Protection}} {{.Proved}}.'; skep backup status 2>&1";

#[test]
fn files_are_protected_only_once_the_server_has_started_on_them() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.put_target_on_other_disk();
    swarm.sh("skep settings set alerts.delay=1s").ok();
    let shop = deploy(&swarm, "--schedule @yearly", &COMPOSE.replace("consistency: dump", "keep: last=1"));
    // The running server does not miss this file, and its backup restores byte for byte.
    shop.inside("db", "mv $PGDATA/pg_notify $PGDATA/notify");
    shop.exits(0, "skep backup now");
    swarm.soon(STATUS, "shop_data failing");
    swarm.says(STATUS, "The database did not open its backup: it exited with code 1 and printed");
    swarm.soon("skep alert ls", "backup-not-opened");
    has(&shop.exits(1, "skep backup restore data"), &["could NOT OPEN it"]);

    shop.inside("db", "mv $PGDATA/notify $PGDATA/pg_notify; mv $PGDATA/PG_VERSION $PGDATA/version");
    shop.exits(0, "skep backup now");
    swarm.await_idle();
    swarm.says(STATUS, "shop_data failing");
    shop.inside("db", "mv $PGDATA/version $PGDATA/PG_VERSION; psql -c 'create table orders as select 1' -c checkpoint");
    let table = shop.inside("db", "psql -Atc \"select pg_relation_filepath('orders')\"");
    shop.inside("db", &format!("mv $PGDATA/{table} $PGDATA/table"));
    shop.exits(0, "skep backup now");
    swarm.soon(STATUS, "it has started, but cannot read its data");
    shop.inside("db", &format!("mv $PGDATA/table $PGDATA/{table}"));
    shop.exits(0, "skep backup now");
    swarm.soon(STATUS, "shop_data protected database started.");
    swarm.soon("echo [$(docker service ls --format '{{.Name}}') $(docker volume ls -q)]", "[shop_db shop_data]");
    swarm.soon("skep alert ls | grep -c backup | sed s/^/count=/", "count=0");
}

/// The admin's name is in a Secret, and the start script in a `ConfigMap`. A copy that has a network does not start.
const STATEFUL_SET: &str = "
apiVersion: v1
kind: Secret
metadata: {name: admin}
stringData: {POSTGRES_USER: keeper}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: scripts}
data:
  start: |
    if [ -e $PGDATA/PG_VERSION ]; then test ! -e /sys/class/net/eth0; else initdb -U $POSTGRES_USER --no-sync; fi
    exec postgres -h '*' -k '' -c jit=off -c fsync=off
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      volumes: [{name: scripts, configMap: {name: scripts}}]
      containers:
      - name: db
        image: postgres:own
        envFrom: [{secretRef: {name: admin}}]
        env: [{name: PGDATA, value: /var/lib/postgresql/data/files}]
        readinessProbe: {exec: {command: [pg_isready]}, periodSeconds: 1}
        volumeMounts:
        - {name: rows, mountPath: /var/lib/postgresql/data, subPath: part}
        - {name: scripts, mountPath: /start, subPath: start}
  volumeClaimTemplates:
  - metadata: {name: rows}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

#[test]
fn the_database_of_a_pod_opens_its_backup_with_its_secrets_and_without_a_network() {
    let cluster = Cluster::new(1, 0);
    build_image(&cluster);
    cluster.sh("docker tag own-db postgres:own").ok();
    cluster.apply(STATEFUL_SET);
    cluster.await_rollout("statefulset/db");
    let rename = |from: &str, to: &str| format!("kubectl exec db-0 -- sh -c 'mv $PGDATA/{from} $PGDATA/{to}'");
    cluster.sh(&rename("pg_notify", "notify")).ok();
    cluster.sh("mkdir $OTHER_DISK/target; skep backup target set $OTHER_DISK/target >key").ok();
    cluster.soon(STATUS, "The database did not open its backup: it exited with code 1 and printed");

    cluster.sh(&format!("{}; skep backup now", rename("notify", "pg_notify"))).ok();
    cluster.soon(STATUS, "rows-db-0 protected database started.");
    cluster.soon("echo [$(kubectl get pods -o name)]", "[pod/db-0]");
}

#[test]
fn a_dump_is_protected_only_once_it_has_been_loaded() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.put_target_on_other_disk();
    let shop = deploy(&swarm, "--schedule @yearly", COMPOSE);
    // A dump has the constraint before the rows, which no longer meet it.
    let valid = "create or replace function is_valid() returns bool language sql as";
    let fill = format!(
        "{valid} 'select true'; create table orders (id int check (is_valid())); insert into orders values (1);"
    );
    shop.write("break.sql", &format!("{fill} {valid} 'select false'"));
    shop.exits(0, &format!("{PSQL} <break.sql; skep backup now"));
    swarm.soon(STATUS, "shop_data failing");
    swarm.says(STATUS, "violates check constraint");

    shop.exits(0, &format!("{PSQL} -c \"{valid} 'select true'\"; skep backup now"));
    swarm.soon(STATUS, "shop_data protected dump loaded.");
}
