"""The exchanges, queues and bindings that all programs share, in one sorted map.

| key | value |
|---|---|
| ``exchange/EXCHANGE/type`` | ``direct``, ``topic`` or ``fanout`` |
| ``exchange/EXCHANGE/log`` | True once a local queue was bound: the exchange's log then gets each message |
| ``exchange/EXCHANGE/binding/KEY/QUEUE`` | the time to live of the shared queue's messages |
| ``queue/QUEUE`` | for each shared queue: its messages' time to live, and whether it is temporary |
| ``temporary/QUEUE`` | its grace period, when it became unused, and the rules of ``make_temporary`` |
| ``user/QUEUE/ID`` | whether the queue is local. The entry expires with the user's session |

A publisher reads the exchange's bindings again for each message, so it never misses a new binding.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final
from urllib.parse import quote, unquote
from uuid import uuid4

from amqp.exceptions import NotFound, PreconditionFailed

from quorate.ops.integrations.celery.broker.calls import logger
from quorate.ops.integrations.celery.broker.options import Options
from quorate.ops.integrations.chores import Chore
from quorate.ops.integrations.outages import OutageDetector, outage_of, retry_in_background
from quorate.primitives.errors import PermissionDenied
from quorate.primitives.handles.moments import EACH_KEY
from quorate.primitives.process_local import ProcessLocal
from quorate.primitives.wire.together import make_full_name, split_name
from quorate.router.blocking.handles_generated import Client, Log, WorkQueue

EXCHANGE_TYPES: Final = ("direct", "topic", "fanout")
UNDECLARED_SECONDS: Final = 86_400.0
"""How many seconds a queue and its messages are kept if no program has declared the queue."""
REPLY_SECONDS: Final = 300.0
"""A queue of ``rpc://`` results is removed this many seconds after its reader's session has ended."""
_UUID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


@dataclass(slots=True)
class Route:
    """Where a message goes."""

    queues: dict[str, float | None] = field(default_factory=dict)
    """Shared queues, each with the time to live of its messages."""
    to_log: bool = False
    """Whether the message also goes to the exchange's log, which feeds local queues."""


def binding_matches(kind: str, pattern: str, key: str) -> bool:
    """Whether a binding's ``pattern`` matches the routing key ``key``, on an exchange of type ``kind``. On a
    topic exchange, ``*`` matches one word and ``#`` matches any number of words."""
    if kind != "topic":
        return kind == "fanout" or pattern == key
    words = key.split(".") if key else []
    ends = {0}  # The possible counts of words matched so far.
    for part in pattern.split(".") if pattern else []:
        if part == "#" and ends:
            ends = set(range(min(ends), len(words) + 1))
        else:
            ends = {end + 1 for end in ends if end < len(words) and part in ("*", words[end])}
    return len(words) in ends


def is_reply_queue(queue: str) -> bool:
    """Whether the name is that of a queue of ``rpc://`` results (a UUID). Only one thread of one process
    reads such a queue."""
    return _UUID.fullmatch(queue) is not None


def is_for_commands(exchange: str) -> bool:
    """Whether this is the exchange to which Celery's remote control sends its commands."""
    return exchange.endswith(".pidbox") and not exchange.startswith("reply.")


def broker_outage(client: Client, options: Options) -> OutageDetector:
    """Returns the client's :class:`OutageDetector` tracker. It probes the cluster by reading the topology
    map, which every user of the broker may read."""
    return outage_of(client, f"{options.prefix}topology")


def _make_key(*parts: str) -> str:
    return "/".join(quote(part, safe="@#*") for part in parts)


