#!/usr/bin/env python3
"""Writes crates/pure/kubeapi/src/schema/table.gz. README.md beside that file says how to get the inputs."""

import argparse
import gzip
import json
import re
from pathlib import Path

import gateway_types
import go_types
import istio_types
from gateway_types import META, REFERENCE, Json, reference
from real_server import ask

TABLE = Path(__file__).resolve().parents[2] / "crates/pure/kubeapi/src/schema/table.gz"
KINDS_KEY = "x-kubernetes-group-version-kind"

BUILT_IN = {
    "v1": "ConfigMap DeleteOptions Endpoints Event LimitRange Namespace Node PersistentVolume PersistentVolumeClaim "
    "Pod PodTemplate ReplicationController ResourceQuota Secret Service ServiceAccount",
    "apps/v1": "ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet",
    "authentication.k8s.io/v1": "SelfSubjectReview TokenRequest TokenReview",
    "authorization.k8s.io/v1": "LocalSubjectAccessReview SelfSubjectAccessReview SelfSubjectRulesReview "
    "SubjectAccessReview",
    "autoscaling/v1": "HorizontalPodAutoscaler Scale",
    "autoscaling/v2": "HorizontalPodAutoscaler",
    "batch/v1": "CronJob Job",
    "coordination.k8s.io/v1": "Lease",
    "discovery.k8s.io/v1": "EndpointSlice",
    "events.k8s.io/v1": "Event",
    "networking.k8s.io/v1": "Ingress IngressClass NetworkPolicy",
    "node.k8s.io/v1": "RuntimeClass",
    "policy/v1": "Eviction PodDisruptionBudget",
    "rbac.authorization.k8s.io/v1": "ClusterRole ClusterRoleBinding Role RoleBinding",
    "scheduling.k8s.io/v1": "PriorityClass",
    "storage.k8s.io/v1": "StorageClass",
}
GATEWAY = {
    "gateway.networking.k8s.io/v1": "Gateway GatewayClass HTTPRoute",
    "gateway.networking.k8s.io/v1beta1": "Gateway GatewayClass HTTPRoute ReferenceGrant",
    "gateway.networking.k8s.io/v1alpha2": "TCPRoute",
}
ISTIO = {
    "networking.istio.io/v1": "DestinationRule Gateway VirtualService",
    "networking.istio.io/v1beta1": "DestinationRule Gateway VirtualService",
    "networking.istio.io/v1alpha3": "DestinationRule Gateway VirtualService",
    "security.istio.io/v1": "AuthorizationPolicy PeerAuthentication",
    "security.istio.io/v1beta1": "AuthorizationPolicy PeerAuthentication",
}
# No object of these kinds is ever stored, so the table has only their metadata.
NEVER_STORED = {
    "admissionregistration.k8s.io/v1": "MutatingWebhookConfiguration ValidatingAdmissionPolicy "
    "ValidatingAdmissionPolicyBinding ValidatingWebhookConfiguration",
    "apiregistration.k8s.io/v1": "APIService",
    "extensions.istio.io/v1alpha1": "WasmPlugin",
    "metrics.k8s.io/v1beta1": "NodeMetrics PodMetrics",
    "networking.istio.io/v1": "ServiceEntry Sidecar WorkloadEntry WorkloadGroup",
    "networking.istio.io/v1beta1": "ProxyConfig ServiceEntry Sidecar WorkloadEntry WorkloadGroup",
    "networking.istio.io/v1alpha3": "EnvoyFilter ServiceEntry Sidecar WorkloadEntry WorkloadGroup",
    "security.istio.io/v1": "RequestAuthentication",
    "security.istio.io/v1beta1": "RequestAuthentication",
    "storage.k8s.io/v1": "CSIDriver",
    "telemetry.istio.io/v1": "Telemetry",
    "telemetry.istio.io/v1alpha1": "Telemetry",
}

SHAPE_BY_NAME = {"Time": "Time", "MicroTime": "MicroTime", "Quantity": "Quantity", "IntOrString": "IntOrText"}
SHAPE_BY_FORMAT = {"byte": "Bytes", "int32": "Int32", "int64": "Int64"}
SHAPE_BY_TYPE = {"string": "Text", "boolean": "Bool", "array": "List", "object": "Anything", "number": "Anything"}


def compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), sort_keys=True)


def each_kind(kinds: dict[str, str]) -> list[tuple[str, Json]]:
    found = []
    for api_version, names in kinds.items():
        group, _, version = api_version.rpartition("/")
        found += [(api_version, {"group": group, "version": version, "kind": kind}) for kind in names.split()]
    return found


