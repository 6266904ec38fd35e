"""Speaks the WebSocket protocols of Kubernetes' libraries with the pod `web`. Reads a kubeconfig as JSON."""

import base64
import json
import select
import socket
import ssl
import sys
from urllib.parse import urlencode, urlparse

PATIENCE = 20
BINARY, CLOSE, FINAL, MASKED, LONG = 2, 8, 128, 128, 126

config = json.load(sys.stdin)
cluster = config["clusters"][0]["cluster"]
server = urlparse(cluster["server"])
tls = ssl.create_default_context(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())


def read(connection, length):
    data = b""
    while len(data) < length:
        data += connection.recv(length - len(data)) or sys.exit("the connection ended too early")
    return data


def messages(path, protocol, sent=b"", **query):
    plain = socket.create_connection((server.hostname, server.port), PATIENCE)
    connection = tls.wrap_socket(plain, server_hostname=server.hostname)
    lines = [
        f"GET /api/v1/namespaces/default/{path}?{urlencode(query, doseq=True)} HTTP/1.1",
        f"Host: {server.netloc}",
        f"Authorization: Bearer {config['users'][0]['user']['token']}",
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==",
        f"Sec-WebSocket-Protocol: {protocol}",
    ]
    connection.sendall("\r\n".join([*lines, "", ""]).encode())
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        head += read(connection, 1)
    assert b" 101 " in head and protocol.encode() in head, head
    if sent:
        connection.sendall(bytes([FINAL | BINARY, MASKED | len(sent), 0, 0, 0, 0]) + sent)
    while True:
        # The official client waits for the socket before each frame, and never asks TLS for buffered bytes.
        assert not connection.pending(), "two frames share a TLS record"
        assert select.select([connection], [], [], PATIENCE)[0], "no frame came"
        kind, length = read(connection, 2)
        if kind == FINAL | CLOSE:
            return
        yield read(connection, int.from_bytes(read(connection, 2), "big") if length == LONG else length)


def run(protocol, command, sent=b""):
    return list(messages("pods/web/exec", protocol, sent, stdin=bool(sent), stdout=True, command=command.split()))


for _ in range(5):
    assert json.loads(run("v4.channel.k8s.io", "true")[-1][1:])["status"] == "Success"
assert run("channel.k8s.io", "echo hi") == [b"\1", b"\1hi\n"]
assert run("base64.channel.k8s.io", "head -c2", b"0aGk=") == [b"1", b"1aGk="]
assert b"".join(messages("pods/web/log", "binary.k8s.io")) == b"started\n"
assert json.loads(next(messages("pods", "binary.k8s.io", watch=True)))["type"] == "ADDED"

forwarded = list(messages("pods/web/portforward", "v4.channel.k8s.io", b"\0GET / HTTP/1.0\r\n\r\n", ports="82,9"))
assert forwarded[:4] == [bytes([channel, port, 0]) for channel, port in enumerate([82, 82, 9, 9])], forwarded
assert b"/next" in b"".join(message[1:] for message in forwarded if message[0] == 0), forwarded
assert any(message[0] == 3 and b"refused" in message for message in forwarded), forwarded
