"""The cases of an owner's ordinary work with a replicated volume."""

import statistics
import time
from contextlib import closing

from by_hand import Resource
from common import Failure, require, say, until
from database import FOREIGN_MINOR, TWO_COPIES, Database, mount_point, state
from images import USER
from ledger import PORT, Session, query
from machines import COPIES, Vm

ROUNDS = 15
ROUND_SECONDS = 3
LEAST_RATIO = 0.9


def answer_to_a_deploy(db: Database) -> str:
    options = ["--detach", "--no-resolve-image", "--replicas=0", "--mount=source=probe,target=/data"]
    try:
        db.rig.docker("service", "create", "--name=probe", *options, f"--label={TWO_COPIES[0]}", "busybox")
    except Failure as refused:
        return str(refused)
    db.rig.docker("service", "rm", "probe")
    return "accepted"


def refusal(db: Database) -> None:
    """Without the module or the tools, the deploy is refused and names the package. With them it works at once."""
    vm = db.rig.vms[0]
    module = vm.sh("/sbin/modinfo -n drbd")
    for file, package in ((module, "linux-modules-extra"), ("/sbin/drbdsetup", "drbd-utils")):
        vm.sh(f"mv {file} /hidden; /sbin/depmod")
        until(f"a refusal names {package}", lambda: package in answer_to_a_deploy(db).partition(f"{vm.name} lacks")[2])
        say(answer_to_a_deploy(db))
        vm.sh(f"mv /hidden {file}; /sbin/depmod")
        until("the deploy is accepted", lambda: answer_to_a_deploy(db) == "accepted")


def await_copies_on(db: Database, home: Vm, second: Vm) -> None:
    until(f"the copies are on {home.name} and {second.name}", lambda: db.pair() == (home, second), seconds=600)
    db.check_copies()


def await_no_devices(db: Database) -> None:
    until("no host has a device", lambda: not any(state(vm) or vm.sh("/sbin/losetup") for vm in db.rig.vms))


def third_host(db: Database) -> None:
    """The home stays away, and a third host gets a copy. The old home returns, and stays out."""
    home, second = db.start()
    [third] = set(db.rig.vms) - {home, second}
    home.cut()
    await_copies_on(db, second, third)
    home.power_on()
    db.rig.await_nodes()
    await_copies_on(db, second, third)
    until("the old home has no device", lambda: not state(home))


def lifecycle(db: Database) -> None:
    """A volume is converted, drained, grown, backed up, restored, converted back and forth, and removed."""
    rig = db.rig
    db.create()
    db.verify()

    say("converting")
    db.label(*TWO_COPIES)
    drained, home = db.await_pair()
    db.verify()

    say(f"draining {drained.name}")
    [third] = set(rig.vms) - {drained, home}
    began = time.monotonic()
    rig.docker("node", "update", "--availability=drain", drained.name)
    db.ledger.await_writes(on=home)
    say(f"the writes have paused for {db.ledger.longest_pause(began):.1f} s")
    await_copies_on(db, home, third)

    say("growing")
    started = query(home, "select pg_postmaster_start_time()")
    db.label("skep.volume.size=256M")
    size = f"echo $(($(stat -f -c '%b * %S' {mount_point(home)})))"
    until("the file system has grown", lambda: int(home.sh(size)) > 200 << 20)
    require(query(home, "select pg_postmaster_start_time()") == started, "growing has restarted the database")
    db.check_copies()

    say("filling it up")
    db.ledger.stop()
    folder = mount_point(home)
    home.sh(f"fallocate -l $(($(stat -f -c '%a * %S' {folder}) - {8 << 20})) {folder}/data/large")
    until("the volume is shown as nearly full", lambda: bool(db.inspect()["Replication"]["Filling"]))
    require("nearly full" in rig.skep("service", "explain", "db"), "explain does not name the full volume")
    home.sh(f"rm {folder}/data/large")

    say("backing up and restoring")
    back_up_and_restore(db, home)
    db.check_copies()

    say("converting back")
    rig.docker("service", "update", "--detach", "--label-add=skep.volume.copies=1", "--label-rm=skep.volume.size", "db")
    await_no_devices(db)
    db.verify()

    say("converting again, and removing")
    db.label(*TWO_COPIES)
    home, _ = db.await_pair()
    db.verify()
    rig.docker("service", "rm", "db")
    until("the volume can be removed", lambda: home.docker("volume", "rm", "data"))
    await_no_devices(db)
    until("the volume can be purged", lambda: [rig.skep("volume", "purge", "--force", "data")], seconds=60)
    until("no host has a copy", lambda: not any(vm.sh(f"find {COPIES} -name data.img") for vm in rig.vms))


def back_up_and_restore(db: Database, home: Vm) -> None:
    db.ledger.stop()
    db.rig.set_backup_target()
    db.rig.skep("backup", "now", "--quiet", "data")
    query(home, "insert into commits values (1)")
    db.rig.skep("backup", "restore", "--quiet", "--force", "data")
    db.ledger.start()
    count = until("the database answers", lambda: query(db.ledger.await_writes().vm, "select count(*) from commits"))
    require(count == ["0"], "a row from after the backup has survived the restore")


def commits_a_second(vm: Vm, port: int) -> float:
    with closing(Session(vm, port)) as session:
        commits, began = 0, time.monotonic()
        while time.monotonic() - began < ROUND_SECONDS:
            session.query("insert into commits values (1)")
            commits += 1
        return commits / (time.monotonic() - began)


def speed(db: Database) -> None:
    """PostgreSQL commits at least 0.9 as often as on DRBD that is set up by hand in the same VMs."""
    home, second = db.start()
    db.ledger.stop()
    by_hand, other_port = Resource(FOREIGN_MINOR, home, second), PORT + 1
    by_hand.create(megabytes=128)
    home.sh(f"chown {USER} /mnt")
    home.docker("run", "--detach", "--volume=/mnt:/data", f"--publish={other_port}:{PORT}", "postgres")
    ports = [PORT, other_port]
    for port in ports:
        until("the database has warmed up", lambda: commits_a_second(home, port))
    ratios = []
    for _ in range(ROUNDS):
        ports.reverse()
        rates = {port: commits_a_second(home, port) for port in ports}
        require(db.pair() and by_hand.is_connected(), "a volume has lost its second copy, so the rates mean nothing")
        say(f"commits a second: {rates[PORT]:.0f} with skep, {rates[other_port]:.0f} by hand")
        ratios.append(rates[PORT] / rates[other_port])
    ratio = statistics.median(ratios)
    say(f"the median ratio of {ROUNDS} rounds is {ratio:.2f}, from {min(ratios):.2f} to {max(ratios):.2f}")
    require(ratio >= LEAST_RATIO, f"the ratio is below {LEAST_RATIO}")
