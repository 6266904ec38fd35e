"""Small VMs on a bridge, in a network namespace that has no way out, and the faults that can befall them."""

import ctypes
import os
import shlex
import socket
from abc import ABC, abstractmethod
from pathlib import Path

import system
from common import Failure, Process, require, run, until

GATEWAY = "10.88.0.254"
SHELL_PORT = 23
FILE_PORT = 24
END_OF_OUTPUT = "--exit-status--"
# The second disk is mounted here.
COPIES = "/var/lib/skep/replicated"


def ip(*commands: str) -> None:
    run("ip", "-batch", "-", stdin="\n".join(commands) + "\n")


def enter_network(namespace: str) -> None:
    """Moves this thread, and whatever it starts from now on, into the namespace."""
    with open(f"/run/netns/{namespace}") as file:
        require(ctypes.CDLL(None).setns(file.fileno(), 0) == 0, f"cannot enter {namespace}: run this as root")
    # No proxy can be reached from here.
    os.environ.update(no_proxy="*", NO_PROXY="*")


def make_network(namespace: str) -> None:
    run("ip", "netns", "add", namespace)
    enter_network(namespace)
    # Otherwise a host that is cut off could be reached through its side door.
    Path("/proc/sys/net/ipv4/ip_forward").write_text("0")
    ip("link set lo up", "link add lan address 52:54:00:88:00:fe type bridge")
    ip(f"address add {GATEWAY}/24 dev lan", "link set lan up")


class Host(ABC):
    """Something with a port on the bridge. The port has the host's name."""

    def __init__(self, folder: Path, number: int, docker_host: str) -> None:
        self.docker_host = docker_host
        self.folder = folder
        self.name = folder.name
        self.address = f"10.88.0.{number}"
        self.process = Process(folder)

    def docker(self, *arguments: object, seconds: float = 600) -> str:
        return run("docker", "--host", self.docker_host, *arguments, seconds=seconds)

    def await_daemon(self) -> None:
        until(f"the daemon of {self.name} answers", lambda: self.docker("version", seconds=30))

    @abstractmethod
    def power_on(self) -> None:
        """Returns at once, and leaves a running host alone."""

    def cut(self) -> None:
        """Cuts the power. Whatever has reached the emulated disk stays, even if it was not flushed."""
        self.process.kill()

    def reboot(self) -> None:
        self.cut()
        self.power_on()
        self.await_daemon()

    def isolate(self) -> None:
        ip(f"link set {self.name} master {self.name}alone")

    def part_from(self, other: "Host") -> None:
        """Cuts only the link between the two."""
        ip(*(f"link set {host.name} type bridge_slave isolated on" for host in (self, other)))

    def plug_in(self) -> None:
        # A host that is cut off is moved to a bridge of its own, so its link stays up and it notices nothing.
        ip(f"link add {self.name}alone type bridge")
        self.heal()

    def heal(self) -> None:
        ip(f"link set {self.name} master lan up", f"link set {self.name} type bridge_slave isolated off")


class Vm(Host):
    """A VM named v1, v2, and so on. No fault cuts its side door, a second network card for commands and clients."""

    def __init__(self, folder: Path) -> None:
        self.number = int(folder.name[1:])
        self.side_door = f"10.89.{self.number}.2"
        super().__init__(folder, self.number, f"tcp://{self.side_door}:2375")

    def create(self, kernel: str, megabytes: int, files: dict[str, Path]) -> None:
        self.folder.mkdir(parents=True)
        (self.folder / "model").write_text(f"{kernel} {megabytes}")
        system.make_disks(self.folder, kernel, files)
        side = f"{self.name}side"
        ip(f"tuntap add {self.name} mode tap", f"tuntap add {side} mode tap")
        ip(f"address add 10.89.{self.number}.1/24 dev {side}", f"link set {side} up")
        self.plug_in()

    def power_on(self) -> None:
        if self.process.pid():
            return
        version, megabytes = (self.folder / "model").read_text().split()
        kernel = system.kernel(version)
        options = "console=ttyS0 loglevel=4 mitigations=off nokaslr norandmaps cryptomgr.notests init_on_alloc=0"
        options += f" tsc=reliable no_timer_check nosoftlockup audit=0 transparent_hugepage=never NUMBER={self.number}"
        command = "qemu-system-x86_64 -nodefaults -display none -serial stdio -accel tcg,tb-size=512".split()
        # This processor has instructions for AES, and lacks AVX, which is slow to emulate.
        # It also lacks cmpxchg16b: QEMU 7.2 can corrupt the flags there, which crashes a busy kernel.
        command += ["-cpu", "Westmere,+rdrand,-cx16", "-m", megabytes, "-append", options]
        command += ["-kernel", f"{kernel}/vmlinuz", "-initrd", f"{kernel}/initrd"]
        for disk in ("root", "copies"):
            command += ["-drive", f"file={self.folder}/{disk}.img,if=virtio,format=raw,cache=unsafe,discard=unmap"]
        for index, tap in enumerate((self.name, f"{self.name}side")):
            command += ["-netdev", f"tap,id={tap},ifname={tap},script=no,downscript=no"]
            command += ["-device", f"virtio-net-pci,netdev={tap},romfile=,mac=52:54:00:88:0{index}:{self.number:02x}"]
        self.process.start(*command)

    def await_shell(self) -> None:
        until(f"{self.name} answers (see {self.process.log})", lambda: self.sh("echo up", seconds=10))

    def attempt(self, script: str, seconds: float = 300) -> tuple[int, str]:
        """Runs a script under `sh -e`, and returns its exit status and output."""
        line = f"sh -ec {shlex.quote(script)} </dev/null 2>&1; echo {END_OF_OUTPUT}$?; exit\n"
        output = ""
        try:
            with socket.create_connection((self.side_door, SHELL_PORT), timeout=seconds) as connection:
                connection.sendall(line.encode())
                for received in connection.makefile(errors="replace"):
                    text, has_ended, status = received.partition(END_OF_OUTPUT)
                    output += text
                    if has_ended:
                        return int(status), output.rstrip()
        except OSError as error:
            output += str(error)
        raise Failure(f"{self.name} has not finished `{script}`: {output}")

    def sh(self, script: str, seconds: float = 300) -> str:
        status, output = self.attempt(script, seconds)
        require(status == 0, f"`{script}` has failed on {self.name}: {output}")
        return output

    def put(self, source: Path, path: str) -> None:
        """Replaces a file in one step, so it can be a program that runs."""
        new = shlex.quote(f"{path}.new")
        self.sh(f"nc -l -p {FILE_PORT} -e /bin/dd of={new} bs=1M conv=fsync status=none >/dev/null 2>&1 &")
        until(f"{self.name} listens", lambda: f":{FILE_PORT} " in self.sh("netstat -ltn"))
        with socket.create_connection((self.side_door, FILE_PORT), timeout=300) as connection:
            connection.sendall(source.read_bytes())
            connection.shutdown(socket.SHUT_WR)
            connection.recv(1)
        self.sh(f"chmod {source.stat().st_mode & 0o777:o} {new}; mv {new} {shlex.quote(path)}; sync -f /")
