"""Makes OpenAPI schemas of the Gateway API, which no API server has built in, from its TypeScript declarations."""

import re
from pathlib import Path
from typing import Any

Json = dict[str, Any]

GROUP = "gateway.networking.k8s.io"
META = "io.k8s.apimachinery.pkg.apis.meta.v1."
REFERENCE = "#/components/schemas/"
SCALARS: dict[str, Json] = {
    "string": {"type": "string"},
    "number": {"type": "integer", "format": "int32"},
    "boolean": {"type": "boolean"},
}
MEMBER = re.compile(r'^    "(\w+)"(\??): (\{.*?\}|.*?);', re.M | re.S)


def reference(name: str) -> Json:
    return {"allOf": [{"$ref": REFERENCE + name}]}


def schema(package: Path, version: str, name: str) -> Json:
    text = (package / GROUP / version / f"{name}.d.ts").read_text()
    if alias := re.search(rf"^export type I{name} = (.*);", text, re.M):
        return of_type(package, alias[1])
    members = MEMBER.findall(text.split("export declare class")[1])
    properties = {member: of_type(package, written) for member, _, written in members}
    if name == "GatewaySpec":
        properties["listeners"] |= {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]}
    required = [member for member, optional, _ in members if not optional]
    return {"type": "object", "properties": properties, "required": required}


def of_type(package: Path, written: str) -> Json:
    if items := re.fullmatch(r"Array<(.*)>", written):
        return {"type": "array", "items": of_type(package, items[1])}
    if values := re.search(r"\[key: string\]: (\w+)", written):
        return {"type": "object", "additionalProperties": of_type(package, values[1])}
    if own := re.fullmatch(r"IIoK8sSigsGatewayApiApis(V\d(?:alpha\d|beta\d)?)(\w+)", written):
        return schema(package, own[1].lower(), own[2])
    if meta := re.fullmatch(r"IIoK8sApimachineryPkgApisMetaV1(\w+)", written):
        return reference(META + meta[1])
    if written[0].isdigit():
        return SCALARS["number"]
    return SCALARS["string" if written.startswith('"') else written]
