"""A client of the API server that the script `apiserver` starts."""

import json
import os
import ssl
from functools import cache
from http.client import HTTPSConnection
from typing import Any


@cache
def connection() -> HTTPSConnection:
    trust = ssl.create_default_context(cafile=os.environ["KUBE_CA"])
    return HTTPSConnection(os.environ["KUBE_URL"].removeprefix("https://"), context=trust)


def ask(method: str, path: str, body: object = None) -> Any:
    """The answer, which may be a Status. A patch is a JSON patch."""
    content_type = "application/json-patch+json" if method == "PATCH" else "application/json"
    headers = {"Authorization": f"Bearer {os.environ['KUBE_TOKEN']}", "Content-Type": content_type}
    connection().request(method, path, None if body is None else json.dumps(body), headers)
    response = connection().getresponse()
    text = response.read()
    return json.loads(text) if text.startswith(b"{") else {"kind": "Status", "code": response.status}
