//! Tests of `skep volume import`, `export`, `copy` and `rename`. The requests go to the manager node1, for data on
//! node1 itself and on the worker node2.

use skep_e2e::shell::Shell;

use crate::operations::setup::{CREATE, swarm};

const SAMPLE: &str = "mkdir -p in/deep/er; cd in; head -c 3M /dev/urandom >deep/er/rows; ln deep/er/rows hard
    ln -s /nowhere link; mkfifo pipe; truncate -s 8M holes; chown -hR 70:71 .; chmod 700 .; chmod 2750 deep";
const VOLUMES: &str = "skep volume ls --format '{{.Name}} {{.Home}} {{.State}}'";
/// Appends a line to `a` and then to `z`, so at any moment `a` has as many lines or one more.
const LEDGER: &str = "--init busybox sh -c 'cd /data; while :; do echo >>a; echo >>z; usleep 2000; done'";

fn listing(shell: &Shell, folder: &str) -> String {
    shell.sh(&format!("cd {folder}; find . -printf '%p %y %m %U:%G %n %T@ %l\n' | sort; cksum hard holes")).ok()
}

fn data(shell: &Shell, host: usize, volume: &str) -> String {
    format!("{}/volumes/{volume}/_data", shell.lab.data_root(host).display())
}

#[track_caller]
fn assert_of_one_moment(shell: &Shell, folder: &str) {
    let ahead = shell.sh(&format!("cd {folder}; echo $(($(wc -l <a) - $(wc -l <z)))")).ok();
    assert!(ahead == "0" || ahead == "1", "{folder}: a is {ahead} lines ahead");
}

#[test]
fn files_go_in_and_out_whole_or_not_at_all_for_those_who_may() {
    let Some(mut shell) = swarm(1, 1) else { return };
    shell.sh(SAMPLE).ok();
    let sample = listing(&shell, "in");
    shell.sh("skep volume import first in --node node2").ok();
    assert_eq!(shell.sh(VOLUMES).ok(), "first node2 ready");
    shell.lab.docker(2, if shell.lab.speaks(42) { "volume prune --force --all" } else { "volume prune --force" }).ok();
    shell
        .sh("skep volume export first out; skep volume export first all.tar.gz; mkdir gnu; tar -C gnu -xf all.tar.gz")
        .ok();
    shell.sh("skep volume import second all.tar.gz --node node1; skep volume copy second third").ok();
    shell.sh("skep volume export third | skep volume import fourth - --node node2").ok();
    for folder in ["out", "gnu", &data(&shell, 2, "first"), &data(&shell, 2, "fourth")] {
        assert_eq!(listing(&shell, folder), sample, "{folder}");
    }

    shell.sh("skep volume import first in").fails("add --give-up");
    shell.sh("skep volume export first out").fails("overwrites nothing");
    shell.sh("skep volume export unknown nothing").fails("not found");
    for (input, reason) in [
        ("true", "cut short"),
        ("tar -C in -c . | head -c 512", "cut short"),
        ("head -c -4 all.tar.gz", "cut short"),
        ("cat in/hard in/holes in/holes", "cannot read the archive"),
        ("tar -C in -cP ../ca.pem", "could lead out of the folder"),
    ] {
        shell.sh(&format!("{input} | skep volume import first - --replace")).fails(reason);
    }
    let busy = "touch out/log; while :; do echo >>out/log; done & trap \"kill $!\" EXIT";
    shell.sh(&format!("{busy}; skep volume import first out --replace")).fails("\"out/log\" changed while it was read");
    assert_eq!(listing(&shell, &data(&shell, 2, "first")), sample);
    let volumes = shell.lab.data_root(2).join("volumes");
    shell.soon(&format!("echo left: $(find {}/.[a-z]* -name _data | wc -l)", volumes.display()), "left: 0");

    // An ordinary user, over TCP with a token, before the stack exists.
    shell.sh("mkdir -p home/files; echo mine >home/files/note; cp ca.pem home; chown -R 1234 home; chmod 755 .").ok();
    shell.export("DOCKER_CERT_PATH", ".");
    let acting_as = |role: &str| {
        let token = shell.sh(&format!("skep token create {role:.4} --role {role}")).ok();
        format!(
            "cd home; exec 3<$SKEP; SKEP_TOKEN={token} DOCKER_CONFIG=. DOCKER_HOST=tcp://$NODE1:443 DOCKER_TLS_VERIFY=1 \
             setpriv --reuid 1234 --regid 1234 --clear-groups /proc/self/fd/3 volume"
        )
    };
    let [reader, operator] = ["read-only", "operator:shop"].map(acting_as);
    shell.sh(&format!("{operator} import shop_files.pg files --node node2")).ok();
    shell.sh(&format!("{operator} copy shop_files.pg shop_copy")).ok();
    assert_eq!(shell.sh(&format!("{operator} export shop_copy back; cat back/note")).ok(), "mine");
    shell.sh(&format!("{reader} export shop_copy")).fails("it needs the role operator");
    for command in
        ["export first", "import first files --replace", "copy shop_copy first --replace", "rename first shop_x"]
    {
        shell.sh(&format!("{operator} {command}")).fails("belongs to no stack");
    }
    shell
        .sh(&format!("install -m 600 ca.pem home/files/key; {operator} import shop_more files"))
        .fails("cannot read \"files/key\"");
    let audit = "get --unix-socket ${DOCKER_HOST#unix://} http://skep/skep/audit | tr '}' '\\n' | grep 'token oper'";
    ["volume.import", "volume.copy", "volume.export"].iter().for_each(|action| shell.says(audit, action));
}

