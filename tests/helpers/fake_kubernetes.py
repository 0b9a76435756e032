"""A Kubernetes API server for tests, on loopback: objects with versions, watches, subresources and rights.

It keeps what the real one promises and programs rely on: every change gets a higher resource version, a
change that changes nothing gets none, an update of an older version is a conflict, a watch begins behind a
version and ends with 410 once that is forgotten, an object with finalizers waits for them, and owned objects
go with their owner.
"""

from __future__ import annotations

import copy
import json
import socket
import ssl
import sys
import threading
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple
from urllib.parse import parse_qs, urlsplit

import jsonschema
import kubernetes_validate

Object = dict[str, Any]
GROUP = "quorate.internal"
_CLIENT_GONE = (ConnectionError, ssl.SSLError)
"""The client has hung up, or has refused the server's certificate."""


@contextmanager
def refusing() -> Iterator[str]:
    """An address of this test's own at which nothing listens."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


class Refused(Exception):
    def __init__(self, status: int, reason: str, message: str, retry_s: int | None = None) -> None:
        super().__init__(message)
        self.status, self.reason, self.retry_s = status, reason, retry_s


class Where(NamedTuple):
    """What a path names."""

    group: str
    plural: str
    namespace: str
    name: str
    subresource: str

    @classmethod
    def of(cls, path: str) -> Where:
        parts = path.strip("/").split("/")
        group, rest = ("", parts[2:]) if parts[0] == "api" else (parts[1], parts[3:])
        if rest[0] != "namespaces":
            [plural] = rest  # Those of all namespaces.
            return cls(group, plural, "", "", "")
        namespace, plural, *more = rest[1:]
        return cls(group, plural, namespace, *[*more, "", ""][:2])

    @property
    def collection(self) -> tuple[str, str, str]:
        return self.group, self.plural, self.namespace

    def holds(self, collection: tuple[str, str, str]) -> bool:
        """Whether a request for this collection returns the objects of another one."""
        return self.collection == (*collection[:2], collection[2] if self.namespace else "")


def without(found: Object, *names: str) -> Object:
    return {name: value for name, value in found.items() if name not in names}


def merged(old: Any, new: Any, *, drops: bool) -> Any:
    """``new`` on top of ``old``. With ``drops``, None removes a field."""
    if not isinstance(old, dict) or not isinstance(new, dict):
        return copy.deepcopy(new)
    found = dict(old)
    for name, value in new.items():
        if drops and value is None:
            found.pop(name, None)
        else:
            found[name] = merged(old.get(name), value, drops=drops)
    return found


def with_defaults(schema: Mapping[str, Any], value: Any) -> Any:
    if isinstance(value, dict):
        for name, part in schema.get("properties", {}).items():
            if name not in value and "default" in part:
                value[name] = copy.deepcopy(part["default"])
            if name in value:
                with_defaults(part, value[name])
    return value


@cache
def _check_fields(text: str) -> None:
    """The server knows the fields of its own kinds. It calls an unknown one an error of its own."""
    body = json.loads(text)
    try:
        kubernetes_validate.validate(body, "1.37", strict=True)
    except kubernetes_validate.ValidationError as error:
        kind = f"{body['apiVersion']}, Kind={body['kind']}"
        raise Refused(500, "", f"failed to create typed patch object ({kind}): {error.message}") from None


def _check_version(old: Object, expected: Object) -> None:
    if expected.get("resourceVersion") not in (None, old["metadata"]["resourceVersion"]):
        raise Refused(409, "Conflict", f"{old['metadata']['name']} has been modified")


class _Server(ThreadingHTTPServer):
    """Collects the errors of its handlers instead of printing them."""

    def __init__(self, handler: type[BaseHTTPRequestHandler]) -> None:
        super().__init__(("127.0.0.1", 0), handler)
        self.failures: list[BaseException] = []

    def handle_error(self, request: Any, client_address: Any) -> None:
        error = sys.exception()
        if error is not None and not isinstance(error, _CLIENT_GONE):
            self.failures.append(error)


class FakeKubernetes:
    """The server, with its objects in the open."""

    def __init__(
        self,
        definitions: Sequence[Object] = (),
        rules: Sequence[Object] | None = None,
        cluster_rules: Sequence[Object] = (),
    ) -> None:
        """``definitions``: of custom resources. ``rules``: rights of the callers in the namespace "default";
        None: they may do all. ``cluster_rules``: their rights in all namespaces."""
        self.changed = threading.Condition()
        self.version = 100
        self.objects: dict[tuple[tuple[str, str, str], str], Object] = {}
        self.events: list[tuple[int, tuple[str, str, str], str, Object]] = []
        self.forgotten = 0
        """The newest version whose changes are forgotten."""
        self.requests: list[tuple[str, str]] = []
        self.rules = rules
        self.cluster_rules = cluster_rules
        self.schemas = {
            one["spec"]["names"]["plural"]: one["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
            for one in definitions
        }
        self.before: Callable[[str, str], None] = lambda method, path: None
        """Called before each request; it may raise :class:`Refused`."""
        self._connections: set[Any] = set()
        self.tokens: list[str | None] = []
        """What the callers have shown."""
        self.url = ""

    # --- For tests ------------------------------------------------------------------------------------------

    @contextmanager
    def serving(self, tls: ssl.SSLContext | None = None) -> Iterator[FakeKubernetes]:
        """Serves during the block. Raises at its end if a handler has failed."""
        server = _Server(self._handler())
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        self.url = f"{'http' if tls is None else 'https'}://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield self
        finally:
            self.end_watches()
            server.shutdown()
            thread.join()
            server.server_close()
            if server.failures:
                raise BaseExceptionGroup("the fake API server has failed", server.failures)

    def end_watches(self) -> None:
        """Ends all watches, as the server does from time to time."""
        with self.changed:
            self._connections.clear()
            self.changed.notify_all()

    def forget(self) -> None:
        """Forgets all changes so far. Watches that begin behind them get 410."""
        with self.changed:
            self.forgotten = self.version
            self.events.clear()

    def get(self, path: str) -> Object:
        with self.changed:
            where = Where.of(path)
            return copy.deepcopy(self.objects[where.collection, where.name])

    def has(self, path: str) -> bool:
        where = Where.of(path)
        return (where.collection, where.name) in self.objects

    def put(self, path: str, body: Object) -> Object:
        """Creates or merges an object, as a user does with kubectl."""
        return self.handle("PATCH", path, {}, body, "application/apply-patch+yaml", checked=False)

    def set_status(self, path: str, status: Object) -> None:
        self.handle(
            "PATCH", f"{path}/status", {}, {"status": status}, "application/merge-patch+json", checked=False
        )

    def remove(self, path: str) -> None:
        self.handle("DELETE", path, {}, None, "", checked=False)

    # --- Requests -------------------------------------------------------------------------------------------

    def handle(
        self,
        method: str,
        path: str,
        query: Mapping[str, str],
        body: Object | None,
        media: str,
        *,
        checked: bool = True,
    ) -> Object:
        where = Where.of(path)
        if checked:
            self.requests.append((method, path))
            self.before(method, path)
            self._authorize(method, where, query)
        with self.changed:
            if method == "GET" and not where.name:
                return self._list(where, query)
            key = where.collection, where.name
            if method == "POST":
                assert body is not None
                if query.get("fieldValidation") == "Strict":
                    _check_fields(json.dumps(body))
                key = where.collection, body["metadata"]["name"]
                if key in self.objects:
                    raise Refused(409, "AlreadyExists", f"{key[1]} already exists")
                return self._store(where, key, None, body)
            old = self.objects.get(key)
            if old is None and not media.startswith("application/apply"):
                raise Refused(404, "NotFound", f"{where.plural} {where.name!r} not found")
            if method == "GET":
                assert old is not None
                return copy.deepcopy(old)
            if method == "DELETE":
                assert old is not None
                _check_version(old, (body or {}).get("preconditions", {}))
                return self._delete(key, old)
            assert body is not None
            if checked and media.startswith("application/apply") and where.group != GROUP:
                _check_fields(json.dumps(body))
            if old is not None:
                _check_version(old, body.get("metadata", {}))
            if method == "PATCH":
                body = merged(old or {}, body, drops=media.startswith("application/merge"))
            return self._store(where, key, old, body)

    def _list(self, where: Where, query: Mapping[str, str]) -> Object:
        items = [
            copy.deepcopy(found)
            for (collection, _), found in sorted(self.objects.items())
            if where.holds(collection) and self._selected(found, query)
        ]
        return {"kind": "List", "metadata": {"resourceVersion": str(self.version)}, "items": items}

    @staticmethod
    def _selected(found: Object, query: Mapping[str, str]) -> bool:
        wanted = [part.split("=") for part in query.get("labelSelector", "").split(",") if part]
        labels = found["metadata"].get("labels", {})
        return all(
            labels.get(name) == value if value else name in labels
            for name, value in ((*one, "")[:2] for one in wanted)
        )

    def _store(self, where: Where, key: tuple[Any, str], old: Object | None, body: Object) -> Object:
        new = copy.deepcopy(body)
        if old is not None:
            # The status has a subresource of its own.
            other = "status" if not where.subresource else "spec"
            new = without(new, other) | ({other: old[other]} if other in old else {})
        elif where.group == GROUP:
            new.pop("status", None)
        schema = self.schemas.get(where.plural)
        if schema is not None:
            with_defaults(schema, new)
            try:
                jsonschema.validate(without(new, "metadata"), schema)
            except jsonschema.ValidationError as error:
                raise Refused(422, "Invalid", f"{error.json_path}: {error.message}") from None
        metadata = new["metadata"]
        metadata |= {"name": key[1], "namespace": where.namespace}
        if old is None:
            metadata |= {
                "uid": str(uuid.uuid4()),
                "generation": 1,
                "creationTimestamp": "2026-01-01T00:00:00Z",
            }
        elif new == old:
            return copy.deepcopy(old)
        elif new.get("spec") != old.get("spec"):
            metadata["generation"] += 1
        if metadata.get("deletionTimestamp") and not metadata.get("finalizers"):
            return self._drop(key, new)
        return self._changed(key, "ADDED" if old is None else "MODIFIED", new)

    def _delete(self, key: tuple[Any, str], old: Object) -> Object:
        if old["metadata"].get("finalizers"):
            if not old["metadata"].get("deletionTimestamp"):
                new = merged(old, {"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}, drops=False)
                return self._changed(key, "MODIFIED", new)
            return copy.deepcopy(old)
        return self._drop(key, old)

    def _drop(self, key: tuple[Any, str], old: Object) -> Object:
        del self.objects[key]
        self._changed(key, "DELETED", old)
        uid = old["metadata"]["uid"]
        for other, found in list(self.objects.items()):
            owners = found["metadata"].get("ownerReferences", ())
            if other in self.objects and any(owner["uid"] == uid for owner in owners):
                self._delete(other, found)
        return {"kind": "Status", "status": "Success"}

    def _changed(self, key: tuple[Any, str], type_: str, new: Object) -> Object:
        self.version += 1
        new = merged(new, {"metadata": {"resourceVersion": str(self.version)}}, drops=False)
        if type_ != "DELETED":
            self.objects[key] = new
        self.events.append((self.version, key[0], type_, new))
        self.changed.notify_all()
        return copy.deepcopy(new)

    def _authorize(self, method: str, where: Where, query: Mapping[str, str]) -> None:
        if self.rules is None:
            return
        verb = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}.get(method, "get")
        if method == "GET" and not where.name:
            verb = "watch" if "watch" in query else "list"
        resource = f"{where.plural}/{where.subresource}" if where.subresource else where.plural
        for rule in (*self.cluster_rules, *(self.rules if where.namespace == "default" else ())):
            names = rule.get("resourceNames")
            if (
                where.group in rule["apiGroups"]
                and resource in rule["resources"]
                and verb in rule["verbs"]
                and (names is None or where.name in names)
            ):
                return
        raise Refused(403, "Forbidden", f"cannot {verb} {resource} in group {where.group!r}: {where.name}")

    def _follow(self, where: Where, query: Mapping[str, str], send: Callable[[Object], None]) -> None:
        """Sends the changes behind a version until the watch is ended."""
        seen = int(query["resourceVersion"])
        me = object()
        with self.changed:
            self._connections.add(me)
        while True:
            with self.changed:
                if me not in self._connections:
                    return
                if seen < self.forgotten:
                    expired = {"kind": "Status", "code": 410, "reason": "Expired", "message": "too old"}
                    send({"type": "ERROR", "object": expired})
                    return
                found = [
                    (type_, new)
                    for version, collection, type_, new in self.events
                    if version > seen and where.holds(collection) and self._selected(new, query)
                ]
                seen = max(seen, self.version)
                if not found:
                    bookmark = {"metadata": {"resourceVersion": str(seen)}}
                    found = [("BOOKMARK", bookmark)]
            for type_, new in found:
                send({"type": type_, "object": new})
            with self.changed:
                if self.version == seen and me in self._connections:
                    self.changed.wait(1)

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        fake = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def _answer(self) -> None:
                fake.tokens.append(self.headers.get("authorization"))
                parts = urlsplit(self.path)
                query = {name: values[0] for name, values in parse_qs(parts.query).items()}
                size = int(self.headers.get("content-length") or 0)
                sent = self.rfile.read(size)
                if len(sent) < size:
                    raise ConnectionAbortedError("the client hung up in the middle of its request")
                body = json.loads(sent) if size else None
                retry_s = None
                try:
                    if "watch" in query:
                        fake.requests.append(("WATCH", parts.path))
                        fake.before("WATCH", parts.path)
                        fake._authorize("GET", Where.of(parts.path), query)
                        self._stream(Where.of(parts.path), query)
                        return
                    media = self.headers.get("content-type") or ""
                    status, answer = 200, fake.handle(self.command, parts.path, query, body, media)
                except Refused as error:
                    status, retry_s = error.status, error.retry_s
                    answer = {"kind": "Status", "code": status, "reason": error.reason, "message": str(error)}
                content = json.dumps(answer).encode()
                self.send_response(status)
                self.send_header("content-length", str(len(content)))
                if retry_s is not None:
                    self.send_header("retry-after", str(retry_s))
                self.end_headers()
                self.wfile.write(content)

            do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = _answer

            def _stream(self, where: Where, query: Mapping[str, str]) -> None:
                self.send_response(200)
                self.send_header("transfer-encoding", "chunked")
                self.end_headers()

                def send(event: Object) -> None:
                    line = json.dumps(event).encode() + b"\n"
                    self.wfile.write(b"%x\r\n%s\r\n" % (len(line), line))
                    self.wfile.flush()

                fake._follow(where, query, send)
                self.wfile.write(b"0\r\n\r\n")

            def log_message(self, format: str, *arguments: Any) -> None:
                """Stays silent."""

        return Handler
