"""Trials of the features that operators and their tools use: health checks, alarms, the JSON gateway and
logins."""

from __future__ import annotations

import json
import socket
from base64 import b64encode
from typing import Any, BinaryIO, Final

from quorate.bench.verify.etcd_api.scene import PATIENCE_S, Observations, Scene, step
from quorate.bench.verify.etcd_api.streams import Renewals, Watches
from quorate.bench.verify.etcd_api.systems import USER, System

_GET, _ACTIVATE, _DEACTIVATE = range(3)
_NO_SPACE: Final = 1
_TEXT_FRAME: Final = 0x81
_MASKED: Final = 0x80


def grpc_health(scene: Scene, service: bytes = b"") -> list[Any]:
    """Calls gRPC's standard health check, and returns the status code and the answer."""
    request = b"\x0a%c%b" % (len(service), service) if service else b""
    status, _, answer = scene.client.call("/grpc.health.v1.Health/Check", request)
    return [status, answer]


def health(scene: Scene, query: str = "") -> list[Any]:
    """Status, verdict and reason of ``/health``."""
    status, page = scene.http(f"/health{query}")
    return [status, page.get("health"), page.get("reason", "")]


def _to_base64(key: bytes) -> str:
    return b64encode(key).decode()


def health_checks(scene: Scene) -> Observations:
    """Sends the usual health probes to a healthy member."""
    yield "gRPC", grpc_health(scene)
    yield "gRPC, unknown service", grpc_health(scene, b"nothing")
    stream = scene.client.begin("/grpc.health.v1.Health/Watch")
    stream.send(b"", is_end=True)
    yield "gRPC, watching", next(stream.messages(), None)
    yield "/health", health(scene)
    yield "/health of the member", health(scene, "?serializable=true")
    status = scene.do("Status")
    members = [member.ID for member in scene.do("MemberList").members]
    yield "status", [status.leader in members, status.header.member_id in members, list(status.errors)]
    yield "requiring a leader", scene.observe("Put", {"hasleader": "true"}, key=scene.key(0))


def alarms(scene: Scene) -> Observations:
    """An operator raises the NOSPACE alarm, and later disarms it."""
    member, lease = scene.do("Status").header.member_id, scene.grant(600)
    scene.fill(3)

    def alarm(action: int, **more: int) -> list[tuple[bool, int]]:
        alarm_list = scene.do("Alarm", action=action, **more).alarms
        return [(one.memberID == member, one.alarm) for one in alarm_list]

    yield "none at first", alarm(_GET)
    yield "set", alarm(_ACTIVATE, memberID=member, alarm=_NO_SPACE)
    try:
        yield "listed", alarm(_GET)
        yield "status", [text.replace(str(member), "ID").strip() for text in scene.do("Status").errors]
        yield "/health", health(scene)
        yield "/health without it", health(scene, "?exclude=NOSPACE")
        yield "put", scene.observe("Put", key=scene.key(0))
        yield "put in a transaction", scene.observe("Txn", success=[step("put", key=scene.key(0))])
        yield "grant", scene.verdict("LeaseGrant", TTL=600)
        yield "renew", Renewals(scene).renew([lease])
        yield "get", scene.observe("Range", **scene.all)
        yield "get in a transaction", scene.observe("Txn", success=[step("range", key=scene.key(0))])
        yield "remove", scene.observe("DeleteRange", key=scene.key(1))
        yield "revoke", scene.observe("LeaseRevoke", ID=lease)
    finally:
        disarmed = alarm(_DEACTIVATE, memberID=member, alarm=_NO_SPACE)
    yield "disarmed", disarmed
    yield "disarmed again", alarm(_DEACTIVATE, memberID=member, alarm=_NO_SPACE)
    yield "none at last", alarm(_GET)
    yield "put afterwards", scene.observe("Put", key=scene.key(0))


def json_calls(scene: Scene) -> Observations:
    """Large calls through the JSON gateway, and the gateway's error responses."""
    key, value = _to_base64(scene.key(0)), _to_base64(scene.value(scene.pick("bytes", 70_000, 1_200_000)))
    yield "put", scene.http("/v3/kv/put", {"key": key, "value": value})[0]
    status, page = scene.http("/v3/kv/range", {"key": key})
    yield "get", [status, [(sorted(entry), entry["value"] == value) for entry in page["kvs"]]]
    for name, body in (("no key", {}), ("no lease", {"key": key, "lease": 404})):
        status, page = scene.http("/v3/kv/put", body)
        yield name, [status, page.get("code"), page.get("message")]