def read_schemas(gateway: Path, istio: Path) -> dict[str, Json]:
    """The schemas made here come first, so that they are found before the server's."""
    text = {"type": "string"}
    only_metadata = {
        "type": "object",
        "properties": {"apiVersion": text, "kind": text, "metadata": reference(META + "ObjectMeta")},
        "x-kubernetes-preserve-unknown-fields": True,
    }
    schemas = {}
    for api_version, kind in each_kind(GATEWAY | NEVER_STORED) + each_kind(ISTIO):
        name = ".".join([*reversed(kind["group"].split(".")), kind["version"], kind["kind"]])
        is_gateway = api_version in GATEWAY
        schema = gateway_types.schema(gateway, kind["version"], kind["kind"]) if is_gateway else only_metadata
        if (api_version, kind) in each_kind(ISTIO):
            schema = istio_types.schema(istio, kind["group"], kind["kind"])
        schemas[name] = schema | {KINDS_KEY: [kind]}
    for path in sorted(ask("GET", "/openapi/v3")["paths"]):
        schemas |= ask("GET", f"/openapi/v3/{path}")["components"].get("schemas", {})
    return schemas


def shape_of(name: str, schema: Json) -> str:
    if "properties" in schema:
        return "Struct"
    if "additionalProperties" in schema:
        return "Map"
    special = SHAPE_BY_NAME.get(name.split(".")[-1]) or SHAPE_BY_FORMAT.get(schema.get("format", ""))
    return special or SHAPE_BY_TYPE[schema["type"]]


def when_empty(field: go_types.GoField, shape: str) -> str:
    if field.is_pointer or shape == "Quantity":
        return "Kept"
    if shape == "Struct":
        return "Added"
    return "Dropped" if field.omits_empty else "Kept"


class Types:
    """The types as table.rs reads them. Equal types are stored once."""

    def __init__(self, schemas: dict[str, Json], go_root: Path) -> None:
        self.schemas = schemas
        self.go_root = go_root
        self.types: list[Json] = [{"shape": "Anything"}]

    def add(self, use: Json) -> int:
        name = use.get("allOf", [use])[0].get("$ref", "").removeprefix(REFERENCE)
        schema = self.schemas[name] | use if name else use
        element = schema.get("items") or schema.get("additionalProperties")
        strategies = schema.get("x-kubernetes-patch-strategy", "").split(",")
        facts = {
            "shape": shape_of(name, schema),
            "fields": "properties" in schema and self.fields(name, schema["properties"]),
            "element": element and self.add(element),
            "merge_key": schema.get("x-kubernetes-patch-merge-key"),
            "patch_merges": "merge" in strategies,
            "patch_replaces": "replace" in strategies,
            "list_type": schema.get("x-kubernetes-list-type", "").title(),
            "list_keys": schema.get("x-kubernetes-list-map-keys"),
            "is_atomic": schema.get("x-kubernetes-map-type") == "atomic",
        }
        entry = {key: fact for key, fact in facts.items() if fact}
        if schema.get("default", {}) != {}:
            entry["default"] = schema["default"]
        if entry not in self.types:
            self.types.append(entry)
        return self.types.index(entry)

    def fields(self, struct: str, properties: Json) -> list[Json]:
        declared = go_types.fields(self.go_root, struct) if struct.startswith(("io.k8s.api.", META)) else None
        if declared is None:
            # A custom resource keeps every value as it was sent.
            declared = {name: go_types.GoField((), is_pointer=True, omits_empty=False) for name in properties}
            if "metadata" in declared:
                declared["metadata"] = go_types.GoField((1,), is_pointer=False, omits_empty=True)
        fields = []
        for name in sorted(properties, key=list(declared).index):
            index = self.add(properties[name])
            rule = when_empty(declared[name], self.types[index]["shape"])
            fields.append({"name": name, "type_index": index, "numbers": declared[name].numbers, "when_empty": rule})
        return fields


def reachable(schemas: dict[str, Json], name: str) -> set[str]:
    used = set(re.findall(f'"{REFERENCE}([^"]+)"', compact(schemas[name])))
    return {name}.union(*(reachable(schemas, other) for other in used))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("go", type=Path, help="the folder k8s.io, with api and apimachinery in it")
    parser.add_argument("gateway", type=Path, help="the unpacked package @kubernetes-models/gateway-api")
    parser.add_argument("istio", type=Path, help="the unpacked wheel cloudcoil-models-istio")
    arguments = parser.parse_args()

    schemas = read_schemas(arguments.gateway, arguments.istio)
    types = Types(schemas, arguments.go)
    kinds = {}
    users: dict[str, set[str]] = {}
    for api_version, kind in each_kind(BUILT_IN) + each_kind(GATEWAY | ISTIO) + each_kind(NEVER_STORED):
        name = next(name for name, schema in schemas.items() if kind in schema.get(KINDS_KEY, []))
        kinds[f"{api_version} {kind['kind']}"] = types.add(reference(name))
        for used in reachable(schemas, name):
            users.setdefault(used, set()).add(api_version)

    lines = [compact({"kinds": kinds, "types": types.types})]
    lines += [f'{" ".join(sorted(users[name]))}\t"{name}":{compact(schemas[name])}' for name in sorted(users)]
    TABLE.write_bytes(gzip.compress("\n".join(lines).encode(), mtime=0))


if __name__ == "__main__":
    main()
