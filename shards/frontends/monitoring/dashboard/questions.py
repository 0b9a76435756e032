"""The dashboard's queries about single primitives, sessions and slots, and the changes that it can make."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import aclosing
from dataclasses import asdict
from functools import partial
from itertools import groupby
from typing import Any, Final, TypeVar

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
from quorate.shards.frontends.monitoring.dashboard.dead_letters import list_newest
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

T = TypeVar("T")

NAMES_MAX: Final = 200
NAMES_SEARCHED_MAX: Final = 2000
LANES_MAX: Final = 10
SESSIONS_MAX: Final = 500
LISTED_DIGITS: Final = 8
"""The digits of a session's id that the pages' lists show."""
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
        """Lists up to ``NAMES_MAX`` primitives. The request's arguments ``namespace``, ``part`` and ``type``
        select them. Names are stored in order, so all that begin with ``part`` are found. Other matches are
        found only among the first ``NAMES_SEARCHED_MAX``."""
        client, part = await self._client(), _text_argument(arguments, "part")
        kind, namespace = _text_argument(arguments, "type") or None, _text_argument(arguments, "namespace")
        try:
            found = await _take(client.primitives(part, kind, namespace=namespace), NAMES_MAX + 1)
            searched = []
            if part and len(found) <= NAMES_MAX:
                searched = await _take(
                    client.primitives("", kind, namespace=namespace), NAMES_SEARCHED_MAX + 1
                )
        except ValueError as error:
            raise WrongQuestion(str(error)) from None
        found += [one for one in searched if _contains(part, one.name) and not one.name.startswith(part)]
        return {
            "names": [
                {"name": one.name, "type": one.type, "partitions": one.partitions}
                for one in found[:NAMES_MAX]
            ],
            "more": len(found) > NAMES_MAX,
            "searched": NAMES_SEARCHED_MAX if len(searched) > NAMES_SEARCHED_MAX else None,
            "types": sorted(names_by_number().values()),
        }

    async def namespaces(self, arguments: Mapping[str, object]) -> object:
        """Lists up to ``NAMES_MAX`` namespaces that have primitives."""
        found = [one.name async for one in (await self._client()).namespaces()]
        return {"names": found[:NAMES_MAX], "more": len(found) > NAMES_MAX}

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
                            row
                            for row in page[kind]
                            if _contains(part, f"{row['namespace'] or 'default'}/{row['name']}")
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
        dead = [
            {"id": task.id, "attempts": task.attempts, "reason": task.reason, "error": task.error}
            for task in await list_newest(queue)
        ]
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
        """Lists sessions, up to a limit, those with the most holdings first. The argument ``part`` selects
        those whose id begins with it, or whose client's name, user or host contains it."""
        client, part = await self._client(), _text_argument(arguments, "part")
        found: list[Registration] = []
        clients: dict[str, SessionClient] = {}
        has_more, deadline = True, trio.current_time() + SURVEY_S
        async with aclosing(self._ids.search(client, "")) as registrations:
            while has_more and len(found) < SESSIONS_MAX and trio.current_time() < deadline:
                batch = await _take(registrations, SESSIONS_MAX)
                has_more = len(batch) == SESSIONS_MAX
                unknown = {one["id"] for one in batch} - clients.keys()
                clients |= await fetch_session_clients(client, self._ids, unknown)
                found += [one for one in batch if _matches_session(part, one["id"], clients.get(one["id"]))]
        sessions = sorted(merge_registrations(found), key=lambda one: (-one["holdings"], one["id"]))
        shown = {one["id"]: clients[one["id"]] for one in sessions if one["id"] in clients}
        return {"sessions": sessions, "more": has_more, "clients": shown}

    async def session(self, arguments: Mapping[str, object]) -> object:
        """Describes the session whose id begins with the argument ``id``, and the primitives that it holds or
        waits for."""
        client, prefix = await self._client(), _session_argument(arguments, LISTED_DIGITS)
        matches = await self._ids.find_full_ids(client, prefix)
        if len(matches) > 1:
            raise WrongQuestion(
                f"the ids of {len(matches)} sessions begin with {prefix}: search for it instead"
            )
        if not matches:
            return {"found": False, "sessions": [], "held": [], "clients": {}}
        (session,) = matches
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
        matches = await self._ids.find_full_ids(await self._client(), _session_argument(arguments))
        return {"groups": await client.admin("session-end", matches[0]) if matches else []}


async def _take(items: AsyncIterator[T], count: int) -> list[T]:
    """Returns the next ``count`` items, or all that are left."""
    taken: list[T] = []
    async for item in items:
        taken.append(item)
        if len(taken) == count:
            break
    return taken


def _contains(part: str, *texts: str) -> bool:
    """Whether a search for ``part`` finds one of the ``texts``."""
    return any(part.casefold() in text.casefold() for text in texts)


def _matches_session(part: str, id: str, client: SessionClient | None) -> bool:
    """Digits beyond the shortened ``id`` are ignored, so that searches cannot reveal them."""
    if id.startswith(part.lower()[:SESSION_DIGITS]):
        return True
    return client is not None and _contains(part, client["name"], client["user"], client["host"])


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


def _session_argument(arguments: Mapping[str, object], digits_min: int = SESSION_DIGITS) -> str:
    session_id = _text_argument(arguments, "id").lower()
    if not digits_min <= len(session_id) <= SESSION_DIGITS or set(session_id) - set("0123456789abcdef"):
        expected = f"expected {SESSION_DIGITS} digits"
        raise WrongQuestion(f"{session_id!r} is not the beginning of a session id: {expected}")
    return session_id
