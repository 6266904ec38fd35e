//! Tests of backup hooks. A hook is a user's command that skep runs during a backup. The hooks in these tests dump a
//! PostgreSQL or MariaDB database, fail, or print nothing.
//!
//! skep's built-in database dumps are tested by the module `postgresql`, and by `scripts/gallery`.

use skep_e2e::Lab;
use skep_e2e::database::image;

use crate::backups::swarm::Swarm;
use crate::deploy::project::Project;

/// The labels that the manual of 0.3.0 has advised.
const POSTGRES_RECIPE: &str = r#"    labels:
      skep.backup.hook: pg_dumpall -U $${POSTGRES_USER:-postgres} --clean --if-exists
      skep.backup.hook.load: >-
        user=$${POSTGRES_USER:-postgres};
        sed -E "1,/^.connect/{/^(DROP ROLE IF EXISTS|CREATE ROLE) .?$$user.?;/d}" |
        psql -U $$user -d postgres -v ON_ERROR_STOP=1"#;
const MARIADB_RECIPE: &str = "    labels:
      skep.backup.hook: >-
        MYSQL_PWD=$$MARIADB_ROOT_PASSWORD mariadb-dump -u root --all-databases --single-transaction --routines --events
      skep.backup.hook.load: MYSQL_PWD=$$MARIADB_ROOT_PASSWORD mariadb -u root";

/// The server's script sets a new database up behind a closed port and fills it, as the official images do.
const POSTGRES: &str = "
    [ -e /data/PG_VERSION ] || {
        initdb -U postgres --auth trust --locale C --no-sync
        echo 'create database shop' | postgres --single postgres
        echo 'create table orders as select 0 as id' | postgres --single shop
    }
    exec postgres -h '*' -k '' -c jit=off -c fsync=off";
const MARIADB: &str = r#"
    options='--no-defaults --datadir=/data --user=root --innodb-log-file-size=4M'
    mkdir -p /run/mysqld
    [ -e /data/mysql ] || {
        printf '%s;\n' 'create database shop' 'create table shop.orders as select 0 as id' >/tmp/first.sql
        sh /usr/bin/mariadb-install-db $options --force --skip-test-db
        mariadbd $options --bootstrap </tmp/first.sql
    }
    exec mariadbd $options"#;
const MARIADB_IMAGE: &str = r"
    mkdir root; docker export $(docker create busybox true) | tar -xC root
    programs=$(ls /usr/sbin/mariadbd /usr/bin/mariadb /usr/bin/mariadb-dump /usr/bin/my_print_defaults)
    cp -rL --parents $programs $(ldd $programs | grep -o '/[^ ]* ' | sort -u) /usr/bin/mariadb-install-db root
    for folder in /usr/share/mysql /usr/share/mariadb; do [ ! -e $folder ] || cp -r --parents $folder root; done
    tar -cC root . | docker import -c 'EXPOSE 3306' - mariadb:debian";

/// Deploys a database with these labels, changes it after a backup, and restores it. `client` takes a statement.
fn check_recipe(swarm: &Swarm, recipe: &str, settings: &str, server: &str, client: &str) {
    let compose = format!(
        "volumes: {{data: }}\nservices:\n  db:\n    <<: {{{settings}}}\n    command: sh -e /server\n    \
         volumes: ['data:/data', './server:/server:ro']\n{recipe}"
    );
    swarm.set_target("$PWD/target");
    let shop = Project::new(swarm, "shop", &compose);
    shop.write("server", server);
    shop.deploy(0);
    let sql = |statement: &str| format!("docker exec shop_db.1 {client} \"{statement}\"");
    let rows = format!("echo [$({})]", sql("select id from orders order by id"));
    swarm.soon(&rows, "[0]");
    swarm.sh(&format!("{}; skep backup now", sql("insert into orders values (1)"))).ok();
    swarm.sh(&sql("insert into orders values (2); create table later (id int)")).ok();

    swarm.sh("skep backup restore shop_data --force --load 'cat; false'").fails("the dump was not loaded");
    swarm.says(&rows, "[0 1 2]");
    swarm.sh("skep backup restore shop_data --force").ok();
    swarm.soon(&rows, "[0 1]");
    swarm.sh(&sql("select * from later")).fails("exist");
    swarm.soon("echo [$(docker service ls --format '{{.Name}}')]", "[shop_db]");
}

#[test]
fn the_recipe_for_postgresql_brings_back_exactly_the_rows_of_the_dump() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    let archive = image::archive(&["bin/pg_dump", "bin/pg_dumpall", "bin/psql"]);
    swarm.lab.docker_with_input(1, &["import", "-c", "EXPOSE 5432", "-", image::NAME], &archive).ok();
    let variables = format!("[PGDATA=/data, PGHOST=127.0.0.1, 'PATH={}/bin:/bin']", image::installation().display());
    let settings = format!("image: '{}', user: '{}', environment: {variables}", image::NAME, image::USER);
    check_recipe(&swarm, POSTGRES_RECIPE, &settings, POSTGRES, "psql -U postgres shop -Atc");
}

#[test]
fn the_recipe_for_mariadb_brings_back_exactly_the_rows_of_the_dump() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.sh(MARIADB_IMAGE).ok();
    check_recipe(&swarm, MARIADB_RECIPE, "image: 'mariadb:debian'", MARIADB, "mariadb shop -Ne");
}

#[test]
fn a_hook_that_fails_in_its_pipe_prints_nothing_or_shrinks_leaves_the_last_good_dump() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.set_target("$PWD/target --keep last=1");
    swarm.create("db", "data", "busybox sleep 1d");
    let back_up = |hook: &str| {
        swarm.change(&format!("docker service update -d --label-add 'skep.backup.hook={hook}' db"));
        swarm.sh("skep backup now data")
    };
    back_up("seq 9999").ok();
    let good = swarm.snapshots("data");
    back_up("(seq 9999; exit 7) | cat").fails("exit code 7");
    back_up("seq 9999 >/data/dump").fails("printed no dump");
    back_up("true | gzip").fails("printed no dump");
    back_up("seq 99").fails("has shrunk");
    swarm.await_idle();
    assert_eq!(swarm.snapshots("data"), good);
    swarm.sh("skep backup now --give-up data; skep backup now data").ok();
    swarm.soon("docker service update -d --mount-add src=uploads,dst=/uploads db", "put the label on the database's");
}
