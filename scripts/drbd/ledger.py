"""Clients outside the VMs that write rows to PostgreSQL, and remember each one that was acknowledged."""

import socket
import struct
import threading
import time
import uuid
from contextlib import closing
from dataclasses import dataclass
from typing import Optional

from common import Failure, require, until
from machines import Vm

PORT = 5432
PROTOCOL_VERSION = 3 << 16
# Debian's mypy does not know this option of `socket`.
TCP_USER_TIMEOUT = 18
GREETING_SECONDS = 5
PAUSE_SECONDS = 0.05
RECONNECT_SECONDS = 0.5


class Session:
    """Speaks just enough of PostgreSQL's protocol. It uses the side door, so it reaches a VM that is cut off too."""

    def __init__(self, vm: Vm, port: int = PORT, seconds: Optional[float] = 120) -> None:
        self.socket = socket.create_connection((vm.side_door, port), timeout=3)
        # A connection that is made while the container starts may never get an answer.
        self.socket.settimeout(GREETING_SECONDS)
        # The probes tell a dead host from a frozen server, whose late answer must be heard.
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
            self.socket.setsockopt(socket.IPPROTO_TCP, option, 2)
        self.socket.setsockopt(socket.IPPROTO_TCP, TCP_USER_TIMEOUT, 10_000)
        self.stream = self.socket.makefile("rb")
        self.exchange(b"", struct.pack("!I", PROTOCOL_VERSION) + b"user\0postgres\0\0")
        self.socket.settimeout(seconds)

    def close(self) -> None:
        self.stream.close()
        self.socket.close()

    def query(self, sql: str) -> list[str]:
        """Returns the values of a single column, once the transaction is committed."""
        return self.exchange(b"Q", sql.encode() + b"\0")

    def exchange(self, kind: bytes, request: bytes) -> list[str]:
        self.socket.sendall(kind + struct.pack("!I", len(request) + 4) + request)
        values: list[str] = []
        while True:
            kind, length = struct.unpack("!cI", self.read(5))
            body = self.read(length - 4)
            if kind == b"E":
                raise Failure("PostgreSQL says: " + body.replace(b"\0", b" ").decode())
            if kind == b"D":
                values.append(body[struct.calcsize("!HI"):].decode())
            if kind == b"Z":
                return values

    def read(self, length: int) -> bytes:
        data = self.stream.read(length)
        require(len(data) == length, "PostgreSQL has closed the connection")
        return data


def query(vm: Vm, sql: str, port: int = PORT) -> list[str]:
    with closing(Session(vm, port)) as session:
        return session.query(sql)


@dataclass
class Row:
    position: int
    token: str
    vm: Vm
    sent_at: float
    acknowledged_at: float


class Ledger:
    """One client for each VM tries to write all the time.

    A row takes the position after the last that its server has. So two servers that both go on from one state
    acknowledge the same position.
    """

    def __init__(self, vms: list[Vm]) -> None:
        self.vms = vms
        self.rows: list[Row] = []
        self.stopped = threading.Event()

    def start(self) -> None:
        self.stopped = threading.Event()
        for vm in self.vms:
            threading.Thread(target=self.write, args=(vm, self.stopped), daemon=True).start()

    def stop(self) -> None:
        self.stopped.set()

    def write(self, vm: Vm, stopped: threading.Event) -> None:
        while not stopped.wait(RECONNECT_SECONDS):
            try:
                with closing(Session(vm, seconds=None)) as session:
                    while not stopped.wait(PAUSE_SECONDS):
                        token, sent_at = uuid.uuid4().hex, time.monotonic()
                        values = f"select coalesce(max(position), 0) + 1, '{token}' from rows"
                        [position] = session.query(f"insert into rows {values} returning position")
                        self.rows.append(Row(int(position), token, vm, sent_at, time.monotonic()))
            except (Failure, OSError):
                continue

    def sent_since(self, moment: float) -> list[Row]:
        return [row for row in self.rows if row.sent_at > moment]

    def await_writes(self, on: Optional[Vm] = None) -> Row:
        """Waits for ten new rows, and returns the first."""
        now = time.monotonic()

        def first() -> Optional[Row]:
            rows = [row for row in self.sent_since(now) if on in (None, row.vm)]
            return rows[0] if len(rows) >= 10 else None

        return until(f"{on.name if on else 'a server'} acknowledges writes", first)

    def longest_pause(self, since: float) -> float:
        moments = [since, *(row.acknowledged_at for row in self.sent_since(since)), time.monotonic()]
        return max(later - earlier for earlier, later in zip(moments, moments[1:]))

    def verify(self) -> int:
        """Returns the number of acknowledged rows, all of which the present server has."""
        self.await_writes()
        rows = list(self.rows)
        stored = set(until("the rows can be read", lambda: query(self.rows[-1].vm, "select token from rows")))
        complaints = []
        lost = [row for row in rows if row.token not in stored]
        if lost:
            first = f"row {lost[0].position} of {lost[0].vm.name}"
            complaints.append(f"{len(lost)} of {len(rows)} acknowledged rows are LOST, beginning with {first}")
        repeated = len(rows) - len({row.position for row in rows})
        if repeated:
            complaints.append(f"{repeated} positions were acknowledged TWICE")
        require(not complaints, "; ".join(complaints))
        return len(rows)
