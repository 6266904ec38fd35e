"""The service `db` with its volume `data`, as skep and as the VMs' kernels see them."""

import json
import re
from typing import Any, Optional

from common import require, say, until
from ledger import PORT, Ledger
from machines import Vm
from swarm import Rig

TWO_COPIES = ("skep.volume.copies=2", "skep.volume.size=128M")
# A device that is set up by hand beside skep's has this number.
FOREIGN_MINOR = 999


def device(vm: Vm) -> tuple[str, str]:
    """Returns the minor and the state of skep's device, as /proc/drbd has them. They are empty if there is none."""
    listing = vm.sh("cat /proc/drbd || true", seconds=30) if vm.process.pid() else ""
    devices = re.findall(r"(\d+): (cs:\S+ ro:.*)", listing)
    return next(((minor, state) for minor, state in devices if int(minor) != FOREIGN_MINOR), ("", ""))


def state(vm: Vm) -> str:
    return device(vm)[1]


def is_frozen(vm: Vm) -> bool:
    flags = state(vm).rpartition(" ")[2]
    return flags.startswith("s")


def mount_point(vm: Vm) -> str:
    return vm.sh(f"grep -m1 '^/dev/drbd{device(vm)[0]} ' /proc/mounts").split()[1]


def backing_device(vm: Vm) -> str:
    pattern = rf'minor {device(vm)[0]};\s+disk\s+"(\S+)"'
    return str(re.findall(pattern, vm.sh("drbdsetup show all"))[0])


class Database:
    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.ledger = Ledger(rig.vms)

    def create(self, *labels: str) -> str:
        options = ["--detach", "--name=db", "--no-resolve-image", "--mount=source=data,target=/data"]
        options += [f"--publish=mode=host,published={PORT},target={PORT}", *(f"--label={label}" for label in labels)]
        service = self.rig.docker("service", "create", *options, "postgres")
        self.ledger.start()
        return service

    def start(self) -> tuple[Vm, Vm]:
        # A host that has just joined has yet to report that it has DRBD.
        until("the service is accepted", lambda: self.create(*TWO_COPIES), seconds=60)
        return self.await_pair()

    def label(self, *labels: str) -> None:
        self.rig.docker("service", "update", "--detach", *(f"--label-add={label}" for label in labels), "db")

    def inspect(self) -> Any:
        return json.loads(self.rig.skep("volume", "inspect", "--format=json", "data"))

    def holder(self, roles: str) -> Optional[Vm]:
        in_sync = f"cs:Connected ro:{roles} ds:UpToDate/UpToDate"
        return next((vm for vm in self.rig.vms if state(vm).startswith(in_sync)), None)

    def pair(self) -> Optional[tuple[Vm, Vm]]:
        """Returns the home and the second host, if both the managers and the kernels say that they are in sync."""
        volume = self.inspect()
        if not is_in_sync(volume):
            return None
        home, second = self.holder("Primary/Secondary"), self.holder("Secondary/Primary")
        return (home, second) if home and second and home.name == volume["Home"] else None

    def await_pair(self) -> tuple[Vm, Vm]:
        until("two copies are in sync", self.pair)
        # The first answer may be from before anybody had noticed a fault.
        self.ledger.await_writes()
        return until("two copies are in sync", self.pair)

    def verify(self) -> None:
        say(f"all {self.ledger.verify()} acknowledged rows are there, and no two writers have acknowledged")

    def check_copies(self) -> None:
        """Both copies must be equal and clean. A frozen file system is as tidy as one that is unmounted."""
        home, second = self.await_pair()
        self.verify()
        folder = mount_point(home)
        home.sh(f"fsfreeze --freeze {folder}")
        digests = set()
        try:
            for vm in (home, second):
                disk = backing_device(vm)
                vm.sh(f"blockdev --flushbufs {disk}; e2fsck -fn {disk}")
                digests.add(vm.sh(f"md5sum <{disk}"))
        finally:
            home.sh(f"fsfreeze --unfreeze {folder}")
        require(len(digests) == 1, f"the copies on {home.name} and {second.name} differ, although they are in sync")
        say("both copies are equal, and fsck finds them clean")


def is_in_sync(volume: Any) -> bool:
    return bool(volume.get("Replication") and volume["Replication"]["State"] == "in-sync")
