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
from quorate.primitives.handles.handle import together
from quorate.primitives.registry import names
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
from quorate.shards.frontends.monitoring.observer import add_names, claims_to, clients_of, list_running
from quorate.shards.frontends.monitoring.queue_survey import SURVEY_S, Survey
from quorate.shards.frontends.monitoring.sessions import GROUPS_AT_ONCE, SessionRow, merged

NAMES_MAX: Final = 200
DEAD_LETTERS_MAX: Final = 100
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
        """Lists the first primitives in the argument ``namespace`` whose names begin with ``prefix`` and
        whose type is ``type``."""
        client = await self._client()
        found = []
        try:
            listing = client.primitives(
                _text(arguments, "prefix"),
                _text(arguments, "type") or None,
                namespace=_text(arguments, "namespace"),
            )
            async for one in listing:
                found.append({"name": one.name, "type": one.type, "partitions": one.partitions})
                if len(found) > NAMES_MAX:
                    break
        except ValueError as error:
            raise WrongQuestion(str(error)) from None
        return {"names": found[:NAMES_MAX], "more": len(found) > NAMES_MAX, "types": sorted(names().values())}

    async def primitive(self, arguments: Mapping[str, object]) -> object:
        """Describes the primitive given by the arguments ``namespace`` and ``name``, including the sessions
        that hold it or wait for it."""
        client, answer = await self._client(), await self._describe(arguments)
        if answer is None:
            return {"found": False}
        handle: Any = client.open(answer["type"], answer["name"], namespace=answer["namespace"])
        size = await handle.size() if hasattr(handle, "size") else None
        claims = await claims_to(client.admin, self._ids, answer, PARTITIONS_ASKED_MAX)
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
        """Lists the most urgent work queues, queues and consumers whose namespace or name contains the
        argument ``part``."""
        client, part, survey = await self._client(), _text(arguments, "part"), Survey(NAMES_MAX)
        groups = set((await client.shard_map()).owners)
        survey.unread_groups, places = len(groups), trio.CapacityLimiter(GROUPS_AT_ONCE)

        async def read(group: int) -> None:
            start: bytes | None = b""
            async with places:
                while start is not None:
                    try:
                        page = await client.admin("queues", group, start)
                    except (Unavailable, Overloaded):
                        return  # The dashboard shows how many groups were not read.
                    for kind in ("work_queues", "queues", "consumers"):
                        page[kind] = [
                            one for one in page[kind] if part in f"{one['namespace']}/{one['name']}"
                        ]
                    survey.add(page)
                    start = page["following"]
            survey.unread_groups -= 1

        with trio.move_on_after(SURVEY_S):
            await together([partial(read, group) for group in groups])
        survey.trim()
        return {
            "work_queues": survey.work_queues,
            "queues": survey.queues,
            "consumers": survey.consumers,
            "left_out": dict(survey.left_out),
            "unread_groups": survey.unread_groups,
        }

    async def queue(self, arguments: Mapping[str, object]) -> object:
        """Returns the counts, running tasks and dead letters of the work queue given by the arguments
        ``namespace`` and ``name``. Task values are left out."""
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
            "running": running,
            "dead": dead,
            "clients": await clients_of(client, self._ids, {task["session"] for task in running}),
        }

    async def _describe(self, arguments: Mapping[str, object]) -> PrimitiveDescription | None:
        client, namespace, name = (
            await self._client(),
            _text(arguments, "namespace"),
            _text(arguments, "name"),
        )
        try:
            answer: PrimitiveDescription | None = await client.admin("primitive-info", name, namespace)
        except ValueError as error:
            raise WrongQuestion(str(error)) from None
        return answer

    async def group(self, arguments: Mapping[str, object]) -> object:
        """Returns the leader's description of the group whose number is the argument ``group``."""
        number = _text(arguments, "group")
        if not number.isascii() or not number.isdigit() or len(number) > _DIGITS_MAX:
            raise WrongQuestion(f"{number!r} is not the number of a group")
        return await (await self._client()).admin("group", int(number))

    async def slots(self, arguments: Mapping[str, object]) -> list[list[int]]:
        """Returns the slot map, run-length encoded: [number of consecutive slots, their group] for each
        run."""
        shard_map = await (await self._client()).shard_map()
        return [[sum(1 for _ in run), int(group)] for group, run in groupby(shard_map.owners)]

    async def sessions(self, arguments: Mapping[str, object]) -> object:
        """Lists the sessions whose ids begin with the argument ``id``, up to a limit. Sessions with the most
        holdings come first."""
        client = await self._client()
        found: list[Registration] = []
        is_whole = True
        async with aclosing(self._ids.search(client, _text(arguments, "id").lower())) as every:
            async for one in every:
                found.append(one)
                if len(found) == SESSIONS_MAX:
                    is_whole = False
                    break
        sessions = sorted(merged(found), key=lambda one: (-one["holdings"], one["id"]))
        clients = await clients_of(client, self._ids, [one["id"] for one in sessions])
        return {"sessions": sessions, "more": not is_whole, "clients": clients}

    async def session(self, arguments: Mapping[str, object]) -> object:
        """Describes the session given by the argument ``id``, and the primitives that it holds or waits
        for."""
        client = await self._client()
        session = await self._ids.whole(client, _session(arguments))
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
        for one in held:
            self._ids.shorten_all(one["claims"])
        others = {claim["session"] for one in held for claim in one["claims"]}
        return {
            "found": bool(answer),
            "sessions": self._shortened(merged(answer)),
            "held": held,
            "clients": await clients_of(client, self._ids, others | {self._ids.shorten(session)}),
        }

    async def clients(self, arguments: Mapping[str, object]) -> dict[str, SessionClient]:
        """Returns the self-reported identity of the client of each session in the comma-separated argument
        ``ids``."""
        ids = [_session({"id": one}) for one in _text(arguments, "ids").split(",") if one]
        return await clients_of(await self._client(), self._ids, ids)

    def _shortened(self, sessions: Iterable[SessionRow]) -> list[SessionRow]:
        return [{**one, "id": self._ids.shorten(one["id"])} for one in sessions]

    # --- Changes: with the caller's own rights --------------------------------------------------------

    async def move_leader(self, client: Client, arguments: Mapping[str, object]) -> object:
        """Moves the leadership of the argument ``group`` to ``node``, both given as numbers, and waits until
        that node leads."""
        group, node = _number(arguments, "group"), _number(arguments, "node")
        return {"moved": await move_leadership(client, client.admin, group, node)}

    async def move_slots(self, client: Client, arguments: Mapping[str, object]) -> object:
        """Starts moving the slots from the argument ``first`` to ``last`` to the group ``group``."""
        first, last = _number(arguments, "first"), _number(arguments, "last")
        if not first <= last < SLOTS:
            raise WrongQuestion(f"{first}-{last} are no slots: they go from 0 to {SLOTS - 1}")
        return await client.admin("slot-move", _number(arguments, "group"), first, last)

    async def end_session(self, client: Client, arguments: Mapping[str, object]) -> object:
        """Ends the session given by the argument ``id``."""
        session = await self._ids.whole(await self._client(), _session(arguments))
        return {"groups": [] if session is None else await client.admin("session-end", session)}


def _text(arguments: Mapping[str, object], name: str) -> str:
    found = arguments.get(name, "")
    if not isinstance(found, str):
        raise WrongQuestion(f"{name} must be a text, not {found!r}")
    return found


def _number(arguments: Mapping[str, object], name: str) -> int:
    found = arguments.get(name)
    if type(found) is not int or not 0 <= found < 10**_DIGITS_MAX:
        raise WrongQuestion(f"{name} must be a whole number, not {found!r}")
    return found


def _session(arguments: Mapping[str, object]) -> str:
    found = _text(arguments, "id").lower()
    if len(found) != SESSION_DIGITS or set(found) - set("0123456789abcdef"):
        expected = f"expected {SESSION_DIGITS} digits"
        raise WrongQuestion(f"{found!r} is not the beginning of a session id: {expected}")
    return found
