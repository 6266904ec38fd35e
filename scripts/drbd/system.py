"""Makes a VM's operating system out of Debian 12's packages: a kernel, busybox, and the tools for DRBD and ext4."""

import lzma
import re
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Callable

from common import FOLDER, HERE, Failure, run

KERNELS = {"6.1": "linux-image-cloud-amd64", "6.12": "linux-image-6.12-cloud-amd64"}
TOOL_PACKAGES = ["drbd-utils", "busybox-static", "kmod", "dmsetup", "libdevmapper1.02.1"]
PACKAGED_TOOLS = ["sbin/drbdsetup", "sbin/drbdmeta", "sbin/drbdadm", "sbin/dmsetup", "sbin/modprobe", "sbin/modinfo"]
PACKAGED_TOOLS += ["lib/drbd/drbdsetup-84", "lib/drbd/drbdadm-84"]
INSTALLED_TOOLS = ["mke2fs", "mkfs.ext4", "e2fsck", "resize2fs", "tune2fs", "dumpe2fs", "losetup", "blkid", "ssh"]


def cached(folder: Path, make: Callable[[Path], None]) -> Path:
    """Fills the folder unless it exists. An interrupted run leaves no half of it."""
    if not folder.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as scratch:
            new = Path(scratch) / "new"
            new.mkdir()
            make(new)
            new.rename(folder)
    return folder


def unpack(folder: Path, packages: list[str]) -> None:
    run("apt-get", "-qq", "download", *packages, cwd=folder)
    for package in list(folder.glob("*.deb")):
        run("dpkg", "-x", package, folder)
        package.unlink()


def tools() -> Path:
    return cached(FOLDER / "packages/tools", lambda folder: unpack(folder, TOOL_PACKAGES))


def copy(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    target.unlink(missing_ok=True)
    shutil.copy(source, target)


def add_program(root: Path, program: Path, path: str) -> None:
    """Copies a program with its libraries."""
    copy(program, root / path)
    listing = run("env", f"LD_LIBRARY_PATH={tools()}/lib/x86_64-linux-gnu", "ldd", program)
    for library in re.findall(r"(/\S+) \(0x", listing):
        target = root / library.removeprefix(str(tools())).lstrip("/")
        if not target.exists():
            copy(Path(library), target)


def add_busybox(root: Path) -> None:
    copy(tools() / "bin/busybox", root / "bin/busybox")
    for applet in run(root / "bin/busybox", "--list").split():
        if applet != "busybox" and not (root / "sbin" / applet).exists():
            (root / "bin" / applet).symlink_to("busybox")


def kernel(version: str) -> Path:
    """Returns a folder with `vmlinuz`, `initrd` and the tree `root`."""

    def download(folder: Path) -> None:
        unpack(folder, re.findall(r"Depends: (linux-image-\S+)", run("apt-cache", "depends", KERNELS[version]))[:1])

    def make(folder: Path) -> None:
        package = cached(FOLDER / f"packages/linux-{version}", download)
        copy(next(package.glob("boot/vmlinuz-*")), folder / "vmlinuz")
        modules = next(package.glob("lib/modules/*"))
        make_root(folder / "root", modules)
        make_initrd(folder, modules.name)

    return cached(FOLDER / f"systems/{version}", make)


def make_root(root: Path, modules: Path) -> None:
    shutil.copytree(modules, root / "lib/modules" / modules.name, symlinks=True)
    # An emulated processor would take long to unpack them.
    for packed in list(root.rglob("*.ko.xz")):
        packed.with_suffix("").write_bytes(lzma.decompress(packed.read_bytes()))
        packed.unlink()
    for path in PACKAGED_TOOLS + ["sbin/depmod"]:
        is_kmod = (tools() / path).is_symlink()
        add_program(root, tools() / ("bin/kmod" if is_kmod else path), path)
    run(root / "sbin/depmod", "-b", root, modules.name)
    for name in INSTALLED_TOOLS:
        program = shutil.which(name)
        if not program:
            raise Failure(f"{name} is missing: install e2fsprogs, mount, util-linux and openssh-client")
        add_program(root, Path(program), f"sbin/{name}")
    add_busybox(root)
    for name in "dev proc sys run tmp mnt root usr/bin var/lib/drbd var/log".split():
        (root / name).mkdir(parents=True)
    (root / "var/run").symlink_to("../run")
    (root / "var/lock").symlink_to("../run")
    copy(Path("/etc/mke2fs.conf"), root / "etc/mke2fs.conf")
    (root / "etc/mtab").symlink_to("/proc/mounts")
    (root / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\n")
    (root / "etc/group").write_text("root:x:0:\n")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    (root / "etc/resolv.conf").touch()
    (root / "etc/inittab").write_text("::sysinit:/rig/boot\n::respawn:/bin/nc -ll -p 23 -e /bin/sh\n")


def make_initrd(folder: Path, release: str) -> None:
    root, tree = folder / "root", folder / "initrd.tree"
    copy(root / "bin/busybox", tree / "busybox")
    needed = run(root / "sbin/modprobe", "-d", root, "-S", release, "--show-depends", "-a", "virtio_pci", "virtio_blk")
    lines = ["#!/busybox sh"]
    for module in map(Path, dict.fromkeys(re.findall(r"insmod (\S+)", needed))):
        copy(module, tree / module.name)
        lines.append(f"/busybox insmod /{module.name}")
    lines += ["/busybox mount -t devtmpfs dev /dev", "/busybox mount -t ext4 -o noatime,noinit_itable /dev/vda /root"]
    lines += ["/busybox mount --move /dev /root/dev", "exec /busybox switch_root /root /bin/init", ""]
    (tree / "init").write_text("\n".join(lines))
    (tree / "init").chmod(0o755)
    subprocess.run("ls | ./busybox cpio -o -H newc >../initrd 2>/dev/null", shell=True, cwd=tree, check=True)
    shutil.rmtree(tree)


def make_disk(disk: Path, tree: Path) -> None:
    """Makes a sparse file with a file system that holds the tree."""
    run("mke2fs", "-qF", "-t", "ext4", "-E", "lazy_journal_init=1", "-d", tree, disk, "8G")


def make_disks(folder: Path, version: str, files: dict[str, Path]) -> None:
    """Makes a VM's root disk, with the given files and folders added, and its empty second disk."""
    with tempfile.TemporaryDirectory(dir=folder) as scratch:
        make_disk(folder / "copies.img", Path(scratch))
        root = Path(scratch) / "root"
        run("cp", "-al", kernel(version) / "root", root)
        shutil.copytree(HERE / "guest", root / "rig")
        for path, source in files.items():
            (root / path).parent.mkdir(parents=True, exist_ok=True)
            run("cp", "-al", source, root / path)
        make_disk(folder / "root.img", root)
