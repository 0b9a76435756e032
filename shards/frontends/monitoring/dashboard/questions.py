"""The dashboard's queries about single primitives, sessions and slots, and the changes that it can make."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import aclosing
from dataclasses import asdict
from functools import partial
from itertools import groupby
from typing import Any, Final

import trio

from quorate.primitives.errors import Overloaded, Unavailable
from quorate.primitives.handles.handle import run_concurrently
from quorate.primitives.registry import names_by_number
from quorate.primitives.types.work_queue.handle import WorkQueue
from quorate.primitives.wire.ids import SLOTS
from quorate.router.client.client import Client
from quorate.router.wire.answers import (
    ClaimedPartition,
    PrimitiveDescription,
    QueuePage,
    Registration,
    SessionClient,
)
from quorate.shards.engine.access.audit import SESSION_DIGITS
from quorate.shards.frontends.monitoring.dashboard.session_ids import SessionIds
from quorate.shards.frontends.monitoring.leader_moves import move_leadership
from quorate.shards.frontends.monitoring.observer import (
    add_names,
    fetch_session_clients,
    list_claims,
    list_running,
)
from quorate.shards.frontends.monitoring.queue_survey import SURVEY_S, Survey
from quorate.shards.frontends.monitoring.sessions import GROUPS_AT_ONCE, SessionRow, merge_registrations

NAMES_MAX: Final = 200
DEAD_LETTERS_MAX: Final = 100
LANES_MAX: Final = 10
SESSIONS_MAX: Final = 500
PARTITIONS_ASKED_MAX: Final = 64
_DIGITS_MAX: Final = 18
"""The maximum number of digits of a number in a query, so that it fits into 64 bits."""


class WrongQuestion(Exception):
    """Raised when a dashboard query lacks an argument, has an invalid one, or asks for something that does
    not exist."""


class Questions:
    """Implements the dashboard's queries and changes. Each method takes a request's arguments, and returns
    values that can be encoded as JSON."""

    def __init__(self, client: Callable[[], Awaitable[Client]], ids: SessionIds) -> None:
        """``client`` returns a client of the node."""
        self._client: Final = client
        self._ids: Final = ids

    async def primitives(self, arguments: Mapping[str, object]) -> object:
        """Lists up to ``NAMES_MAX`` primitives. The request's arguments ``namespace``, ``prefix`` and
        ``type`` select them by namespace, name prefix and type."""
        client = await self._client()
        rows = []
        try:
            listing = client.primitives(
                _text_argument(arguments, "prefix"),
                _text_argument(arguments, "type") or None,
                namespace=_text_argument(arguments, "namespace"),
            )
            async for primitive in listing:
                rows.append(
                    {"name": primitive.name, "type": primitive.type, "partitions": primitive.partitions}
                )
                if len(rows) > NAMES_MAX:
                    break
        except ValueError as error:
            raise WrongQuestion(str(error)) from None
        return {
            "names": rows[:NAMES_MAX],
            "more": len(rows) > NAMES_MAX,
            "types": sorted(names_by_number().values()),
        }

    async def primitive(self, arguments: Mapping[str, object]) -> object:
        """Describes the primitive given by the arguments ``namespace`` and ``name``, including the sessions
        that hold it or wait for it."""
        client, answer = await self._client(), await self._describe(arguments)
        if answer is None:
            return {"found": False}
        handle: Any = client.open(answer["type"], answer["name"], namespace=answer["namespace"])
        size = await handle.size() if hasattr(handle, "size") else None
        claims = await list_claims(client.admin, self._ids, answer, PARTITIONS_ASKED_MAX)
        return {
            "found": True,
            "name": answer["name"],
            "namespace": answer["namespace"],
            "type": answer["type"],
            "created": answer["created"],
            "deleting": answer["deleting"],
            "pinned": answer["pinned"],
            "partitions": answer["partitions"],
            "size": size,
            "claims": claims,
        }

    async def queues(self, arguments: Mapping[str, object]) -> object:
        """Lists the work queues, queues and consumers that most need attention. Only those whose namespace or
        name contains the request's argument ``part`` are included."""
        client, part, survey = await self._client(), _text_argument(arguments, "part"), Survey(NAMES_MAX)
        groups = set((await client.shard_map()).owners)
        survey.unread_groups, limiter = len(groups), trio.CapacityLimiter(GROUPS_AT_ONCE)

        async def read(group: int) -> None:
            start: bytes | None = b""
            async with limiter:
                while start is not None:
                    try:
                        page = await client.admin("queues", group, start)
                    except Unavailable, Overloaded:
                        return  # The dashboard shows how many groups were not read.
                    for kind in ("work_queues", "queues", "consumers"):
                        page[kind] = [
                            row for row in page[kind] if part in f"{row['namespace']}/{row['name']}"
                        ]
                    survey.add(page)
                    start = page["following"]
            survey.unread_groups -= 1

        with trio.move_on_after(SURVEY_S):
            await run_concurrently([partial(read, group) for group in groups])
        survey.trim()
        return {
            "work_queues": survey.work_queues,
            "queues": survey.queues,
            "consumers": survey.consumers,
            "left_out": dict(survey.left_out),
            "unread_groups": survey.unread_groups,
        }

    async def queue(self, arguments: Mapping[str, object]) -> object:
        """Returns the counts, busiest lanes, running tasks and dead letters of the work queue given by the
        arguments ``namespace`` and ``name``. Task values are left out."""
        client, answer = await self._client(), await self._describe(arguments)
        if answer is None or answer["type"] != WorkQueue.NAME:
            return {"found": False}
        queue: Any = client.open(answer["type"], answer["name"], namespace=answer["namespace"])
        running = (await list_running(client.admin, self._ids, answer))[:NAMES_MAX]
        dead = []
        async for task in queue.dead_letters():
            dead.append(
                {"id": task.id, "attempts": task.attempts, "reason": task.reason, "error": task.error}
            )
            if len(dead) == DEAD_LETTERS_MAX:
                break
        start = f"{answer['namespace']}\0{answer['name']}".encode()
        page: QueuePage = await client.admin("queues", answer["partitions"][0]["group"], start)
        figures = [one for one in page["work_queues"][:1] if one["name"] == answer["name"]]
        return {
            "found": bool(figures),
            "figures": figures[0] if figures else None,
            "limits": asdict(await queue.limits()),
            "lanes": [
                {**asdict(lane), "limits": asdict(await queue.lane_limits(lane.name))}
                for lane in await queue.busiest_lanes(LANES_MAX)
            ],
            "running": running,
            "dead": dead,
            "clients": await fetch_session_clients(client, self._ids, {task["session"] for task in running}),
        }

    async def _describe(self, arguments: Mapping[str, object]) -> PrimitiveDescription | None:
        client, namespace, name = (
            await self._client(),
            _text_argument(arguments, "namespace"),
            _text_argument(arguments, "name"),
        )
        try:
            answer: PrimitiveDescription | None = await client.admin("primitive-info", name, namespace)
        except ValueError as error:
            raise WrongQuestion(str(error)) from None
        return answer

    async def group(self, arguments: Mapping[str, object]) -> object:
        """Returns the leader's description of the group whose number is the argument ``group``."""
        number = _text_argument(arguments, "group")
        if not number.isascii() or not number.isdigit() or len(number) > _DIGITS_MAX:
            raise WrongQuestion(f"{number!r} is not the number of a group")
        return await (await self._client()).admin("group", int(number))

    async def slots(self, arguments: Mapping[str, object]) -> list[list[int]]:
        """Returns the slot map, run-length encoded. Each item is [number of consecutive slots, the group that
        owns them]."""
        shard_map = await (await self._client()).shard_map()
        return [[sum(1 for _ in run), int(group)] for group, run in groupby(shard_map.owners)]

    async def sessions(self, arguments: Mapping[str, object]) -> object:
        """Lists the sessions whose ids begin with the argument ``id``, up to a limit. Sessions with the most
        holdings come first."""
        client = await self._client()
        registrations: list[Registration] = []
        is_complete = True
        async with aclosing(self._ids.search(client, _text_argument(arguments, "id").lower())) as matches:
            async for registration in matches:
                registrations.append(registration)
                if len(registrations) == SESSIONS_MAX:
                    is_complete = False
                    break
        sessions = sorted(merge_registrations(registrations), key=lambda one: (-one["holdings"], one["id"]))
        clients = await fetch_session_clients(client, self._ids, [one["id"] for one in sessions])
        return {"sessions": sessions, "more": not is_complete, "clients": clients}

    async def session(self, arguments: Mapping[str, object]) -> object:
        """Describes the session given by the argument ``id``, and the primitives that it holds or waits
        for."""
        client = await self._client()
        session = await self._ids.find_full_id(client, _session_argument(arguments))
        if session is None:
            return {"found": False, "sessions": [], "held": [], "clients": {}}
        answer: list[Registration] = await client.admin("session", session)
        held: list[ClaimedPartition] = []

        async def ask(group: int) -> None:
            held.extend(await client.admin("held", group, bytes.fromhex(session)))

        async with trio.open_nursery() as nursery:
            for group in {one["group"] for one in answer}:
                nursery.start_soon(ask, group)
        await add_names(client, held)
        for partition in held:
            self._ids.shorten_all(partition["claims"])
        others = {claim["session"] for partition in held for claim in partition["claims"]}
        return {
            "found": bool(answer),
            "sessions": self._shorten_ids(merge_registrations(answer)),
            "held": held,
            "clients": await fetch_session_clients(client, self._ids, others | {self._ids.shorten(session)}),
        }

    async def clients(self, arguments: Mapping[str, object]) -> dict[str, SessionClient]:
        """Returns the name, host and user of each session's client, as the client reported them. The
        request's argument ``ids`` lists the sessions, separated by commas."""
        ids = [_session_argument({"id": one}) for one in _text_argument(arguments, "ids").split(",") if one]
        return await fetch_session_clients(await self._client(), self._ids, ids)

    def _shorten_ids(self, sessions: Iterable[SessionRow]) -> list[SessionRow]:
        return [{**one, "id": self._ids.shorten(one["id"])} for one in sessions]

    # --- Changes: with the caller's own rights --------------------------------------------------------

    async def move_leader(self, client: Client, arguments: Mapping[str, object]) -> object:
        """Moves a group's leadership to a node, and waits until that node leads. The request's arguments
        ``group`` and ``node`` give their numbers."""
        group, node = _number_argument(arguments, "group"), _number_argument(arguments, "node")
        return {"moved": await move_leadership(client, client.admin, group, node)}

    async def move_slots(self, client: Client, arguments: Mapping[str, object]) -> object:
        """Starts moving a range of slots to another group. The request's arguments ``first`` and ``last``
        give the range, and ``group`` gives the target."""
        first, last = _number_argument(arguments, "first"), _number_argument(arguments, "last")
        if not first <= last < SLOTS:
            raise WrongQuestion(f"{first}-{last} are no slots: they go from 0 to {SLOTS - 1}")
        return await client.admin("slot-move", _number_argument(arguments, "group"), first, last)

    async def end_session(self, client: Client, arguments: Mapping[str, object]) -> object:
        """Ends the session given by the argument ``id``."""
        session = await self._ids.find_full_id(await self._client(), _session_argument(arguments))
        return {"groups": [] if session is None else await client.admin("session-end", session)}


def _text_argument(arguments: Mapping[str, object], name: str) -> str:
    value = arguments.get(name, "")
    if not isinstance(value, str):
        raise WrongQuestion(f"{name} must be a text, not {value!r}")
    return value


def _number_argument(arguments: Mapping[str, object], name: str) -> int:
    value = arguments.get(name)
    if type(value) is not int or not 0 <= value < 10**_DIGITS_MAX:
        raise WrongQuestion(f"{name} must be a whole number, not {value!r}")
    return value


def _session_argument(arguments: Mapping[str, object]) -> str:
    session_id = _text_argument(arguments, "id").lower()
    if len(session_id) != SESSION_DIGITS or set(session_id) - set("0123456789abcdef"):
        expected = f"expected {SESSION_DIGITS} digits"
        raise WrongQuestion(f"{session_id!r} is not the beginning of a session id: {expected}")
    return session_id
