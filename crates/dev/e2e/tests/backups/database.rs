//! Tests that backups of a busy PostgreSQL are consistent. pgbench keeps the database busy. The data and the
//! write-ahead log are in two separate volumes.

use skep_e2e::database::image;
use skep_e2e::{Following, Lab};

use crate::backups::swarm::Swarm;

const BACKUPS: usize = 20;

/// Starts the server. Its log is so small that checkpoints follow one another, and each replaces files of the log.
const SERVER: &str = "
    [ -e /data/PG_VERSION ] || {
        initdb --username postgres --auth trust --locale C --no-sync --wal-segsize 1 --waldir /wal
        echo 'host all all all trust' >>/data/pg_hba.conf
    }
    exec postgres -h '*' -k '' -c jit=off -c shared_buffers=8MB -c min_wal_size=2MB -c max_wal_size=2MB";
/// Leaves pgbench 1,000 accounts and the server one database, so that a backup is small. Writes pgbench's script.
const SHRINK: &str = r"
    psql --quiet -v ON_ERROR_STOP=1 -c 'delete from pgbench_accounts where aid > 1000' -c 'vacuum full pgbench_accounts' \
        -c 'update pg_database set datistemplate = false' -c 'drop database template0' -c 'drop database template1' \
        -c checkpoint -c checkpoint
    pgbench --show-script tpcb-like 2>&1 | sed 's/100000 \* :scale/1000/' >transfer.sql";
/// Every transaction of pgbench adds one amount to these four sums.
const BALANCES: &str = "select 'agree=' || (sum(delta) = all (array[(select sum(abalance) from pgbench_accounts), \
    (select sum(tbalance) from pgbench_tellers), (select sum(bbalance) from pgbench_branches)])) \
    || ' transactions=' || count(*) || ' ' from pgbench_history";

/// Returns the number of transactions in the answer to [`BALANCES`], whose sums must agree.
#[track_caller]
fn transactions(answer: &str) -> u64 {
    let count =
        answer.split_once("agree=true transactions=").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    count.unwrap_or_else(|| panic!("the balances do not agree: {answer}"))
}

#[test]
fn twenty_backups_of_a_busy_database_and_one_of_its_dump_all_have_balances_that_agree() {
    let Some(mut swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.lab.docker_with_input(1, &["import", "-", image::NAME], &image::archive(&["bin/pg_dump"])).ok();
    let programs = image::installation().join("bin").display().to_string();
    let address = swarm.lab.address(1).to_owned();
    for (name, value) in [("PGHOST", &*address), ("PGUSER", "postgres"), ("SERVER", SERVER), ("BALANCES", BALANCES)] {
        swarm.export(name, value);
    }
    swarm.set_target("$PWD/target --keep last=100");
    let settings = format!("--user {} --env PGDATA=/data --env PATH={programs}:/bin", image::USER);
    let flags = format!("{settings} --publish 5432:5432 --mount src=wal,dst={}", image::LOG);
    swarm.create("db", "data", &format!("{flags} {} sh -ec \"$SERVER\"", image::NAME));
    swarm.soon("psql -tc \"select 'answers'\"", " answers");
    swarm.sh(&format!("pgbench --initialize --quiet; {SHRINK}")).ok();
    let load = Following::start(
        swarm.script(&format!("exec {programs}/pgbench -n -f transfer.sql --client 2 --rate 200 --time 900")),
    );
    swarm.soon("psql -tc \"$BALANCES\"", "agree=true");

    let mut earlier = 0;
    for number in 1..=BACKUPS {
        let script = format!(
            "skep volume backup --quiet data
             skep volume restore --quiet wal --force --as wal{number} &
             skep volume restore --quiet data --force --as data{number}; wait $!
             echo \"$BALANCES\" | docker run --rm -i --network none {settings} -v data{number}:/data -v wal{number}:{log} \
                 {image} postgres --single -F postgres
             docker volume rm data{number} wal{number}",
            log = image::LOG,
            image = image::NAME,
        );
        let count = transactions(&swarm.sh(&script).ok());
        assert!(count > earlier, "backup {number} has {count} transactions, and the one before {earlier}");
        earlier = count;
    }

    let hook = "volume-label=skep.backup.hook=pg_dump -h 127.0.0.1 -U postgres";
    let mount = format!("src=data,dst=/data,{hook},volume-label=skep.backup.hook.file=db.sql");
    swarm.change(&format!("docker service update -d --mount-add '{mount}' db"));
    swarm.soon("docker service inspect --format '{{.UpdateStatus.State}}' db", "completed");
    swarm.soon("psql -tc \"$BALANCES\"", "agree=true");
    swarm.sh("skep volume backup data; skep volume restore data --force --as dump").ok();
    let dump = swarm.lab.volume_data(1, "dump").join("db.sql");
    drop(load);
    swarm.sh("pgbench --initialize --init-steps d").ok();
    swarm.sh(&format!("psql --quiet -v ON_ERROR_STOP=1 --file {}", dump.display())).ok();
    assert!(transactions(&swarm.sh("psql -tc \"$BALANCES\"").ok()) > earlier);
}