class Topology:
    """One connection's access to the map of exchanges, queues and bindings, and to the primitives that hold
    the messages."""

    def __init__(self, client: Client, options: Options) -> None:
        self._client: Final = client
        self._options: Final = options
        self._map: Final = client.sorted_map(f"{options.prefix}topology", pinned=True)
        self._exchanges: Final[dict[str, tuple[str, set[tuple[str, str]]]]] = {}
        """Maps each exchange that this connection has declared to its type and its bindings. A binding is a
        (key, queue) pair."""
        self._declared: Final[dict[str, dict[str, Any]]] = {}
        """The shared queues that this connection has declared. A publish to one of them needs no read."""
        self._handles: Final[dict[str, WorkQueue]] = {}
        """The work queue handle of each shared queue that this connection has declared."""
        self._registrations: Final[dict[str, tuple[str, bool]]] = {}
        """This connection's registrations as a user of queues. Maps each queue to the key and the value of
        its ``user/`` entry in the topology map."""
        self._expiry_rules: Final[dict[str, tuple[float, dict[str, bool]]]] = {}
        """Maps each temporary queue to the arguments that :meth:`make_temporary` was last called with."""

    def work_queue(self, queue: str) -> WorkQueue:
        """Returns the work queue that holds a shared queue's messages."""
        handle = self._handles.get(queue)
        return handle or self._client.work_queue(self.name_of(queue), attempts=self._options.attempts)

    def name_of(self, queue: str) -> str:
        """Returns the full name of the work queue that holds a shared queue's messages."""
        return make_full_name(dict(self._options.together).get(queue), f"{self._options.prefix}queue/{queue}")

    def queue_of(self, tasks: WorkQueue) -> str:
        """Returns the name of the shared queue whose messages a work queue holds."""
        return split_name(tasks.name)[1].removeprefix(f"{self._options.prefix}queue/")

    def queues(self) -> list[str]:
        """Returns the names of all shared queues, including undeclared queues that have received messages."""
        return sorted({parts[0] for kind in ("queue", "temporary") for parts, _ in self._entries_under(kind)})

    def log(self, exchange: str) -> Log:
        """Returns the log that carries an exchange's messages to local queues."""
        return self._client.log(f"{self._options.prefix}exchange/{exchange}")

    def _entries_under(self, *parts: str) -> Iterator[tuple[list[str], Any]]:
        """Yields the entries below a path, each with the remaining parts of its key."""
        prefix = _make_key(*parts, "")
        for key, value in self._map.prefix(prefix, timeout=self._options.timeout):
            yield [unquote(part) for part in str(key).removeprefix(prefix).split("/")], value

    def _put_if_changed(self, key: str, value: Any) -> bool:
        """Writes the value only if the entry differs, since most declarations are repeats. Returns whether it
        wrote."""
        entry = self._map.entry(key, timeout=self._options.timeout)
        if entry is not None and entry.value == value:
            return False
        self._map.put(key, value, timeout=self._options.timeout)
        return True

    def _remove(self, *parts: str) -> None:
        self._map.remove(_make_key(*parts), timeout=self._options.timeout)

    # --- Exchanges and bindings -----------------------------------------------------------------------

    def declare_exchange(self, exchange: str, kind: str) -> None:
        """Creates an exchange. Raises PreconditionFailed if it exists with another type."""
        if kind not in EXCHANGE_TYPES:
            raise ValueError(f"the exchange {exchange!r} has the type {kind!r}; use direct, topic or fanout")
        if exchange not in self._exchanges:
            self._create_exchange(exchange, kind)
        if (actual_kind := self.type_of(exchange)) != kind:
            self._exchanges.pop(exchange, None)  # The user may delete the exchange and try again.
            raise PreconditionFailed(
                f"the exchange {exchange!r} has the type {actual_kind!r}, not {kind!r};"
                " delete it, or use another name"
            )
        self._exchanges.setdefault(exchange, (kind, set()))

    def _create_exchange(self, exchange: str, kind: str) -> None:
        key = _make_key("exchange", exchange, "type")
        if self._map.get(key, timeout=self._options.timeout) is None:
            self._map.put_if_absent(key, kind, timeout=self._options.timeout)

    def _declare_again(self, exchange: str) -> None:
        """Declares an exchange and this connection's bindings again, because they were deleted or lost in a
        restore from backup. kombu does not do that itself."""
        kind, bindings = self._exchanges[exchange]
        self._create_exchange(exchange, kind)
        for key, queue in list(bindings):
            if queue in self._declared:
                self.bind(exchange, key, queue)

    def type_of(self, exchange: str) -> str:
        """Returns an exchange's type. Raises NotFound."""
        if exchange in self._exchanges:
            return self._exchanges[exchange][0]
        kind = self._map.get(_make_key("exchange", exchange, "type"), timeout=self._options.timeout)
        if kind is None:
            raise _no_exchange_error(exchange)
        return str(kind)

    def delete_exchange(self, exchange: str) -> None:
        """Removes an exchange and its bindings."""
        self._exchanges.pop(exchange, None)
        for parts, _ in list(self._entries_under("exchange", exchange)):
            self._remove("exchange", exchange, *parts)

    def bind(self, exchange: str, key: str, queue: str) -> None:
        """Binds a shared queue. Raises NotFound."""
        self.type_of(exchange)
        self._put_if_changed(
            _make_key("exchange", exchange, "binding", key, queue), self.require_queue(queue)
        )
        if exchange in self._exchanges:
            self._exchanges[exchange][1].add((key, queue))

    def unbind(self, exchange: str, key: str, queue: str) -> None:
        self._remove("exchange", exchange, "binding", key, queue)
        if exchange in self._exchanges:
            self._exchanges[exchange][1].discard((key, queue))

    def bindings(self) -> list[tuple[str, str, str]]:
        """Returns the exchange, the key and the queue of each binding of a shared queue."""
        return [
            (parts[0], parts[2], parts[3]) for parts, _ in self._entries_under("exchange") if len(parts) == 4
        ]

    def enable_log(self, exchange: str) -> None:
        """Makes publishers append the exchange's messages to its log."""
        self._put_if_changed(_make_key("exchange", exchange, "log"), True)

    def route(self, exchange: str, key: str) -> Route:
        """Returns where a message goes. Raises NotFound for an exchange that was not declared."""
        if not exchange:
            return self._route_by_name(key)
        rows = {tuple(parts): value for parts, value in self._entries_under("exchange", exchange)}
        kind, to_log = rows.pop(("type",), None), rows.pop(("log",), False)
        if kind is None:
            if exchange not in self._exchanges:
                raise _no_exchange_error(exchange)
            self._declare_again(exchange)
            return self.route(exchange, key)
        queues = {
            queue: ttl for (_, pattern, queue), ttl in rows.items() if binding_matches(kind, pattern, key)
        }
        for queue in self._find_abandoned(queues.keys() - self._declared.keys()):
            del queues[queue]
        return Route(queues, to_log)

    def _find_abandoned(self, queues: set[str]) -> list[str]:
        """Returns the given queues that have ``auto_delete`` and no consumers left."""
        names: dict[Any, str] = {_make_key("temporary", queue): queue for queue in queues}
        expiry_rules: dict[Any, Any] = (
            self._map.get_many(names, read=EACH_KEY, timeout=self._options.timeout) if names else {}
        )
        auto_delete_queues = [names[key] for key, rule in expiry_rules.items() if rule.get("needs_user")]
        return [queue for queue in auto_delete_queues if not list(self._entries_under("user", queue))]

    def _route_by_name(self, queue: str) -> Route:
        if queue in self._declared:
            return Route({queue: self._declared[queue]["ttl"]})
        if (settings := self._read_settings(queue)) is not None:
            return Route({queue: settings["ttl"]})
        if any(is_local for _, is_local in self._entries_under("user", queue)):
            return Route(to_log=True)
        if not queue:
            return Route()
        # RabbitMQ drops a message for an undeclared queue. Quorate keeps the message for a consumer that
        # starts later. But the queue must expire eventually, because the message may be a reply to a process
        # that has exited.
        self._store_expiry_rule(queue, REPLY_SECONDS if is_reply_queue(queue) else UNDECLARED_SECONDS)
        return Route({queue: None})

    # --- Shared queues --------------------------------------------------------------------------------

    def _read_settings(self, queue: str) -> Any:
        return self._map.get(_make_key("queue", queue), timeout=self._options.timeout)

    def declare_queue(self, queue: str, ttl: float | None, *, is_temporary: bool) -> None:
        """Creates a shared queue, or changes its settings. ``ttl`` is the time to live of its messages."""
        settings = {"ttl": ttl, "temporary": is_temporary}
        if self._declared.get(queue) != settings:
            handle = self.work_queue(queue)  # Refuses an invalid name before anything is written.
            if self._put_if_changed(_make_key("queue", queue), settings) and not is_temporary:
                self._remove("temporary", queue)
            self._handles[queue], self._declared[queue] = handle, settings

    def declare_replies(self, queue: str, ttl: float | None, expires: float | None) -> None:
        """Creates a queue for ``rpc://`` results. The queue lives as long as this process, because the
        process may ask for a result long after the connection has closed."""
        self.declare_queue(queue, ttl, is_temporary=True)
        keeper = keeper_of(self._client, self._options)
        keeper.make_temporary(queue, min(expires or REPLY_SECONDS, REPLY_SECONDS))
        keeper.sweeper.start()

    def adopt_queue(self, queue: str) -> None:
        """Declares a shared queue as permanent if no program has declared it. A consumer calls this so that
        its queue is not removed as unused."""
        if queue not in self._declared and self._read_settings(queue) is None:
            self.declare_queue(queue, None, is_temporary=False)

    def require_queue(self, queue: str) -> float | None:
        """Returns the time to live of a shared queue's messages. Raises NotFound."""
        settings = self._read_settings(queue)
        if settings is None:
            if queue not in self._declared:
                raise NotFound(f"there is no queue {queue!r}; declare it first")
            settings = self._declared[queue]  # Another process has deleted the queue in the meantime.
            self._put_if_changed(_make_key("queue", queue), settings)
        ttl: float | None = settings["ttl"]
        return ttl

    def delete_queue(self, queue: str) -> None:
        """Removes a shared queue with its messages and bindings."""
        for exchange, key, bound_queue in self.bindings():
            if bound_queue == queue:
                self.unbind(exchange, key, queue)
        self._remove("queue", queue)
        try:
            self.work_queue(queue).delete(timeout=self._options.timeout)
        except PermissionDenied:  # Deleting needs the right `admin`. An empty work queue is harmless.
            self.work_queue(queue).clear(timeout=self._options.timeout)
        self._remove("temporary", queue)  # Last, so that a later sweep finishes an interrupted removal.
        self._declared.pop(queue, None)
        self._handles.pop(queue, None)
        self.stop_using(queue)

    # --- Queues that end with their users -------------------------------------------------------------

    def register_user(self, queue: str, *, is_local: bool) -> None:
        """Registers this connection as a user of a queue, for as long as the session lives."""
        if queue not in self._registrations:
            key = _make_key("user", queue, uuid4().hex)
            self._map.put(key, is_local, session=True, timeout=self._options.timeout)
            self._registrations[queue] = key, is_local

    def stop_using(self, queue: str) -> None:
        """Unregisters this connection as a user of the queue, without waiting for the cluster."""
        self._expiry_rules.pop(queue, None)
        if registration := self._registrations.pop(queue, None):
            self._remove_in_background(registration[0])

    def _remove_in_background(self, key: str) -> None:
        retry_in_background(self._client, lambda _: None, self._map.remove, key)

    def renew_registrations(self) -> None:
        """Registers this connection again as a user of its queues after a lost session, without waiting for
        the cluster."""

        def on_renewed(queue: str, registration: tuple[str, bool], _: object) -> None:
            if self._registrations.get(queue) != registration:  # The connection unregistered in the meantime.
                self._remove_in_background(registration[0])

        for queue, registration in list(self._registrations.items()):
            retry_in_background(
                self._client,
                partial(on_renewed, queue, registration),
                self._map.put,
                *registration,
                session=True,
            )

    def make_temporary(self, queue: str, grace: float, **rules: bool) -> None:
        """Marks a shared queue as temporary, and registers this connection as one of its users. A later sweep
        removes the queue once it has had no user for ``grace`` seconds. With ``needs_user``, exchanges skip
        the queue while it has no user. With ``if_empty``, the queue is not removed while it has messages.
        This method also runs a sweep, which removes other expired queues."""
        if self._expiry_rules.get(queue) != (grace, rules):
            self.register_user(queue, is_local=False)
            self._store_expiry_rule(queue, grace, **rules)
            self._expiry_rules[queue] = grace, rules
            self._sweep()

    def _store_expiry_rule(self, queue: str, grace: float, **rules: bool) -> None:
        rule: Any = {"grace": grace, "unused": None, **rules}
        self._map.put(_make_key("temporary", queue), rule, timeout=self._options.timeout)

    def _sweep(self) -> None:
        expiry_rules = {parts[0]: rule for parts, rule in self._entries_under("temporary")}
        queues_in_use = {parts[0] for parts, _ in self._entries_under("user")}
        now = time.time()
        for queue, rule in expiry_rules.items():
            key, unused_since = _make_key("temporary", queue), rule["unused"]
            if queue in queues_in_use:
                if unused_since is not None:
                    self._replace(key, rule, {**rule, "unused": None})
            elif unused_since is None:
                self._replace(key, rule, {**rule, "unused": now})
            elif now - unused_since > rule["grace"]:
                settings = self._read_settings(queue)
                # A queue with the `if_empty` rule is marked permanent in its settings, so it comes first.
                if rule.get("if_empty"):
                    if self._is_empty(queue) and self._replace(key, rule, rule):
                        self.delete_queue(queue)
                elif settings is not None and not settings["temporary"]:  # It was redeclared as permanent.
                    self._remove("temporary", queue)
                elif self._replace(key, rule, rule):
                    logger.info(
                        "removing the queue %r, which was unused for %.0f s", queue, now - unused_since
                    )
                    self.delete_queue(queue)

    def _is_empty(self, queue: str) -> bool:
        stats = self.work_queue(queue).stats(timeout=self._options.timeout)
        return not (stats.ready or stats.delayed or stats.assigned or stats.dead or stats.waiting)

    def _replace(self, key: str, old: Any, new: Any) -> bool:
        """Compares and sets an entry. Returns False if a new user of the queue has written the entry since it
        was read."""
        return self._map.compare_and_set(key, old, new, timeout=self._options.timeout)

    def close(self) -> None:
        for queue in list(self._registrations):
            self.stop_using(queue)


class TopologyKeeper(Topology):
    """A view of the topology that lives as long as the process. It periodically removes unused queues. It
    also stays registered as a user of each queue that must outlive the connection that declared it."""

    def __init__(self, client: Client, options: Options) -> None:
        super().__init__(client, options)
        self.sweeper: Final = Chore(self._renew_and_sweep)

    def _renew_and_sweep(self) -> None:
        keys = [key for key, _ in list(self._registrations.values())]
        if keys and len(self._map.get_many(keys, read=EACH_KEY, timeout=self._options.timeout)) < len(
            keys
        ):  # The session was lost.
            self.renew_registrations()
        self._sweep()


_keepers: Final[ProcessLocal[dict[tuple[Client, Options], TopologyKeeper]]] = ProcessLocal()


def keeper_of(client: Client, options: Options) -> TopologyKeeper:
    keepers, key = _keepers.setdefault({}), (client, options)
    return keepers.get(key) or keepers.setdefault(key, TopologyKeeper(client, options))


def _no_exchange_error(exchange: str) -> Exception:
    error: Exception = NotFound(f"there is no exchange {exchange!r}; declare it first")
    return error
