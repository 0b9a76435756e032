"""Sends a JSON request to a node's etcd port."""

import base64
import json
import urllib.request

from tests.helpers.waiting import GUARD_S

KEY = base64.b64encode(b"key").decode()


def etcd(port, path, body):
    request = urllib.request.Request(f"http://127.0.0.1:{port}/v3/{path}", json.dumps(body).encode())
    with urllib.request.urlopen(request, timeout=GUARD_S) as answer:
        return json.load(answer)
