"""Makes the calls of ``features.py`` through a node's gRPC API, each as a gRPC call of its own."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any, Final

from quorate.bench.harness.launcher import WAIT_SECONDS
from quorate.bench.load.wide.features import FEATURES, Call, Feature
from quorate.bench.load.wide.python_clients import SESSION_TIMEOUT_S
from quorate.bench.load.wide.trials import Interface, Target, Trial, in_thread
from quorate.bench.verify.etcd_api.client import EtcdConnection, Stream
from quorate.router.languages.schema import Method, Service
from quorate.shards.frontends.api.messages import SCHEMA, class_of, encode, field_writer

_SERVICES: Final = {service.name: service for service in SCHEMA.services}
_BY_OPENER: Final = {service.opener: service for service in SCHEMA.services if service.parent == "Client"}


class _Session:
    """A program's session, on one connection."""

    def __init__(self, connection: EtcdConnection) -> None:
        self._connection: Final = connection
        self._pings: Final = connection.begin("/quorate.v1.SessionService/Open")
        self._pinged_at = 0.0
        self.id: Final[str] = self._ping(timeout=SESSION_TIMEOUT_S).session

    def keep_alive(self) -> None:
        """Renews the session if that is due."""
        if time.monotonic() > self._pinged_at + SESSION_TIMEOUT_S / 10:
            self._ping()

    def _ping(self, **fields: object) -> Any:
        self._pinged_at = time.monotonic()
        self._pings.send(encode("SessionServiceOpenRequest", clock=time.monotonic_ns() // 1000, **fields))
        return class_of("SessionServiceOpenResponse").FromString(next(self._pings.messages()))

    def close(self) -> None:
        """Ends the session, so that its renewals do not count in later trials."""
        self._pings.send(encode("SessionServiceOpenRequest", close=True), is_end=True)
        list(self._pings.messages())

    def begin(self, service: Service, method: Method, target: bytes, fields: Mapping[str, Any]) -> Stream:
        """Sends a request whose ``fields`` are Python values."""
        no_holder: Any = None  # Only responses have grants.
        encoded = {
            field.name: field_writer(field)(fields[field.name], no_holder)
            for field in SCHEMA.messages[method.request].fields
            if field.name in fields
        }
        stream = self._connection.begin(service.path(method))
        stream.send(encode(method.request, target=target, **encoded), is_end=True)
        return stream


def _read_responses(stream: Stream, method: Method) -> list[bytes]:
    responses = list(stream.messages())
    if stream.status:
        raise RuntimeError(f"the gRPC call {method.request} failed: {stream.text}")
    return responses


def _find_method(service: Service, name: str) -> Method:
    return next(method for method in service.methods if method.name == name)


def _name_arguments(method: Method, call: Call, size: int) -> dict[str, Any]:
    names = [field.name for field in SCHEMA.messages[method.request].fields[1:]]
    arguments = call.arguments(size)
    if "arguments" in names:  # A state machine's call has its arguments in one list.
        arguments = arguments[0], arguments[1:]
    return {**dict(zip(names, arguments, strict=False)), **call.options}


def _end_grants(session: _Session, method: Method, ending: str, responses: Sequence[bytes]) -> None:
    service = _SERVICES[SCHEMA.messages[method.response].fields[0].type]
    end = _find_method(service, ending)
    grants = [class_of(method.response).FromString(response).result for response in responses]
    targets = [encode(service.target, session=session.id, held=grant.held) for grant in grants]
    for stream in [session.begin(service, end, target, {}) for target in targets]:
        _read_responses(stream, end)


def _call(feature: Feature, session: _Session, size: int) -> int:
    subject, listed = feature.subject, 0
    service = _BY_OPENER[subject.opener]
    options = {name: one.__name__ if isinstance(one, type) else one for name, one in subject.options.items()}
    target = encode(service.target, session=session.id, name=subject.name(size), **options)
    session.keep_alive()
    for call in [*feature.calls] * feature.repeats:
        method = _find_method(service, call.method)
        streams = [
            session.begin(service, method, target, _name_arguments(method, call, size))
            for _ in range(feature.callers)
        ]
        responses = [response for stream in streams for response in _read_responses(stream, method)]
        listed += len(responses)
        if call.then:
            _end_grants(session, method, call.then, responses)
    return feature.count_operations(listed)


@asynccontextmanager
async def _connect(target: Target) -> AsyncIterator[_Session]:
    with EtcdConnection(target.grpc, WAIT_SECONDS) as connection:
        connection.widen_window()
        session = _Session(connection)
        yield session
        session.close()


GRPC: Final = Interface(
    [Trial(one.name, one.subject, one.like, in_thread(_call, one)) for one in FEATURES if one.has_grpc],
    _connect,
    has_own_client=False,
)
