//! Tests of skep's own dumps of a real PostgreSQL, in an image of another name that runs a first-start script.

use std::fmt::Write as _;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use skep_e2e::Lab;
use skep_e2e::database::image;

use crate::backups::swarm::Swarm;
use crate::deploy::project::{Project, has};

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

fn deploy(swarm: &Swarm) -> Project<'_> {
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
    swarm.set_target("$PWD/target");
    let shop = Project::new(swarm, "shop", COMPOSE);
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
    let shop = deploy(&swarm);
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
    let shop = deploy(&swarm);
    shop.exits(0, &format!("{PSQL} -c 'create table orders as select 1'; skep backup now"));
    shop.exits(0, &format!("{PSQL} -c 'insert into orders values (2)' -c 'create database scratch'"));
    let load = "skep backup cat data dump >dump.sql; skep exec -T db psql -d scratch <dump.sql";
    has(&shop.exits(3, load), &["the database postgres has tables"]);
    assert_eq!(shop.sh(&format!("{PSQL} -c 'select count(*) from orders'")).ok(), "2");
}
