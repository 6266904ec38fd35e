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
    programs=$(ls /usr/sbin/mariadbd /usr/bin/mariadb /usr/bin/mariadb-dump /usr/bin/mariadb-admin /usr/bin/my_print_defaults)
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

/// Deploys a MariaDB that skep knows, with this consistency, and waits until it answers.
fn deploy_mariadb<'a>(swarm: &'a Swarm, consistency: &str) -> Project<'a> {
    swarm.sh(&MARIADB_IMAGE.replace("import", r#"import -c 'ENTRYPOINT ["sh", "-e", "/server"]'"#)).ok();
    let compose = "volumes: {data: }\nservices: {db: {image: 'mariadb:debian', command: --datadir=/data,
        volumes: ['data:/data', './server:/server:ro'], labels: {skep.backup.consistency: METHOD}}}";
    let shop = Project::new(swarm, "shop", &compose.replace("METHOD", consistency));
    shop.write("server", MARIADB);
    shop.deploy(0);
    swarm.soon("docker exec shop_db.1 mariadb -Ne 'select id + 700 from shop.orders'", "700");
    shop
}

#[test]
fn a_dump_of_mariadb_brings_back_history_but_no_dropped_database_and_refuses_a_server_with_tables() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.set_target("$PWD/target");
    let shop = deploy_mariadb(&swarm, "dump");
    let sql = |statement: &str| format!("docker exec shop_db.1 mariadb -Ne '{statement}'");
    swarm.sh(&sql("drop database shop; create database own; create table own.notes as select 7 as id")).ok();
    let prices = "create table own.prices (cents int) with system versioning; insert into own.prices values (100)";
    swarm.sh(&sql(&format!("{prices}; update own.prices set cents = 20"))).ok();
    shop.exits(0, &format!("skep backup now; {}", sql("insert into own.notes values (8)")));

    shop.sh("skep backup cat data dump >dump.sql; skep exec -T db mariadb <dump.sql").fails("this server has tables");
    shop.sh("skep exec -T db mariadb --force <dump.sql || true").ok();
    assert_eq!(swarm.sh(&sql("select sum(id) from own.notes")).ok(), "15");
    shop.exits(0, "skep backup restore data --yes");
    swarm.soon(&format!("echo [$({})]", sql(r#"select sum(id) from own.notes; show databases like "shop""#)), "[7]");
    assert_eq!(swarm.sh(&sql("select sum(cents) from own.prices for system_time all")).ok(), "120");
}

#[test]
fn the_files_of_a_mariadb_that_starts_without_a_table_are_failing() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.set_target("$PWD/target --schedule @yearly");
    let shop = deploy_mariadb(&swarm, "paused");
    // After an orderly stop, no log has the table's pages.
    shop.exits(0, "skep stop db");
    std::fs::remove_file(swarm.lab.volume_data(1, "shop_data").join("shop/orders.ibd")).expect("the table has a file");
    shop.exits(0, "skep backup now");
    swarm.soon("skep backup status 2>&1", "it has started, but cannot read its data: shop orders");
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
