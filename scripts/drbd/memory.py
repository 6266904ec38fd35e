"""Writes under short memory must not hang. Each VM is the primary of one resource and the secondary of the other."""

import itertools
import re
import time

from by_hand import Resource
from common import require, say
from machines import Vm

MEGABYTES = 192
WRITERS = ("buffered", "limited", "syncing")
HANG_SECONDS = 240
SAMPLE_SECONDS = 5
ROUND_SECONDS = 150
APART_SECONDS = 15


class Progress:
    """Follows the writers of one VM."""

    def __init__(self, vm: Vm) -> None:
        self.vm = vm
        self.kilobytes = dict.fromkeys(WRITERS, 0)
        self.moved_at = dict.fromkeys(WRITERS, time.monotonic())
        self.least_free = MEGABYTES << 10
        self.longest_stall = 0.0

    def sample(self) -> None:
        text = self.vm.sh("grep -r . /run/written /proc/meminfo", seconds=HANG_SECONDS)
        numbers = {name: int(number) for name, number in re.findall(r"(\w+): *(\d+)", text)}
        self.least_free = min(self.least_free, numbers["MemFree"])
        for writer in WRITERS:
            stall = time.monotonic() - self.moved_at[writer]
            self.longest_stall = max(self.longest_stall, stall)
            require(stall < HANG_SECONDS, f"the {writer} writer of {self.vm.name} hangs: see {self.vm.process.log}")
            if numbers.get(writer, 0) > self.kilobytes[writer]:
                self.kilobytes[writer] = numbers[writer]
                self.moved_at[writer] = time.monotonic()

    def report(self) -> None:
        written = ", ".join(f"{writer} {kilobytes >> 10} MB" for writer, kilobytes in self.kilobytes.items())
        extremes = f"least free memory {self.least_free} kB; longest stall at most {self.longest_stall:.0f} s"
        say(f"{self.vm.sh('uname -r')}: {written}; {extremes}")


def check(one: Vm, other: Vm, minutes: float) -> None:
    resources = [Resource(0, one, other), Resource(1, other, one)]
    for resource in resources:
        resource.create(megabytes=400)
    for vm in (one, other):
        # The usual helper, drbdadm, would forbid the resync of a resource that is in no configuration file.
        vm.sh("printf /bin/true >/sys/module/drbd/parameters/usermode_helper; /rig/pressure")
    progresses = [Progress(one), Progress(other)]

    def watch(seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            time.sleep(SAMPLE_SECONDS)
            for progress in progresses:
                progress.sample()

    say("the writers have started")
    deadline = time.monotonic() + 60 * minutes
    for resource in itertools.cycle(resources):
        watch(ROUND_SECONDS)
        for progress in progresses:
            progress.report()
        states = [each.state() for each in resources]
        require(set(states) <= {"Connected", "SyncSource"}, f"the writes are not replicated: {states}")
        if time.monotonic() >= deadline:
            return
        if not resource.is_connected():
            say(f"{resource.name} is still catching up")
            continue
        say(f"{resource.name} is in sync, and is disconnected for {APART_SECONDS} s")
        resource.disconnect()
        watch(APART_SECONDS)
        resource.connect(resource.secondary)
        # A peer that is told of the disconnection may stop listening.
        if resource.state() == "StandAlone":
            resource.connect(resource.primary)
