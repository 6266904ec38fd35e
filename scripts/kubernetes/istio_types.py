"""Makes OpenAPI schemas of Istio's kinds from their Python declarations, which are parsed and never run."""

import ast
import functools
from pathlib import Path
from typing import Any

from gateway_types import META, Json, reference

SCALARS: dict[str, Json] = {
    "str": {"type": "string"},
    "Base64Str": {"type": "string"},
    "int": {"type": "integer", "format": "int64"},
    "float": {"type": "number"},
    "bool": {"type": "boolean"},
    "None": {},
}
ANYTHING: Json = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}

# Each name with its class, or with the type that it stands for.
Classes = dict[str, Any]


@functools.cache
def read_classes(package: Path, group: str) -> Classes:
    """All versions of a kind have the same fields."""
    source = package / "cloudcoil/models/istio" / group.split(".")[0] / "v1.py"
    nodes = ast.parse(source.read_text()).body
    classes: Classes = {node.name: node for node in nodes if isinstance(node, ast.ClassDef)}
    for node in nodes:
        match node:
            case ast.Assign([ast.Name(alias)], ast.Call(ast.Name("TypeAliasType"), [_, meaning])):
                classes[alias] = meaning
    return classes


def schema(package: Path, group: str, kind: str) -> Json:
    classes = read_classes(package, group)
    properties = {
        "apiVersion": SCALARS["str"],
        "kind": SCALARS["str"],
        "metadata": reference(META + "ObjectMeta"),
        "spec": of_type(classes, members(classes[kind])["spec"]),
        "status": ANYTHING,
    }
    return {"type": "object", "properties": properties}


def members(declared: ast.ClassDef) -> dict[str, ast.expr]:
    found = {}
    for member in declared.body:
        if isinstance(member, ast.AnnAssign):
            aliases = [node.value for node in ast.walk(member) if isinstance(node, ast.keyword) and node.arg == "alias"]
            found[ast.literal_eval(aliases[0]) if aliases else ast.unparse(member.target)] = member.annotation
    return found


def either(classes: Classes, choices: list[ast.expr]) -> Json:
    """A choice between structs becomes one struct with the fields of all."""
    schemas = [found for choice in choices if (found := of_type(classes, choice))]
    properties = {name: field for found in schemas for name, field in found.get("properties", {}).items()}
    return {"type": "object", "properties": properties} if properties else schemas[0]


def of_type(classes: Classes, written: ast.expr) -> Json:
    if isinstance(written, ast.BinOp):
        return either(classes, [written.left, written.right])
    if isinstance(written, ast.Subscript):
        arguments = written.slice.elts if isinstance(written.slice, ast.Tuple) else [written.slice]
        match ast.unparse(written.value).lower():
            case "literal":
                return SCALARS["str"]
            case "list":
                return {"type": "array", "items": of_type(classes, arguments[0])}
            case "dict":
                return {"type": "object", "additionalProperties": of_type(classes, arguments[1])}
            case "annotated":
                return of_type(classes, arguments[0])
        return either(classes, arguments)
    name = ast.unparse(written)
    if name not in classes:
        return SCALARS[name]
    if isinstance(classes[name], ast.expr):
        return of_type(classes, classes[name])
    properties = {member: of_type(classes, declared) for member, declared in members(classes[name]).items()}
    return properties.get("root") or {"type": "object", "properties": properties}
