"""The cases in which hosts, links and disks fail. A sleep here is the length of a fault."""

import random
import subprocess
import threading
import time
from contextlib import ExitStack
from typing import Callable

import images
from common import require, say, until
from database import Database, is_frozen, is_in_sync, mount_point, state
from ledger import query
from machines import Vm

# The managers have long acted on a failure by then.
OUTAGE_SECONDS = 30
# A daemon that starts shares one emulated processor with the database.
LONGEST_PAUSE_SECONDS = 5


def time_fault(db: Database, fault: Callable[[], object], survivor: Vm) -> None:
    began = time.monotonic()
    fault()
    row = db.ledger.await_writes(on=survivor)
    say(f"{survivor.name} acknowledges writes {row.acknowledged_at - began:.1f} s after the fault")
    db.verify()


def recover(db: Database) -> None:
    db.rig.revive()
    db.check_copies()


def failover(db: Database) -> None:
    """The home loses its power, and the second host goes on."""
    home, second = db.start()
    time_fault(db, home.cut, second)


def power(db: Database) -> None:
    """After a failover, the old home boots and catches up."""
    failover(db)
    recover(db)


def link(db: Database) -> None:
    """The link between the copies is cut, and the home goes on alone."""
    home, second = db.start()
    time_fault(db, lambda: home.part_from(second), home)
    require(not is_in_sync(db.inspect()), "the home writes alone, and the managers do not know it")
    require("ro:Primary" not in state(second), "the second copy was promoted")
    recover(db)


def isolation(db: Database) -> None:
    """The home is cut off from everything, and the second host goes on."""
    home, second = db.start()
    time_fault(db, home.isolate, second)
    recover(db)


def loser(db: Database) -> None:
    """A frozen home that has lost is never thawed: not by a new daemon, and not when it reaches the managers."""
    home, second = db.start()
    home.isolate()
    isolated_at = time.monotonic()
    db.ledger.await_writes(on=second)
    home.sh("/rig/daemon kill")
    home.await_daemon()
    home.heal()
    home.part_from(second)
    until("the loser has given up its role", lambda: "ro:Primary" not in state(home))
    require(all(row.vm is second for row in db.ledger.sent_since(isolated_at)), "the loser has acknowledged a write")
    recover(db)


def squeeze(db: Database) -> None:
    """The volume takes 64 MB while both hosts have 14 MB of free memory."""
    home, _ = db.start()
    file = f"{mount_point(home)}/data/large"
    db.rig.on_each_vm(lambda vm: vm.sh("/rig/hog"))
    home.sh(f"dd if=/dev/zero of={file} bs=64k count=1024 conv=fsync; rm {file}")
    db.rig.on_each_vm(lambda vm: vm.sh("umount /run/hog"))
    db.check_copies()


def fail_disk(db: Database, vm: Vm) -> None:
    vm.sh("/rig/disk fail")
    until(f"{vm.name} has dropped its disk", lambda: "ds:UpToDate" not in state(vm))
    db.ledger.await_writes()


def expect_waiting(db: Database, home: Vm) -> None:
    began = time.monotonic()
    time.sleep(OUTAGE_SECONDS)
    require(not db.ledger.sent_since(began), "a copy that lacks writes has taken over")
    explanation = db.rig.skep("service", "explain", "db")
    say(explanation)
    require(home.name in explanation and "volume" in explanation.lower(), "that does not say why the service waits")
    recover(db)


def disk(db: Database) -> None:
    """The second disk fails, the home dies, and the disk returns. The service waits, and says why."""
    home, second = db.start()
    fail_disk(db, second)
    home.cut()
    second.sh("/rig/disk mend")
    time.sleep(OUTAGE_SECONDS)
    second.reboot()
    expect_waiting(db, home)


def unseen_disk(db: Database) -> None:
    """The second disk fails and the home dies, and the managers never hear of the disk. The service waits."""
    home, second = db.start()
    db.rig.managers[0].cut()
    fail_disk(db, second)
    home.cut()
    second.reboot()
    db.rig.managers[0].reboot()
    expect_waiting(db, home)


def freezes(vm: Vm) -> int:
    return vm.sh("dmesg").count("susp( 0 -> 1 )")


def home_disk(db: Database) -> None:
    """The home's disk fails, and the second host goes on."""
    home, second = db.start()
    before = freezes(home)
    time_fault(db, lambda: home.sh("/rig/disk fail"), second)
    require(freezes(home) > before, "the home did not freeze when it had neither a disk nor a peer")
    home.cut()
    recover(db)


def expect_no_stall(db: Database, home: Vm, what: str, disturb: Callable[[], object]) -> None:
    def freezes_and_start() -> object:
        return freezes(home), query(home, "select pg_postmaster_start_time()")

    before, began = freezes_and_start(), time.monotonic()
    disturb()
    db.rig.revive()
    db.rig.await_nodes()
    require(db.await_pair()[0] is home, f"{what} has moved the volume")
    pause = db.ledger.longest_pause(began)
    say(f"{what}: the longest pause between two writes was {pause:.1f} s")
    require(freezes_and_start() == before, f"{what} has frozen the volume or restarted the database")
    require(pause < LONGEST_PAUSE_SECONDS, f"{what} has stalled the writes")


