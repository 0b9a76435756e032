"""The standard gRPC services: health checks and reflection. They reveal no stored data, so they need no
authentication."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial
from typing import Any, Final

import trio
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError

from quorate.shards.frontends.api.messages import build_file_descriptor
from quorate.shards.frontends.grpc.calls import Failure, Peer
from quorate.shards.frontends.grpc.methods import Exchange, Streaming, Unary
from quorate.shards.frontends.grpc.wire.status import Status

POLL_S: Final = 0.5
_STATES: Final = ("UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN")


def _message_descriptor(name: str, /, **fields: tuple[int, str]) -> dict[str, Any]:
    """Returns the descriptor of a protobuf message, as a dict. Each keyword argument maps a field's name to
    (number, type). ``*`` before a type makes the field repeated."""
    return {
        "name": name,
        "field": [
            {"name": field, "number": number, "label": "LABEL_REPEATED" if "*" in kind else "LABEL_OPTIONAL"}
            | (
                {"type": f"TYPE_{kind.strip('*').upper()}"}
                if kind.islower()
                else {"type_name": kind.strip("*")}
            )
            for field, (number, kind) in fields.items()
        ],
    }


@cache
def _descriptor_pool() -> Any:
    pool, file = descriptor_pool.DescriptorPool(), descriptor_pb2.FileDescriptorProto
    pool.Add(build_file_descriptor())
    states = {"name": "ServingStatus", "value": [{"name": one, "number": n} for n, one in enumerate(_STATES)]}
    types = {"input_type": "HealthCheckRequest", "output_type": "HealthCheckResponse"}
    pool.Add(
        file(
            name="health.proto",
            package="grpc.health.v1",
            syntax="proto3",
            message_type=[
                _message_descriptor("HealthCheckRequest", service=(1, "string")),
                _message_descriptor("HealthCheckResponse", status=(1, "ServingStatus"))
                | {"enum_type": [states]},
            ],
            service=[
                {
                    "name": "Health",
                    "method": [
                        {"name": "Check", **types},
                        {"name": "Watch", "server_streaming": True, **types},
                    ],
                }
            ],
        )
    )
    # Defines only the parts of the reflection messages that a service without extensions needs.
    pool.Add(
        file(
            name="reflection",
            package="reflection",
            message_type=[
                _message_descriptor(
                    "Request", file=(3, "string"), symbol=(4, "string"), services=(7, "string")
                ),
                _message_descriptor(
                    "Response", asked=(2, "bytes"), files=(4, "Files"), names=(6, "Names"), error=(7, "Error")
                ),
                _message_descriptor("Files", files=(1, "*bytes")),
                _message_descriptor("Names", names=(1, "*Name")),
                _message_descriptor("Name", name=(1, "string")),
                _message_descriptor("Error", code=(1, "int32"), text=(2, "string")),
            ],
        )
    )
    return pool


def _message_class(name: str) -> Any:
    return message_factory.GetMessageClass(_descriptor_pool().FindMessageTypeByName(name))


def _parse(name: str, data: bytes) -> Any:
    try:
        return _message_class(name).FromString(data)
    except DecodeError as error:
        raise Failure(Status.INVALID_ARGUMENT, str(error)) from None


@cache
def _service_names() -> list[str]:
    files = map(_descriptor_pool().FindFileContainingSymbol, ("grpc.health.v1.Health", "quorate.v1.Error"))
    return [service.full_name for file in files for service in file.services_by_name.values()]


def _status_for_request(unavailable_reason: Callable[[], str], data: bytes) -> str:
    if _parse("grpc.health.v1.HealthCheckRequest", data).service not in ("", *_service_names()):
        return "SERVICE_UNKNOWN"
    return _health_status(unavailable_reason)


def _health_status(unavailable_reason: Callable[[], str]) -> str:
    return "NOT_SERVING" if unavailable_reason() else "SERVING"


def _encode_health(state: str) -> bytes:
    return bytes(_message_class("grpc.health.v1.HealthCheckResponse")(status=state).SerializeToString())


async def _serve_health_check(unavailable_reason: Callable[[], str], peer: Peer, data: bytes) -> bytes:
    if (state := _status_for_request(unavailable_reason, data)) == "SERVICE_UNKNOWN":
        raise Failure(Status.NOT_FOUND, "unknown service")
    return _encode_health(state)


async def _serve_health_watch(unavailable_reason: Callable[[], str], exchange: Exchange) -> None:
    last_state = _status_for_request(unavailable_reason, await exchange.receive() or b"")
    exchange.send(_encode_health(last_state))
    while last_state != "SERVICE_UNKNOWN":
        await trio.sleep(POLL_S)
        if (state := _health_status(unavailable_reason)) != last_state:
            exchange.send(_encode_health(last_state := state))
    await trio.sleep_forever()


@cache
def _encode_file(file: Any) -> bytes:
    return bytes(file.serialized_pb)


def _answer_reflection(request: Any) -> dict[str, Any]:
    if request.HasField("services"):
        return {"names": {"names": [{"name": name} for name in _service_names()]}}
    service = str(request.symbol).rpartition(".")[0]  # The pool cannot look up a method, only its service.
    try:
        file = (
            _descriptor_pool().FindFileByName(request.file)
            if request.file
            else _descriptor_pool().FindFileContainingSymbol(
                service if service in _service_names() else request.symbol
            )
        )
    except KeyError:
        return {"error": {"code": Status.NOT_FOUND, "text": "there is no such file, symbol or extension"}}
    return {"files": {"files": [_encode_file(file)]}}


async def _reflect(exchange: Exchange) -> None:
    while (data := await exchange.receive()) is not None:
        await exchange.wait_drained()
        fields = _answer_reflection(_parse("reflection.Request", data))
        exchange.send(_message_class("reflection.Response")(asked=data, **fields).SerializeToString())


def unary_methods(unavailable_reason: Callable[[], str]) -> dict[bytes, Unary]:
    """Returns the handlers of the standard unary methods, by path. ``unavailable_reason`` returns why the
    service cannot serve, or an empty string if it can."""
    return {b"/grpc.health.v1.Health/Check": partial(_serve_health_check, unavailable_reason)}


def streaming_methods(unavailable_reason: Callable[[], str]) -> dict[bytes, Streaming]:
    """Returns the handlers of the standard streaming methods, by path."""
    return {
        b"/grpc.health.v1.Health/Watch": partial(_serve_health_watch, unavailable_reason),
        b"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo": _reflect,
        b"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": _reflect,
    }
