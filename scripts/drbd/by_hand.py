"""DRBD without skep: ext4 on DRBD on loop devices with direct I/O, with the metadata in a file of its own."""

from common import until
from machines import COPIES, Vm


class Resource:
    def __init__(self, minor: int, primary: Vm, secondary: Vm) -> None:
        self.minor = minor
        self.name = f"hand{minor}"
        self.primary = primary
        self.secondary = secondary

    def create(self, megabytes: int) -> None:
        """Leaves the file system mounted at /mnt of the primary."""
        for vm in (self.primary, self.secondary):
            vm.sh(f"""
                /sbin/modprobe -a loop drbd
                cd {COPIES}/lost+found
                fallocate -l {megabytes << 20} {self.name}.data
                fallocate -l {1 << 20} {self.name}.meta
                data=$(/sbin/losetup --find --show --direct-io=on {self.name}.data)
                meta=$(/sbin/losetup --find --show --direct-io=on {self.name}.meta)
                drbdmeta --force {self.minor} v08 $meta flex-external create-md
                drbdsetup new-resource {self.name}
                drbdsetup new-minor {self.name} {self.minor} 0
                drbdsetup attach {self.minor} $data $meta flexible --on-io-error=detach --c-min-rate=4M
            """)
            self.connect(vm)
        until(f"{self.name} is connected", self.is_connected)
        self.primary.sh(f"""
            drbdsetup new-current-uuid {self.minor} --clear-bitmap
            drbdsetup primary {self.minor}
            mkfs.ext4 -q -b 4096 -E nodiscard /dev/drbd{self.minor}
            mount -t ext4 /dev/drbd{self.minor} /mnt
        """)

    def ends(self, vm: Vm) -> str:
        peer = self.secondary if vm is self.primary else self.primary
        return " ".join(f"ipv4:{host.address}:{6000 + self.minor}" for host in (vm, peer))

    def connect(self, vm: Vm) -> None:
        # Without a knock-out count DRBD never drops a peer that is stuck, which would hide a deadlock.
        patience = "--timeout=300 --ping-int=40 --ping-timeout=300 --ko-count=0 --socket-check-timeout=2"
        vm.sh(f"drbdsetup connect {self.name} {self.ends(vm)} --protocol=C {patience}")

    def disconnect(self) -> None:
        self.secondary.sh(f"drbdsetup disconnect {self.ends(self.secondary)}")

    def state(self) -> str:
        return self.primary.sh(f"drbdsetup cstate {self.minor}")

    def is_connected(self) -> bool:
        """Is false while a copy catches up."""
        return self.state() == "Connected"