def daemons(db: Database) -> None:
    """No write stalls while a daemon is replaced or killed."""
    home, second = db.start()
    for action in ("restart", "kill"):
        for role, vm in (("second", second), ("home", home)):
            expect_no_stall(db, home, f"a {action} of the {role}'s daemon", lambda: vm.sh(f"/rig/daemon {action}"))
    db.check_copies()


def quorum(db: Database) -> None:
    """No write stalls without the managers, even if the daemons restart meanwhile."""

    def lose_managers() -> None:
        db.rig.managers[0].cut()
        time.sleep(OUTAGE_SECONDS)
        db.rig.on_each_vm(lambda vm: vm.sh("/rig/daemon restart"))
        time.sleep(OUTAGE_SECONDS)

    home, _ = db.start()
    expect_no_stall(db, home, "the loss of the quorum", lose_managers)
    db.check_copies()


def frozen(db: Database) -> None:
    """A frozen volume hangs nothing else on its host."""
    home, second = db.start()
    db.rig.managers[0].cut()
    home.part_from(second)
    until("the volume is frozen", lambda: is_frozen(home))
    use_host(home)
    home.sh("/rig/daemon restart", seconds=90)
    home.await_daemon()
    use_host(home)
    require(is_frozen(home), "the volume was thawed without the managers")
    recover(db)


def stuck_daemon(db: Database) -> None:
    """A daemon that is killed while it reads a frozen volume makes way for the next, and its copy loses no row."""
    home, second = db.start()
    container, daemon = home.docker("ps", "--quiet"), home.sh("cat /run/skep.pid")
    copy = ["docker", "--host", home.docker_host, "cp", f"{container}:/data", "-"]
    home.sh(f"cd {mount_point(home)}/data; dd if=/dev/zero of=large bs=1M count=40 conv=fsync; mkdir -p z/z; sync")
    home.sh("echo 3 >/proc/sys/vm/drop_caches")
    # The daemon pauses in the middle of the copy, until somebody reads this pipe.
    with subprocess.Popen(copy, stdout=subprocess.PIPE) as client, ExitStack() as cleanup:
        cleanup.callback(client.kill)
        require(client.stdout and client.stdout.read(1), "the copy has not begun")
        home.isolate()
        isolated_at = time.monotonic()
        until("the volume is frozen", lambda: is_frozen(home))
        threading.Thread(target=client.communicate, daemon=True).start()
        until("a thread of the daemon is stuck", lambda: home.sh(f"grep drbd /proc/{daemon}/task/*/stack"))
        db.ledger.await_writes(on=second)
        home.sh("/rig/daemon kill")
    until("a new daemon runs", lambda: home.sh("cat /run/skep.pid") != daemon, seconds=60)
    home.await_daemon()
    use_host(home)
    require(all(row.vm is second for row in db.ledger.sent_since(isolated_at)), "the loser has acknowledged a write")
    recover(db)


def use_host(vm: Vm) -> None:
    # Whatever walks the volume must now read from it.
    vm.sh("echo 2 >/proc/sys/vm/drop_caches &")
    commands = [
        "ps --size",
        "volume ls",
        "volume inspect data",
        "system df --verbose",
        f"import {images.archive('busybox')} other",
        "run --detach --name other --volume other:/other busybox",
        "exec other dd if=/dev/zero of=/other/file count=1 conv=fsync",
        "stats --no-stream",
        "rm --force other",
        "volume rm other",
    ]
    for command in commands:
        vm.docker(*command.split(), seconds=60)


def at_random(db: Database, faults: int, seed: int) -> None:
    """Random cuts and kills, also of both hosts and while a copy catches up, lose no row."""
    say(f"--seed {seed} repeats these faults")
    dice = random.Random(seed)
    home, second = db.start()
    manager = db.rig.managers[0]
    while_catching_up = 0

    def is_catching_up() -> bool:
        return "cs:Sync" in state(home)

    for number in range(1, faults + 1):
        steps: dict[str, Callable[[], object]] = {
            "the home loses its power": home.cut,
            "the second loses its power": second.cut,
            "both lose their power": lambda: db.rig.on_each_vm(Vm.cut),
            "the home is cut off": home.isolate,
            "the second is cut off": second.isolate,
            "the link is cut": lambda: home.part_from(second),
        }
        # Some faults get a second one while they are being handled.
        sequels = steps | {
            "the manager loses its power": manager.cut,
            "the manager is cut off": manager.isolate,
            "the daemons die": lambda: db.rig.on_each_vm(lambda vm: vm.process.pid() and vm.sh("/rig/daemon kill")),
        }
        names = [dice.choice(list(steps))]
        if dice.random() < 0.3:
            names.append(dice.choice(list(sequels)))
        is_early = is_catching_up()
        while_catching_up += is_early
        say(f"fault {number}, home {home.name}{', catching up' if is_early else ''}: {', then '.join(names)}")
        for name in names:
            sequels[name]()
            time.sleep(dice.uniform(0, 12 / len(names)))
        db.rig.revive()
        if dice.random() < 0.4:
            until("a copy catches up", lambda: is_catching_up() or db.pair())
            if db.inspect()["Home"] != home.name:
                home, second = second, home
        else:
            home, second = db.await_pair()
            db.ledger.verify()
    db.check_copies()
    writers = [row.vm for row in db.ledger.rows]
    takeovers = sum(earlier is not later for earlier, later in zip(writers, writers[1:]))
    say(f"{faults} faults, {while_catching_up} of them while a copy caught up; the writer changed {takeovers} times")
