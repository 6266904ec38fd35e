"""Reads what OpenAPI does not say from Kubernetes' Go packages: protobuf numbers, and which fields are pointers."""

import re
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

GO_STRUCT = re.compile(r"^type (\w+) struct \{\n(.*?)^\}", re.M | re.S)
GO_FIELD = re.compile(r'^\t(?:(\w+) +)?([^\s/]\S*) +`[^`]*?json:"([^"]*)"', re.M)
PROTO_MESSAGE = re.compile(r"^message (\w+) \{\n(.*?)^\}", re.M | re.S)
PROTO_FIELD = re.compile(r"^  (?:optional|repeated|map<).* (\w+) = (\d+);", re.M)


@dataclass(frozen=True)
class GoField:
    # Its number in protobuf, after those of the messages that JSON inlines.
    numbers: tuple[int, ...]
    is_pointer: bool
    omits_empty: bool


@cache
def blocks(package: Path, files: str, pattern: re.Pattern[str]) -> dict[str, str]:
    return {name: body for path in sorted(package.glob(files)) for name, body in pattern.findall(path.read_text())}


def fields(root: Path, schema_name: str) -> dict[str, GoField]:
    """The fields of a schema such as io.k8s.api.core.v1.Pod, by their JSON names, in the order of declaration."""
    *package, struct = schema_name.removeprefix("io.k8s.").split(".")
    return struct_fields(root.joinpath(*package), struct)


def struct_fields(package: Path, struct: str) -> dict[str, GoField]:
    # The numbers in Go's own tags are sometimes wrong.
    message = blocks(package, "generated.proto", PROTO_MESSAGE).get(struct, "")
    numbers = {name.lower(): int(number) for name, number in PROTO_FIELD.findall(message)}
    found = {}
    for go_name, go_type, tag in GO_FIELD.findall(blocks(package, "types*.go", GO_STRUCT).get(struct, "")):
        name, *options = tag.split(",")
        type_name = go_type.split(".")[-1]
        if type_name == "TypeMeta":
            found["kind"] = found["apiVersion"] = GoField((), is_pointer=False, omits_empty=True)
            continue
        spellings = [name, go_name or type_name, "handler"]
        number = next(numbers[spelling.lower()] for spelling in spellings if spelling.lower() in numbers)
        if name:
            found[name] = GoField((number,), go_type.startswith("*"), "omitempty" in options)
        else:
            for inner_name, inner in struct_fields(package, type_name).items():
                found[inner_name] = replace(inner, numbers=(number, *inner.numbers))
    return found