#[test]
fn a_volume_in_use_is_copied_at_one_moment_replaced_with_consent_and_never_renamed_away() {
    let Some(shell) = swarm(1, 1) else { return };
    shell.sh("mkdir old new; head -c 20M /dev/urandom >old/middle; echo fresh >new/note").ok();
    shell.sh("skep volume import rows old --node node2").ok();
    let create = format!("{CREATE} --name db --restart-delay 100ms --mount src=rows,dst=/data {LEDGER}");
    shell.sh(&create).ok();
    shell.soon("docker exec db.1 ls /data", "middle\nz");
    let task = shell.sh("docker service ps -q db").ok();

    // The reader takes one block, and goes on only when the task has written again.
    let writes = "docker exec db.1 sh -c 'n=$(wc -l </data/z); until [ $(wc -l </data/z) -gt $n ]; do :; done'";
    let slowly = format!("{{ dd bs=512 count=1; timeout 20 {writes} </dev/null; cat; }}");
    shell.sh(&format!("mkdir slow; skep volume export rows | {slowly} | tar -C slow -x")).ok();
    shell.says("skep volume copy rows near", "db goes on writing to rows, and this copy lacks those writes");
    shell.sh("skep volume copy rows far --node node1").ok();
    shell.sh("get -f -X POST --unix-socket ${DOCKER_HOST#unix://} http://skep/skep/volumes/rows/keep-copy").ok();
    for folder in ["slow", &data(&shell, 2, "near"), &data(&shell, 1, "far"), &data(&shell, 2, ".aside/*")] {
        assert_of_one_moment(&shell, folder);
    }
    assert_eq!(shell.sh("docker service ps -q db").ok(), task);

    shell.sh("skep volume copy near rows").fails("add --give-up");
    shell.says("skep volume import rows new --replace", "set aside on node2: `skep volume undo rows`");
    shell.soon("docker exec db.1 ls /data", "a\nnote\nz");
    shell.soon("skep volume inspect rows | grep -c 'node2: set aside'", "2");
    shell.lab.docker(2, "run -d --name plain -v near:/data busybox sleep 1000").ok();
    shell.sh("skep volume import near old --replace").fails("the container plain uses the volume near");

    shell.sh("skep volume rename rows ledger").fails("the service db mounts it");
    shell.sh("docker service rm db; skep volume rename rows ledger").ok();
    shell.says(VOLUMES, "ledger node2 ready");
    shell.sh(&create).fails("its volume rows was renamed to ledger");
    shell.sh(&format!("skep volume rename ledger rows; {create}")).ok();
    shell.soon("docker exec db.1 cat /data/note", "fresh");
}
