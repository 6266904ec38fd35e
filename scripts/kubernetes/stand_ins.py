#!/usr/bin/env python3
"""stand_ins.py FILE...: installs each application with busybox for its images, and says whether it becomes ready.

kubectl must lead to an otherwise empty lab whose hosts have `busybox`. Variables, volumes, security contexts and
placement stay as they are. Commands, the kinds of probes, and requests for resources are replaced. Needs PyYAML.
"""

import json
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import yaml

Json = dict[str, Any]
PATIENCE_SECONDS = 60
WORKLOADS = "deployments,statefulsets,daemonsets,replicationcontrollers"


def kubectl(*words: str, objects: list[Json] | None = None) -> subprocess.CompletedProcess[str]:
    body = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}, default=str)
    return subprocess.run(["kubectl", *words], input=body, text=True, capture_output=True, check=False)


def replace_container(container: Json, keeps_running: bool) -> None:
    numbers = {port.get("name"): port["containerPort"] for port in container.get("ports") or []}
    probed = set()
    for key in ("startupProbe", "readinessProbe", "livenessProbe"):
        if probe := container.get(key):
            call = probe.get("httpGet") or probe.get("tcpSocket") or probe.get("grpc")
            handler = {"tcpSocket": {"port": call["port"]}} if call else {"exec": {"command": ["/bin/true"]}}
            container[key] = {**handler, "periodSeconds": 2, "timeoutSeconds": 10, "failureThreshold": 30}
            if call:
                probed.add(numbers.get(call["port"], call["port"]))
    script = "".join(f"/bin/httpd -p {port}; " for port in probed) + "trap exit TERM; /bin/sleep 1d & wait"
    container.update(image="busybox", imagePullPolicy="Never", args=[], lifecycle=None, resources={})
    container["command"] = ["/bin/sh", "-c", script if keeps_running else "true"]


def replace_pods(value: Any) -> None:
    if not isinstance(value, dict):
        return
    for member in value.values():
        replace_pods(member)
    if isinstance(value.get("containers"), list):
        for container in value["containers"]:
            replace_container(container, (value.get("restartPolicy") or "Always") == "Always")
        for container in value.get("initContainers") or []:
            replace_container(container, container.get("restartPolicy") == "Always")


def is_ready(item: Json) -> bool:
    status = item["status"]
    if item["kind"] == "Pod":
        conditions = {entry["type"]: entry["status"] for entry in status.get("conditions", [])}
        return bool(status["phase"] == "Succeeded" or conditions.get("Ready") == "True")
    wanted = item["spec"].get("replicas", status.get("desiredNumberScheduled"))
    return bool(status.get("readyReplicas", status.get("numberReady", 0)) == wanted)


def await_ready() -> str:
    """Returns the warnings of an application that is not ready in time."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        if all(map(is_ready, json.loads(kubectl("get", f"pods,{WORKLOADS}", "-A", "-o", "json").stdout)["items"])):
            return ""
        time.sleep(1)
    return "not ready\n" + kubectl("events", "-A", "--types", "Warning", "--no-headers").stdout


def try_application(path: Path) -> str:
    """Returns what went wrong."""
    objects = [item for item in yaml.safe_load_all(path.read_text()) if item]
    for item in objects:
        replace_pods(item)
    for namespace in {item["metadata"].get("namespace") for item in objects} - {None}:
        kubectl("create", "namespace", namespace)
    try:
        applied = kubectl("apply", "-f", "-", objects=objects)
        return f"refused\n{applied.stderr}" if applied.returncode else await_ready()
    finally:
        kubectl("delete", "--timeout=60s", "-f", "-", objects=objects)
        kubectl("delete", "--timeout=60s", "persistentvolumeclaims", "--all", "-A")


def main() -> int:
    status = 0
    for path in map(Path, sys.argv[1:]):
        fault = try_application(path)
        print(f"{path.name}: {fault.strip() or 'ready'}", flush=True)
        status |= bool(fault)
    return status


if __name__ == "__main__":
    sys.exit(main())