def watch_over_websocket(scene: Scene) -> Observations:
    """A client without gRPC begins a watch, gets an event, and cancels the watch."""
    host, _, port = scene.address.rpartition(":")
    with socket.create_connection((host, int(port)), PATIENCE_S) as link, link.makefile("rb") as source:
        link.sendall(
            f"GET /v3/watch HTTP/1.1\r\nHost: {scene.address}\r\nConnection: Upgrade\r\n"
            "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
            f"Sec-WebSocket-Key: {_to_base64(scene.value(16))}\r\n\r\n".encode()
        )
        status = source.readline().split()[1:2]
        yield "handshake", status
        if status != [b"101"]:
            return
        while source.readline().strip():
            pass
        link.sendall(_encode_frame({"create_request": {"key": _to_base64(scene.key(0)), "watch_id": 7}}))
        yield "created", _read_result(source)
        scene.do("Put", key=scene.key(0), value=b"1")
        yield "event", [event["kv"]["value"] for event in _read_result(source)["events"]]
        link.sendall(_encode_frame({"cancel_request": {"watch_id": 7}}))
        yield "cancelled", _read_result(source)


def _encode_frame(request: Any) -> bytes:
    """Encodes a request of less than 126 bytes as a WebSocket text frame with a zero mask."""
    data = json.dumps(request).encode()
    return bytes([_TEXT_FRAME, _MASKED | len(data), 0, 0, 0, 0]) + data


def _read_result(source: BinaryIO) -> Any:
    """Reads the next WebSocket frame, which must be smaller than 64 KiB. Returns its result without the
    response header."""
    size = int.from_bytes(source.read(2)[1:], "big")
    result = json.loads(source.read(int.from_bytes(source.read(2), "big") if size == 126 else size))["result"]
    del result["header"]
    return result


def tokens_without_logins(scene: Scene) -> Observations:
    """A server without access control ignores tokens."""
    for name in ("token", "authorization"):
        yield f"put with {name}", scene.observe("Put", {name: "stale.7"}, key=scene.key(0))
        watches = Watches(scene, {name: "stale.7"})
        watches.add(scene.all)
        yield f"watch with {name}", watches.summarize()
    yield "JSON", scene.http("/v3/kv/put", {"key": _to_base64(scene.key(0))}, {"Authorization": "stale.7"})[0]


def logins(scene: Scene, system: System) -> Observations:
    """Clients send their token as ``token`` or ``authorization`` metadata. This trial leaves access control
    enabled."""
    key, password = scene.key(0), system.require_logins()
    scene.eventually(lambda: scene.verdict("Range", key=key) != "answered")
    yield "no token", scene.observe("Put", key=key)
    yield "wrong password", scene.observe("Authenticate", name=USER, password="wrong")
    yield "wrong name", scene.observe("Authenticate", name="nobody", password=password)
    token = scene.do("Authenticate", name=USER, password=password).token
    for name in ("token", "authorization"):
        watches = Watches(scene, {name: token})
        watches.add(scene.all)
        yield f"put with {name}", scene.observe("Put", {name: token}, key=key)
        watches.wait_for_revision(scene.begin("Put", {"token": token}, key=key).answer().header.revision)
        yield f"watch with {name}", watches.summarize()
        yield f"wrong {name}", scene.observe("Put", {name: "wrong.1"}, key=key)
    yield "token comes first", scene.observe("Range", {"token": token, "authorization": "wrong.1"}, key=key)
    watches = Watches(scene)
    watches.add(scene.all)
    yield "watch without a token", watches.summarize()
    yield "JSON", scene.http("/v3/kv/range", {"key": _to_base64(key)}, {"Authorization": token})[0]
    yield "gRPC's health check", grpc_health(scene)
    yield "/health", health(scene)


TRIALS: Final = health_checks, alarms, json_calls, watch_over_websocket, tokens_without_logins
