"""A rig: a swarm whose workers are VMs. Its managers run on this machine's kernel, which is far cheaper."""

import os
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Callable

import images
from common import FOLDER, HERE, Failure, Process, require, run, say, until
from machines import GATEWAY, Host, Vm, enter_network, ip, make_network
from system import KERNELS, kernel

VM_MEGABYTES = 768


class Manager(Host):
    """A manager named m1, m2, and so on."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, 100 + int(folder.name[1:]), f"unix://{folder}/socket")
        self.namespace = f"drbd-{folder.parent.name}-{self.name}"

    def create(self) -> None:
        self.folder.mkdir()
        ip(f"netns add {self.namespace}", f"link add {self.name} type veth peer eth0 netns {self.namespace}")
        inside = f"link set lo up\nlink set eth0 up\naddress add {self.address}/24 dev eth0\n"
        run("ip", "-n", self.namespace, "-batch", "-", stdin=f"{inside}route add default via {GATEWAY}\n")
        self.plug_in()

    def power_on(self) -> None:
        if not self.process.pid():
            apart = f"nsenter --net=/run/netns/{self.namespace} unshare --uts --pid --kill-child --mount-proc".split()
            self.process.start(*apart, HERE / "manager", self.folder, f"/{self.namespace}", self.folder.parent / "skep")

    def remove(self) -> None:
        remove_namespace(self.namespace)
        cgroups = Path("/sys/fs/cgroup")
        for cgroup in [*cgroups.glob(self.namespace), *cgroups.glob(f"*/{self.namespace}")]:
            until(f"{cgroup} is gone", lambda: not cgroup.exists() or run("find", cgroup, "-type", "d", "-delete"))


def remove_namespace(name: str) -> None:
    if Path("/run/netns", name).exists():
        ip(f"netns delete {name}")


def default_program() -> Path:
    require("SKEP_BIN" in os.environ, "set SKEP_BIN to the skep program that is to be tried")
    return Path(os.environ["SKEP_BIN"])


class Rig:
    def __init__(self, name: str) -> None:
        require(re.fullmatch("[a-z0-9]{1,12}", name), f"a rig's name has 1 to 12 small letters or digits: not {name}")
        self.name = name
        self.namespace = f"drbd-{name}"
        self.folder = FOLDER / "rigs" / name
        self.program = self.folder / "skep"
        self.vms = [Vm(folder) for folder in sorted(self.folder.glob("v[1-9]"))]
        self.managers = [Manager(folder) for folder in sorted(self.folder.glob("m[1-9]"))]

    def hosts(self) -> list[Host]:
        return [*self.managers, *self.vms]

    def host(self, name: str) -> Host:
        hosts = {host.name: host for host in self.hosts()}
        require(name in hosts, f"the rig {self.name} has no host {name}: choose among {' '.join(hosts)}")
        return hosts[name]

    def vm(self, name: str) -> Vm:
        for vm in self.vms:
            if vm.name == name:
                return vm
        raise Failure(f"the rig {self.name} has no VM {name}: choose among {' '.join(vm.name for vm in self.vms)}")

    def on_each_vm(self, work: Callable[[Vm], object]) -> None:
        with ThreadPoolExecutor() as threads:
            list(threads.map(work, self.vms))

    def docker(self, *arguments: object) -> str:
        return self.managers[0].docker(*arguments)

    def skep(self, *arguments: object) -> str:
        return run("env", "-u", "SKEP_URL", f"DOCKER_HOST={self.managers[0].docker_host}", self.program, *arguments)

    def enter(self) -> None:
        require(Path("/run/netns", self.namespace).exists(), f"there is no rig {self.name}: make it with `rig up`")
        enter_network(self.namespace)

    def create(self) -> None:
        require(not self.folder.exists(), f"the rig {self.name} exists: remove it with `rig -r {self.name} down`")
        # Packages cannot be downloaded from inside the namespace.
        for version in KERNELS:
            kernel(version)
        self.folder.mkdir(parents=True, mode=0o700)
        make_network(self.namespace)

    def add_vms(self, count: int, megabytes: int, files: dict[str, Path]) -> None:
        """The kernels take turns."""
        for index in range(count):
            vm = Vm(self.folder / f"v{index + 1}")
            self.vms.append(vm)
            vm.create(list(KERNELS)[index % len(KERNELS)], megabytes, files)
            vm.power_on()

    def start_swarm(self, program: Path, vms: int, managers: int) -> None:
        run("strip", "-o", self.program, program)
        (self.folder / "digests").mkdir()
        self.managers = [Manager(self.folder / f"m{index + 1}") for index in range(managers)]
        for manager in self.managers:
            manager.create()
            manager.power_on()
        first = self.managers[0]
        first.await_daemon()
        self.docker("swarm", "init", "--advertise-addr", first.address, "--availability", "drain")
        for name, changes in images.CHANGES.items():
            self.docker("import", *(f"--change={change}" for change in changes), images.archive(name), name)
        # The VMs begin with a copy of this manager's images, which they would take minutes to fetch and unpack.
        data = first.folder / "data"
        marks = [layer.with_name("synced") for layer in data.glob("layers/*/layer.json")]
        until("the images are on disk", lambda: all(mark.exists() for mark in marks))
        files = {f"var/lib/skep/{name}": data / name for name in ("images", "layers")}
        self.add_vms(vms, VM_MEGABYTES, files | {"usr/bin/skep": self.program, "etc/skep.digest": self.digest()})

        def join(host: Host, role: str, availability: str) -> None:
            host.await_daemon()
            token = self.docker("swarm", "join-token", "-q", role)
            options = ["--token", token, "--advertise-addr", host.address, "--availability", availability]
            try:
                host.docker("swarm", "join", *options, f"{first.address}:2377")
            except Failure as failure:
                # A VM on a busy machine takes longer than the command waits.
                require("will continue in the background" in str(failure), str(failure))

        for manager in self.managers[1:]:
            join(manager, "manager", "drain")
        self.on_each_vm(lambda vm: join(vm, "worker", "active"))
        self.await_nodes()
        say("the swarm is up")

    def digest(self) -> Path:
        """Returns the file in which a manager has noted the program's digest."""
        return max((self.folder / "digests").iterdir(), key=lambda file: file.stat().st_mtime)

    def await_nodes(self) -> None:
        all_ready = ["Ready"] * len(self.hosts())
        until("all nodes are ready", lambda: self.docker("node", "ls", "--format", "{{.Status}}").split() == all_ready)

    def revive(self) -> None:
        """Mends all links, and boots the hosts that are off."""
        for host in self.hosts():
            host.heal()
            host.power_on()
        for host in self.hosts():
            host.await_daemon()

    def swap(self, program: Path) -> None:
        """Gives every host another program. The containers of VMs go on running."""
        off = [vm.name for vm in self.vms if not vm.process.pid()]
        require(not off, f"boot {' '.join(off)} first")
        new = self.program.with_suffix(".new")
        run("strip", "-o", new, program)
        new.rename(self.program)
        self.on_each_vm(lambda vm: vm.put(self.program, "/usr/bin/skep"))
        for manager in self.managers:
            manager.cut()
            manager.power_on()
            manager.await_daemon()
        self.on_each_vm(lambda vm: vm.put(self.digest(), "/etc/skep.digest"))
        self.on_each_vm(lambda vm: vm.sh("/rig/daemon restart"))
        self.on_each_vm(Vm.await_daemon)

    def set_backup_target(self) -> None:
        """Starts an SFTP server on the bridge, and makes it the swarm's target."""
        folder = self.folder / "sftp"
        if folder.exists():
            return
        (folder / "target").mkdir(parents=True)
        for key in ("host", "user"):
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", folder / key)
        (folder / "config").write_text(f"""
            ListenAddress {GATEWAY}
            HostKey {folder}/host
            AuthorizedKeysFile {folder}/user.pub
            AuthenticationMethods publickey
            KexAlgorithms curve25519-sha256
            StrictModes no
            PidFile none
            DisableForwarding yes
            Subsystem sftp internal-sftp
            ForceCommand internal-sftp
        """)
        Path("/run/sshd").mkdir(exist_ok=True)
        server = Process(folder)
        server.start("/usr/sbin/sshd", "-De", "-f", folder / "config")
        until(f"sshd listens (see {server.log})", lambda: "listening" in server.log.read_text())
        keys = ["--ssh-key-file", folder / "user", "--host-key", (folder / "host.pub").read_text().strip()]
        self.skep("backup", "target", "set", f"sftp://root@{GATEWAY}/{folder}/target", *keys)

    def down(self) -> None:
        for record in self.folder.glob("*/process"):
            Process(record.parent).kill()
        for manager in self.managers:
            manager.remove()
        remove_namespace(self.namespace)
        shutil.rmtree(self.folder, ignore_errors=True)
