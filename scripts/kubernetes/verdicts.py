#!/usr/bin/env python3
"""Records what a real API server makes of objects, and of each with one field changed. It needs PyYAML.

    cd crates/pure/kubeapi/src/tests
    ../../../../../scripts/kubernetes/{apiserver,verdicts.py} verdicts.gz objects.yaml

The tests of skep-kubeapi compare with that recording, or with the one that SKEP_KUBE_VERDICTS names.
"""

import argparse
import copy
import gzip
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml
from real_server import ask
from schema import BUILT_IN

Place = tuple[str | int, ...]

FIXED: list[Place] = [("apiVersion",), ("kind",), ("metadata",), ("metadata", "namespace"), ("status",)]


def replacements(value: Any) -> list[Any]:
    match value:
        case bool():
            return [not value]
        case int():
            return [-1, 0, 2, 70000, "150%"]
        case str():
            return ["", "other", "../Not valid!", "x" * 64, 7]
        case list():
            return [value + value[:1], value[1:]]
        case dict():
            return [{}, value | {"not valid!": "1"}]
    return []


def changes(value: Any, place: Place = ()) -> Iterator[tuple[Place, Any]]:
    if place and place not in FIXED:
        yield from ((place, other) for other in [None, *replacements(value)] if other != value)
    if isinstance(value, dict | list) and place[-1:] != ("status",):
        for key, part in value.items() if isinstance(value, dict) else enumerate(value):
            yield from changes(part, (*place, key))


def changed(original: Any, place: Place, value: Any) -> Any:
    whole = parent = copy.deepcopy(original)
    for key in place[:-1]:
        parent = parent[key]
    parent[place[-1]] = value
    return whole


def verdict(answer: Any) -> list[str]:
    """The fields at fault, or else the code of the error. Empty if the object was accepted."""
    if answer["kind"] != "Status":
        return []
    causes = answer.get("details", {}).get("causes", [])
    return sorted({cause.get("field", "") for cause in causes}) or [str(answer["code"])]


def collection(sent: Any) -> str:
    root = "/api/v1" if sent["apiVersion"] == "v1" else f"/apis/{sent['apiVersion']}"
    resource = next(entry for entry in ask("GET", root)["resources"] if entry["kind"] == sent["kind"])
    return f"{root}{'/namespaces/default' if resource['namespaced'] else ''}/{resource['name']}"


def record(sent: Any, wanted: list[tuple[Place, Any]]) -> Any:
    path, trial = collection(sent), "?dryRun=All&fieldValidation=Strict"
    own_path = f"{path}/{sent['metadata']['name']}"
    cases = []
    for place, value in wanted:
        pointer = "".join("/" + str(key).replace("~", "~0").replace("/", "~1") for key in place)
        answer = ask("POST", path + trial, changed(sent, place, value))
        cases.append({"pointer": pointer, "value": value, "created": verdict(answer)})
    stored = ask("POST", path, sent)
    for case in cases:
        if not case["created"] and case["pointer"] != "/metadata/name":
            patch = [{"op": "replace", "path": case["pointer"], "value": case["value"]}]
            case["updated"] = verdict(ask("PATCH", own_path + trial, patch))
    ask("DELETE", own_path + "?propagationPolicy=Background&gracePeriodSeconds=0")
    for key in ["uid", "resourceVersion", "generation", "creationTimestamp", "managedFields", "namespace"]:
        stored["metadata"].pop(key, None)
    return {"sent": sent, "stored": stored, "cases": cases}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("recording", type=Path)
    parser.add_argument("manifests", type=Path, nargs="+")
    parser.add_argument("--once", action="store_true", help="change a field only in the first object that has it")
    arguments = parser.parse_args()

    records = []
    seen: set[Place] = set()
    for manifest in arguments.manifests:
        for sent in yaml.safe_load_all(manifest.read_text()):
            if sent and sent["kind"] in BUILT_IN.get(sent["apiVersion"], "").split():
                sent["metadata"].pop("namespace", None)
                wanted = [(place, value) for place, value in changes(sent) if last_names(place) not in seen]
                seen.update(last_names(place) for place, _ in wanted if arguments.once)
                records.append(record(sent, wanted))
    arguments.recording.write_bytes(gzip.compress(json.dumps(records).encode(), mtime=0))


def last_names(place: Place) -> Place:
    return tuple(key for key in place if isinstance(key, str))[-2:]


if __name__ == "__main__":
    main()
