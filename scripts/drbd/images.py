"""The images `busybox` and `postgres`, made of Debian's packages."""

import shutil
import tempfile
from pathlib import Path

from common import FOLDER, require, run
from system import add_busybox, add_program, cached

USER = 65534
SETTINGS = """
listen_addresses = '*'
unix_socket_directories = ''
timezone = GMT
log_timezone = GMT
jit = off
autovacuum = off
shared_buffers = 16MB
max_connections = 20
max_wal_size = 32MB
recovery_init_sync_method = syncfs
"""
SCHEMA = """
create table rows (position int primary key, token text)
create table commits (number int)
update pg_database set datistemplate = false
drop database template0
drop database template1
"""
# The server is the container's first process, so its lock file does not keep a second one out.
ENTRYPOINT = """#!/bin/sh -e
[ -d /data/db ] || {{ rm -rf /data/new; cp -a /seed /data/new; sync -f /data; mv /data/new /data/db; sync -f /data; }}
exec {server} -D /data/db
"""
CHANGES = {
    "busybox": ['CMD ["sleep", "1000000"]', "STOPSIGNAL SIGKILL"],
    "postgres": ['CMD ["/entrypoint"]', "STOPSIGNAL SIGINT", f"USER {USER}"],
}


def archive(name: str) -> Path:
    def make(folder: Path) -> None:
        # PostgreSQL's user must be able to reach this folder.
        with tempfile.TemporaryDirectory() as scratch:
            root = Path(scratch)
            root.chmod(0o755)
            add_busybox(root)
            if name == "postgres":
                add_postgres(root)
            run("tar", "-C", root, "-cf", folder / "root.tar", ".")

    return cached(FOLDER / "images" / name, make) / "root.tar"


def add_postgres(root: Path) -> None:
    """The image brings its first database along, because initdb would take minutes in a VM."""
    servers = list(Path("/usr/lib/postgresql").glob("*/bin/postgres"))
    require(servers, "PostgreSQL is missing: install the package postgresql")
    server = max(servers)
    add_program(root, server, str(server).lstrip("/"))
    version = server.parents[1].name
    zones = f"usr/share/postgresql/{version}/timezonesets"
    shutil.copytree(f"/{zones}", root / zones)
    for folder in ("usr/share/zoneinfo", f"usr/lib/postgresql/{version}/lib", "etc", "data", "seed"):
        (root / folder).mkdir()
    (root / "etc/passwd").write_text(f"root:x:0:0::/:/bin/sh\npostgres:x:{USER}:{USER}::/:/bin/sh\n")
    (root / "entrypoint").write_text(ENTRYPOINT.format(server=server))
    (root / "entrypoint").chmod(0o755)

    seed = root / "seed"
    run("chown", f"{USER}:{USER}", seed, root / "data")
    as_user = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups"]
    options = "--username postgres --auth trust --locale C --data-checksums --wal-segsize 1 --no-sync".split()
    run(*as_user, server.with_name("initdb"), *options, seed, cwd=root)
    (seed / "pg_hba.conf").write_text("host all all all trust\n")
    (seed / "postgresql.conf").write_text(SETTINGS)
    run(*as_user, server, "--single", "-c", "exit_on_error=on", "-D", seed, "postgres", stdin=SCHEMA, cwd=root)
