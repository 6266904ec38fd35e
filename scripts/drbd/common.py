"""Commands, waiting and reporting, which every part of the rig needs."""

import os
import signal
import subprocess
import time
from pathlib import Path
from typing import Callable, Optional, TypeVar

T = TypeVar("T")

HERE = Path(__file__).resolve().parent
# The folder holds the downloaded packages, the images, and one folder for each rig.
FOLDER = Path(os.environ.get("SKEP_DRBD_DIR", "/var/cache/skep-drbd")).resolve()


class Failure(Exception):
    """A command has failed, or a check has found something wrong."""


def say(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)


def require(condition: object, complaint: str) -> None:
    if not condition:
        raise Failure(complaint)


def run(*command: object, stdin: str = "", cwd: Optional[Path] = None, seconds: float = 600) -> str:
    """Runs a program of this machine, and returns its output."""
    words = [str(word) for word in command]
    try:
        done = subprocess.run(words, input=stdin, cwd=cwd, timeout=seconds, capture_output=True, text=True)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Failure(str(error)) from error
    require(done.returncode == 0, f"`{' '.join(words)}` has failed: {done.stdout}{done.stderr}".strip())
    return done.stdout.strip()


def until(what: str, probe: Callable[[], Optional[T]], seconds: float = 300) -> T:
    """Repeats the probe until it returns something true. A probe that fails is repeated too."""
    deadline = time.monotonic() + seconds
    while True:
        reason = ""
        try:
            found = probe()
            if found:
                return found
        except (Failure, OSError) as failure:
            reason = f": {failure}"
        require(time.monotonic() < deadline, f"waited {seconds:.0f} s in vain until {what}{reason}")
        time.sleep(0.3)


class Process:
    """A process that outlives this program. A file remembers its number and start time, as numbers are reused."""

    def __init__(self, folder: Path) -> None:
        self.record = folder / "process"
        self.log = folder / "log"

    def start(self, *command: object) -> None:
        with self.log.open("a") as log:
            child = subprocess.Popen([str(word) for word in command], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.record.write_text(f"{child.pid} {start_time(child.pid)}")

    def pid(self) -> Optional[int]:
        if not self.record.exists():
            return None
        pid, started = self.record.read_text().split()
        return int(pid) if start_time(int(pid)) == started else None

    def kill(self) -> None:
        pid = self.pid()
        if pid:
            os.kill(pid, signal.SIGKILL)
            until(f"process {pid} has ended", lambda: not self.pid())


def start_time(pid: int) -> Optional[str]:
    """Returns nothing once all threads of the process have ended."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None
    state, threads, started = fields[0], fields[17], fields[19]
    return None if state == "Z" and threads == "1" else started
