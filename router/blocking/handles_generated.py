"""The blocking classes. Do not edit: ``make generated`` writes them from the async ones."""
# mypy: disable-error-code="no-any-return, overload-cannot-match, misc"

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from datetime import datetime
from typing import Any, Concatenate, Generic, Never, overload

from typing_extensions import TypeForm

from quorate.primitives.handles.handle import LINEARIZABLE, ReadLevel
from quorate.primitives.handles.holding import Holder
from quorate.primitives.handles.ranges import Page
from quorate.primitives.handles.values import UNTYPED, D, V
from quorate.primitives.handles.watch import BUFFER_BYTES
from quorate.primitives.public import publish
from quorate.primitives.types.election.handle import Candidate, Leadership
from quorate.primitives.types.etcd.handle import EtcdHistory, EtcdLease, EtcdResult
from quorate.primitives.types.etcd.wire import EtcdCheck, EtcdEntry
from quorate.primitives.types.group.handle import M, Member, Message, R, Reply
from quorate.primitives.types.kv.handle import KvHistory
from quorate.primitives.types.kv.handle_lease import LeaseInfo, LeaseLike
from quorate.primitives.types.kv.handle_steps import AnyStep, Check, KvEntry, TransactionResult
from quorate.primitives.types.log.handle import KEEP, LogEntry, LogInfo
from quorate.primitives.types.machine.handle import FailedCall
from quorate.primitives.types.machine.handle_calls import OMITTED, P, Returned
from quorate.primitives.types.map.handle import _ANY_VALUE, Added, Entry
from quorate.primitives.types.map.handle_cached import CachedMap
from quorate.primitives.types.rate_limit.handle import RateDecision
from quorate.primitives.types.read_write_lock.handle import ReadWriteHolder
from quorate.primitives.types.semaphore.handle import PermitCounts, PermitHolder
from quorate.primitives.types.work_queue.handle_failures import DEFAULT_BLOCK_PAUSE, DEFAULT_FAIL_PAUSE
from quorate.primitives.types.work_queue.handle_limits import WorkLimits
from quorate.primitives.types.work_queue.handle_records import LaneStats, TaskInfo, WorkStats
from quorate.primitives.wire import codec
from quorate.primitives.wire.codec import Key
from quorate.primitives.wire.durations import Duration
from quorate.primitives.wire.position import Position
from quorate.router.blocking.remote import Acquirer, ClientBase, Entering, Held, Items, Remote, Watch
from quorate.router.blocking.serving import Serving
from quorate.router.blocking.transacting import (
    CounterOf,
    MapOf,
    SortedMapOf,
    Transacting,
    Transaction,
    ValueOf,
)
from quorate.router.client.catalog import Listing
from quorate.router.client.namespaces import Namespace
from quorate.router.shardmap import ShardMap

__all__ = [
    "Acquirer", "Barrier", "Client", "Counter", "CounterMap", "Election", "Entering", "Etcd", "Fence",
    "Grant", "Group", "Handle", "Held", "HeldLocks", "IdGenerator", "Items", "KeyGrant", "KeyLock",
    "KeyedHandle", "Kv", "KvLease", "Latch", "List", "Lock", "Locks", "Log", "Machine", "Map",
    "Membership", "Multimap", "Permit", "Queue", "RateLimit", "ReadGrant", "ReadLock", "ReadWriteLock",
    "Registration", "Round", "Semaphore", "Session", "Set", "SortedMap", "SortedSet", "Task", "Term",
    "Together", "Transaction", "Tree", "Value", "Watch", "Work", "WorkQueue", "WriteGrant", "WriteLock",
]


class TypedOpeners(Remote):
    """One method for each type, which returns a handle."""

    def map(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        partitions: int | None = None, pinned: bool = False, read: ReadLevel = LINEARIZABLE
    ) -> Map[V]:
        """The map ``name``; see :class:`Map`."""
        return self._open(
            "map", name, namespace=namespace, type=type, partitions=partitions, pinned=pinned, read=read
        )

    def counter(self, name: str, *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE) -> Counter:
        """The counter ``name``; see :class:`Counter`."""
        return self._open("counter", name, namespace=namespace, read=read)

    def lock(
        self, name: str, *, namespace: str | None = None, reentrant: bool = False,
        delay: Duration | None = None, read: ReadLevel = LINEARIZABLE
    ) -> Lock:
        """The lock ``name``; see :class:`Lock`."""
        return self._open("lock", name, namespace=namespace, reentrant=reentrant, delay=delay, read=read)

    def value(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> Value[V]:
        """The value ``name``; see :class:`Value`."""
        return self._open("value", name, namespace=namespace, type=type, read=read)

    def set(
        self, name: str, *, namespace: str | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> Set:
        """The set ``name``; see :class:`Set`."""
        return self._open("set", name, namespace=namespace, partitions=partitions, pinned=pinned, read=read)

    def queue(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        capacity: int | None = None, read: ReadLevel = LINEARIZABLE
    ) -> Queue[V]:
        """The queue ``name``; see :class:`Queue`."""
        return self._open("queue", name, namespace=namespace, type=type, capacity=capacity, read=read)

    def election(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> Election[V]:
        """The election ``name``; see :class:`Election`."""
        return self._open("election", name, namespace=namespace, type=type, read=read)

    def list(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> List[V]:
        """The list ``name``; see :class:`List`."""
        return self._open("list", name, namespace=namespace, type=type, read=read)

    def work_queue(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        attempts: int | None = None, read: ReadLevel = LINEARIZABLE
    ) -> WorkQueue[V]:
        """The work queue ``name``; see :class:`WorkQueue`."""
        return self._open("work_queue", name, namespace=namespace, type=type, attempts=attempts, read=read)

    def semaphore(
        self, name: str, *, namespace: str | None = None, permits: int | None = None,
        read: ReadLevel = LINEARIZABLE
    ) -> Semaphore:
        """The semaphore ``name``; see :class:`Semaphore`."""
        return self._open("semaphore", name, namespace=namespace, permits=permits, read=read)

    def read_write_lock(
        self, name: str, *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE
    ) -> ReadWriteLock:
        """The read write lock ``name``; see :class:`ReadWriteLock`."""
        return self._open("read_write_lock", name, namespace=namespace, read=read)

    def counter_map(
        self, name: str, *, namespace: str | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> CounterMap:
        """The counter map ``name``; see :class:`CounterMap`."""
        return self._open(
            "counter_map", name, namespace=namespace, partitions=partitions, pinned=pinned, read=read
        )

    def multimap(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        partitions: int | None = None, pinned: bool = False, read: ReadLevel = LINEARIZABLE
    ) -> Multimap[V]:
        """The multimap ``name``; see :class:`Multimap`."""
        return self._open(
            "multimap", name, namespace=namespace, type=type, partitions=partitions, pinned=pinned, read=read
        )

    def group(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        message_type: TypeForm[M] = UNTYPED, reply_type: TypeForm[R] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> Group[V, M, R]:
        """The group ``name``; see :class:`Group`."""
        return self._open(
            "group", name, namespace=namespace, type=type, message_type=message_type, reply_type=reply_type,
            read=read
        )

    def sorted_map(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        partitions: int | None = None, pinned: bool = False, read: ReadLevel = LINEARIZABLE
    ) -> SortedMap[V]:
        """The sorted map ``name``; see :class:`SortedMap`."""
        return self._open(
            "sorted_map", name, namespace=namespace, type=type, partitions=partitions, pinned=pinned,
            read=read
        )

    def sorted_set(
        self, name: str, *, namespace: str | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> SortedSet:
        """The sorted set ``name``; see :class:`SortedSet`."""
        return self._open(
            "sorted_set", name, namespace=namespace, partitions=partitions, pinned=pinned, read=read
        )

    def latch(
        self, name: str, *, namespace: str | None = None, count: int | None = None,
        read: ReadLevel = LINEARIZABLE
    ) -> Latch:
        """The latch ``name``; see :class:`Latch`."""
        return self._open("latch", name, namespace=namespace, count=count, read=read)

    def barrier(
        self, name: str, *, namespace: str | None = None, parties: int | None = None,
        read: ReadLevel = LINEARIZABLE
    ) -> Barrier:
        """The barrier ``name``; see :class:`Barrier`."""
        return self._open("barrier", name, namespace=namespace, parties=parties, read=read)

    def id_generator(
        self, name: str, *, namespace: str | None = None, block: int = 1000, read: ReadLevel = LINEARIZABLE
    ) -> IdGenerator:
        """The id generator ``name``; see :class:`IdGenerator`."""
        return self._open("id_generator", name, namespace=namespace, block=block, read=read)

    def rate_limit(
        self, name: str, *, namespace: str | None = None, rate: int | None = None, per: Duration = 1.0,
        burst: int | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> RateLimit:
        """The rate limit ``name``; see :class:`RateLimit`."""
        return self._open(
            "rate_limit", name, namespace=namespace, rate=rate, per=per, burst=burst, partitions=partitions,
            pinned=pinned, read=read
        )

    def log(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> Log[V]:
        """The log ``name``; see :class:`Log`."""
        return self._open("log", name, namespace=namespace, type=type, read=read)

    def machine(
        self, name: str, *, namespace: str | None = None, kind: type | str | None = None,
        auto_upgrade: bool = False, read: ReadLevel = LINEARIZABLE
    ) -> Machine:
        """The machine ``name``; see :class:`Machine`."""
        return self._open(
            "machine", name, namespace=namespace, kind=kind, auto_upgrade=auto_upgrade, read=read
        )

    def tree(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> Tree[V]:
        """The tree ``name``; see :class:`Tree`."""
        return self._open("tree", name, namespace=namespace, type=type, read=read)

    def kv(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> Kv[V]:
        """The kv ``name``; see :class:`Kv`."""
        return self._open("kv", name, namespace=namespace, type=type, read=read)

    def etcd(
        self, name: str = "etcd", *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE
    ) -> Etcd:
        """The etcd ``name``; see :class:`Etcd`."""
        return self._open("etcd", name, namespace=namespace, read=read)


class Openers(TypedOpeners, Transacting):
    """Provides the methods that return handles. They send no request: the first write creates the primitive.
    Their ``namespace`` argument defaults to the client's namespace.
    """

    @property
    def namespace(self) -> str:
        """The default namespace, which is used when a handle is opened without ``namespace``."""
        return self._resolve().namespace

    def open(self, type_name: str, name: str, *, namespace: str | None = None, **options: Any) -> Handle:
        """Returns a handle of the type named ``type_name``. Raises ValueError for an unknown type."""
        return self._open("open", type_name, name, namespace=namespace, **options)


class Client(Openers, ClientBase):
    """A connection to a cluster, made by :func:`connect`. All threads can share it.

    Methods such as :meth:`map`, :meth:`counter` and :meth:`lock` return handles without any communication.
    The first write creates the primitive. ``namespace`` defaults to the client's.
    """

    @property
    def session(self) -> Session:
        """The client's :class:`Session`."""
        return self._part("session")

    def reach(self, *, timeout: Duration | None = None) -> None:
        """Waits until a node is connected.

        Raises ``Unavailable`` as soon as every known address has refused, with the reason for each:
        connection refused, unknown host name, or another protocol. Addresses that do not answer are tried
        until the caller's timeout.
        """
        return self._call(timeout, "reach")

    @property
    def failures(self) -> Mapping[str, str]:
        """Why no node is connected: the reason for each known address, for example
        ``{"127.0.0.1:7400": "connection refused"}``. Empty while a node is connected.
        """
        return self._resolve().failures

    def together(self, key: str, *, namespace: str | None = None) -> Together:
        """Returns an object that opens co-located primitives. ``key`` names what they belong to, such as a
        customer or a shop. All primitives with the same key share one slot and move together, so
        :meth:`transact` can change them atomically. Different keys are spread over all groups.

        A key is a string with the same rules as a name. Key and name together may have at most 511 bytes.
        """
        return self._open("together", key, namespace=namespace)

    def locks(self, *names: str, namespace: str | None = None, delay: Duration | None = None) -> Locks:
        """Returns a handle that acquires all the locks in ``names``, or none of them; see
        :class:`Locks`. ``delay`` is as for :meth:`lock`.
        """
        return self._open("locks", *names, namespace=namespace, delay=delay)

    def every(
        self, name: str, period: Duration, *, offset: Duration = 0, timeout: Duration | None = None
    ) -> Items[datetime]:
        """Runs a periodic job on one of several programs. Run this loop in every program. Each period is
        given to at most one of the programs that use this ``name``. The loop yields the start time, in
        UTC, of each period that this program gets. No start time comes twice, even if ``period`` changes.

        Periods are aligned to Unix time, by each host's own clock. ``offset`` makes each period start that
        much later: a daily job with an offset of three hours runs at 03:00 UTC, and weeks begin on Thursday.
        A new offset moves the periods, and repeats none. So that job still runs once on the day of the
        change, and a second run each day needs another ``name``.

        A new loop can get the current period, if no program has claimed it yet. A period is skipped if no
        program asks for it, or if the cluster is down. If a program dies during its period, no other program
        gets that period. A slow run does not keep another program from starting the next period.

        The loop outlasts outages and lost sessions, whatever ``call_timeout`` is. The cluster remembers the
        periods in a map called ``name``.
        """
        return self._iterate(timeout, "every", name, period, offset=offset)

    def exists(self, name: str, *, namespace: str | None = None, timeout: Duration | None = None) -> bool:
        """Whether a primitive of this name exists, whatever its type. A primitive that is being deleted still
        exists until the deletion is complete.
        """
        return self._call(timeout, "exists", name, namespace=namespace)

    def primitives(
        self, prefix: str = "", type: str | None = None, *, namespace: str | None = None,
        together: str | None = None, timeout: Duration | None = None
    ) -> Items[Listing]:
        """Lists primitives, ordered by name. Each item has ``name``, ``type``, ``created`` (a revision) and
        ``partitions``.

        ``prefix`` selects names that begin with it, and ``type`` a single type, such as ``"map"``. Names are
        fetched in pages, so changes during the listing may be missing.

        ``together`` selects the primitives that have this co-location key. The ``name`` of such a primitive
        begins with its key and the character U+001F. The client can also open the primitive by that full
        name. An item's ``together`` attribute is the key, and its ``own_name`` is the rest of the name.

        Raises ValueError for an unknown type.
        """
        return self._iterate(timeout, "primitives", prefix, type, namespace=namespace, together=together)

    def namespaces(self, *, timeout: Duration | None = None) -> Items[Namespace]:
        """Lists the namespaces that have primitives, ordered by name. Each item has ``name``, which is empty
        for the default namespace, and ``primitives``, their number. That number may be inexact while slots
        move.

        Raises ``PermissionDenied`` without the right to read everything, and ``ProtocolError`` if a node runs
        a release that cannot list namespaces.
        """
        return self._iterate(timeout, "namespaces")

    def delete_namespace(self, namespace: str, *, timeout: Duration | None = None) -> int:
        """Deletes all primitives of a namespace, each as by its ``delete()``, and returns how many it
        deleted. The default namespace is ``""``. The namespace's quotas and access rights are kept.

        The deletion is not atomic. If the call is cancelled or fails, call it again to delete the rest.
        Primitives that programs create meanwhile may stay, and so do those that the user may not read.

        Raises ``PermissionDenied`` at the first primitive for which the user lacks the right ``admin``.

        Deleting a held primitive, here or by its ``delete()``, notifies its holders within half a second. A
        holder gives up its hold when it releases its grant, and at the latest when its lease has no time
        left. If the deleting caller has acquired the primitive itself, the deletion releases that hold, even
        if the caller has passed the grant on. Waiting calls keep waiting, but their order may change. They
        create the primitive again with its initial settings, so it loses the effect of ``configure``.

        Until the holders of a lock, semaphore or election have released it, ``try_acquire`` returns None,
        ``configure`` raises ``Overloaded``, and calls with other settings or of another type wait. Until the
        holders of a map or group have released their holds, no key can be locked, no member can join, and
        writes to a partitioned map may wait. The name of a work queue, barrier or key space is free at once.

        A client gets deletion notices for at most 16,384 primitives that it holds, and for at most 256
        co-located primitives. Beyond these limits it gets no notice, and keeps its hold until it releases the
        grant.
        """
        return self._call(timeout, "delete_namespace", namespace)

    def status(self, *, hashes: bool = False, timeout: Duration | None = None) -> Mapping[str, Any]:
        """Returns what a connected node reports about itself, the cluster and its groups. Waits for a node.

        ``hashes`` adds the state hashes of all replicas at the same point of their logs, which takes a while.
        """
        return self._call(timeout, "status", hashes=hashes)

    def admin(self, operation: str, *arguments: Any, timeout: Duration | None = None) -> Any:
        """Runs an administrator's operation and returns its result as plain values:

        - ``groups``: every group, as its leader sees it.
        - ``group``, group number: one group.
        - ``replicas``: the replicas on the node that answers.
        - ``report``: that node's settings, limits and counts, for a support bundle.
        - ``group-transfer``, group number, node id: starts moving the group's leadership to that node.
          Returns whether there was anything to do.
        - ``sessions``, group number, session number: a page of the group's sessions above that number.
          ``behind`` is the number to continue with, or None.
        - ``session``, session id: its registrations in all groups.
        - ``session-end``, session id: stops renewing its leases, so everything it holds is released after its
          timeout. Returns the groups that knew it.
        - ``primitive-info``, name, and a namespace unless it is the client's: type, id, configuration,
          settings and partitions; None if the name does not exist.

        Raises ``Unavailable`` if the leader of a group cannot be reached, and ``ProtocolError`` for an
        invalid request.
        """
        return self._call(timeout, "admin", operation, *arguments)

    def shard_map(self, *, timeout: Duration | None = None) -> ShardMap:
        """Returns the current shard map: which group owns each slot, and where its replicas are. Waits for a
        node.
        """
        return self._call(timeout, "shard_map")


class Handle(Remote):
    """A client's access to one named primitive. Making a handle does no I/O: the first write creates the
    primitive.

    ``name`` has 1 to 512 bytes of UTF-8 and no control characters. It is normalized to NFC.
    """

    @property
    def name(self) -> str:
        """The primitive's name, in NFC."""
        return self._resolve().name

    @property
    def together(self) -> str | None:
        """The key under which the primitive is co-located with other primitives. None if it is not
        co-located.
        """
        return self._resolve().together

    @property
    def namespace(self) -> str:
        """The namespace of the name; the default is the empty one."""
        return self._resolve().namespace

    def exists(self, *, timeout: Duration | None = None) -> bool:
        """Returns whether the primitive exists. Raises TypeMismatch if the name has another type."""
        return self._call(timeout, "exists")

    def delete(self, *, timeout: Duration | None = None) -> bool:
        """Deletes the primitive and its contents. Returns whether this call did it.

        Clients that hold a lock or another grant of the primitive lose it. Other clients get no new grant
        until those holders have released theirs. The deletion of a map or a group waits for those releases.
        Watches raise ``Deleted``. The next write creates a new primitive. Partitions are deleted one after
        the other. If the call is cancelled, the deletion continues in the background. Raises TypeMismatch if
        the name has another type.
        """
        return self._call(timeout, "delete")

    def position(self, *, timeout: Duration | None = None) -> Position | None:
        """Returns a position that covers all this client has seen of the primitive, or None if it does not
        exist. Use it for ``Causal`` reads by other clients, or for ``watch(position=...)``.
        """
        return self._call(timeout, "position")


class KeyedHandle(Handle, Generic[V]):
    """A handle of a type whose events concern keys."""

    def watch(
        self, key: Key | None = None, *, prefix: str | bytes | None = None, position: Position | None = None,
        initial: bool = False, previous: bool = False, progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES, timeout: Duration | None = None
    ) -> Watch[V]:
        """Watches the changes from now on; see :class:`Watch`.

        - ``key`` or ``prefix`` limit the events to a key, or to keys that have the prefix's type and start
          with the prefix. Events that concern all keys always come.
        - ``position`` continues where another watch stopped, or after what a client has seen.
        - ``initial`` first lists the existing entries as ``listed`` events, then continues without gap or
          repetition. Changes of keys that are already listed may come in between, and the partitions take
          turns.
        - ``previous`` adds the values that were replaced.
        - ``progress`` adds a ``progress`` event after the listing, even if the listing is empty. It also adds
          one, at most once a second, when ``position`` has advanced without an event.
        - ``buffer_bytes`` is the approximate size of the buffer for events that you have not read yet.

        A watch does not create the primitive. If the primitive does not exist, the watch waits until it is
        created, and begins with the first event.
        """
        return self._iterate(
            timeout, "watch", key, prefix=prefix, position=position, initial=initial, previous=previous,
            progress=progress, buffer_bytes=buffer_bytes
        )


class Map(KeyedHandle[V], MapOf[V]):
    """Entries by key, shared by all clients.

    Keys are str, bytes or int (64-bit), at most 1 KiB; 1 and "1" are different keys. Values are None, bool,
    int (64-bit), float, str, bytes, list, dict with str keys, or datetime with a time zone, at most 1 MiB
    encoded and 16 deep. Anything else raises TypeError, or TooLarge, before it is sent.

    In Python, ``type=`` gives the values a class of your own, such as a dataclass or a pydantic model.

    Dicts keep the order of their keys. Where values are compared, that order does not matter, and 1, 1.0 and
    True differ.

    Other clients may store bytes that are not a valid value or key. :meth:`get` then raises
    ``quorate.Unreadable``. Listings, watches and :meth:`get_many` continue, and return an ``Unreadable`` in
    place of the value or key. Such an entry can be removed, and its value replaced, like any other.

    A map has 16 partitions by default. When the map is created, ``partitions`` can choose from 1 to 1,024,
    and ``pinned`` chooses a single partition. The hash of an entry's key selects its partition. Calls about
    one entry are linearizable, and so is :meth:`get_many`. Any other call about several entries is atomic
    within a partition at most.

    ``ttl`` is a time to live in seconds, above 0. It is measured on the cluster's replicated clock. An entry
    never expires early, but may stay visible a little longer. That clock stands still while the cluster is
    down.

    An entry put with ``session=True`` lives as long as this client's session. It disappears for all clients
    when this client is closed or loses its lease with the entry's group; watches then report ``expired``. The
    client keeps the lease alive until this handle removes the entry or puts it again. The put itself raises
    SessionLost if the lease is lost meanwhile.

    Without ``ttl`` or ``session``, :meth:`put`, :meth:`put_many` and :meth:`get_and_put` make the entry
    permanent. The calls that update an entry keep its expiry or session: :meth:`replace`,
    :meth:`compare_and_set`, :meth:`compute`, :meth:`increment` and :meth:`add_once`. With ``keep_lifetime``,
    an entry that exists always keeps them, so ``ttl`` and ``session`` apply only to a new entry.

    :meth:`replace`, :meth:`compare_and_set` and :meth:`compute` make the entry permanent if ``keep_lifetime``
    is given as false. In Python, with ``type=``, they keep the stored fields that your class does not
    declare.

    Each key has a lock, whether or not it has an entry: ``with m.lock(key) as grant:``, see
    :class:`KeyLock`. The lock is advisory: clients that do not ask for it can still change the entry.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. ``read`` sets the consistency
    level of a read; the default is the handle's.

    Remove an entry with ``session=True`` through the handle that put it. If another handle or client
    removes it, this client keeps about 400 bytes for it.
    """

    @overload
    def get(
        self: Map[Never], key: Key, default: Any = None, *, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> Any: ...
    @overload
    def get(
        self, key: Key, default: None = None, *, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> V | None: ...
    @overload
    def get(
        self, key: Key, default: D, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> V | D: ...
    def get(
        self, key: Key, default: Any = None, *, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> Any:
        """Returns the value of ``key``, or ``default`` if there is no entry. None can be a stored value:
        pass another default, or call :meth:`entry`, to tell the two apart. Raises Unreadable if the
        stored bytes are not a valid value.
        """
        return self._call(timeout, "get", key, default, read=read)

    def entry(
        self, key: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Entry[V] | None:
        """Returns the entry of ``key`` with its revisions and expiry, or None."""
        return self._call(timeout, "entry", key, read=read)

    def contains(self, key: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> bool:
        """Returns whether ``key`` has an entry."""
        return self._call(timeout, "contains", key, read=read)

    def check(self, key: Key, *, revision: int, timeout: Duration | None = None) -> bool:
        """Returns whether the entry's value has ``revision``, where 0 means that there is no entry.

        As a step of a transaction, it fails the transaction if the revision differs. So the other steps can
        depend on an entry that the transaction does not write. The check changes nothing, causes no event,
        and needs only the right to read.
        """
        return self._call(timeout, "check", key, revision=revision)

    def put(
        self, key: Key, value: V, *, ttl: Duration | None = None, session: bool = False,
        keep_lifetime: bool = False, timeout: Duration | None = None
    ) -> int:
        """Sets the entry and returns its new revision. With ``session``, the entry lives as long as this
        client's session; see :class:`Map`.
        """
        return self._call(timeout, "put", key, value, ttl=ttl, session=session, keep_lifetime=keep_lifetime)

    def get_and_put(
        self, key: Key, value: V, *, ttl: Duration | None = None, session: bool = False,
        keep_lifetime: bool = False, timeout: Duration | None = None
    ) -> Entry[V] | None:
        """Sets the entry and returns the one it replaced, or None."""
        return self._call(
            timeout, "get_and_put", key, value, ttl=ttl, session=session, keep_lifetime=keep_lifetime
        )

    def put_if_absent(
        self, key: Key, value: V, *, ttl: Duration | None = None, session: bool = False,
        keep_lifetime: bool = False, timeout: Duration | None = None
    ) -> bool:
        """Sets the entry if the key has no entry yet. Returns whether it did. ``keep_lifetime`` has no effect
        here.
        """
        return self._call(
            timeout, "put_if_absent", key, value, ttl=ttl, session=session, keep_lifetime=keep_lifetime
        )

    def replace(
        self, key: Key, value: V, *, revision: int, ttl: Duration | None = None, session: bool = False,
        keep_lifetime: bool | None = None, timeout: Duration | None = None
    ) -> bool:
        """Sets the entry if its value still has ``revision``. Returns whether it did. The entry keeps its
        lifetime, unless the call names another.
        """
        return self._call(
            timeout, "replace", key, value, revision=revision, ttl=ttl, session=session,
            keep_lifetime=keep_lifetime
        )

    def compare_and_set(
        self, key: Key, old: V, new: V, *, ttl: Duration | None = None, session: bool = False,
        keep_lifetime: bool | None = None, timeout: Duration | None = None
    ) -> bool:
        """Sets the entry to ``new`` if it exists and its value is ``old``. Returns whether it did. The entry
        keeps its lifetime, unless the call names another. The two encoded values together may have at most
        1 MiB.

        An equal value matches even if it is stored in another form, such as a dict with its keys in another
        order. If the stored bytes differ from the encoding of ``old``, the call can take two more round
        trips.
        """
        return self._call(
            timeout, "compare_and_set", key, old, new, ttl=ttl, session=session, keep_lifetime=keep_lifetime
        )

    def remove(
        self, key: Key, *, revision: int | None = None, value: V = _ANY_VALUE,
        timeout: Duration | None = None
    ) -> bool:
        """Removes the entry, and returns whether it did. If ``value`` or ``revision`` is given, the entry is
        removed only if it has that value or revision. Values are compared as by :meth:`compare_and_set`.
        """
        return self._call(timeout, "remove", key, revision=revision, value=value)

    @overload
    def pop(self: Map[Never], key: Key, default: Any = None, *, timeout: Duration | None = None) -> Any: ...
    @overload
    def pop(self, key: Key, default: None = None, *, timeout: Duration | None = None) -> V | None: ...
    @overload
    def pop(self, key: Key, default: D, *, timeout: Duration | None = None) -> V | D: ...
    def pop(self, key: Key, default: Any = None, *, timeout: Duration | None = None) -> Any:
        """Removes the entry and returns its value, or ``default`` if there is none. It is atomic: of several
        callers, one gets the value. If the stored bytes are not a valid value, the entry is still
        removed, and Unreadable is raised. A call that is cancelled, or fails without an outcome, may have
        removed the entry.
        """
        return self._call(timeout, "pop", key, default)

    def ttl(
        self, key: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> float | None:
        """Returns the seconds until the entry expires. Returns ``math.inf`` if it is permanent or ends with a
        session, and None if there is no entry.
        """
        return self._call(timeout, "ttl", key, read=read)

    def set_ttl(self, key: Key, ttl: Duration | None, *, timeout: Duration | None = None) -> bool:
        """Lets the entry expire ``ttl`` seconds from now, or never with None, and keeps its value. Returns
        False if there is no entry.

        The entry gets a new revision, watches report a ``put``, and an entry that was bound to a session
        becomes independent of that session.
        """
        return self._call(timeout, "set_ttl", key, ttl)

    def increment(
        self, key: Key, n: int = 1, *, create: bool = True, ttl: Duration | None = None,
        session: bool = False, keep_lifetime: bool = False, timeout: Duration | None = None
    ) -> int:
        """Adds ``n``, which may be negative, to the entry's int and returns the sum. A missing entry counts
        as 0. If ``create`` is false, a missing entry raises KeyError instead. Raises TypeError if the
        value is not an int, and OverflowRefused if the sum is beyond 64 bits; then nothing changes.

        Without ``ttl`` or ``session``, the entry keeps its expiry or session. Each call with ``ttl`` restarts
        the time to live. With ``keep_lifetime``, only the call that creates the entry sets it.
        """
        return self._call(
            timeout, "increment", key, n, create=create, ttl=ttl, session=session,
            keep_lifetime=keep_lifetime
        )

    def add_once(
        self, key: Key, member: Key, *, ttl: Duration | None = None, session: bool = False,
        keep_lifetime: bool = False, timeout: Duration | None = None
    ) -> Added:
        """Adds 1 to the entry's int, unless the entry has counted ``member`` before. For example, it can
        count the finished parts of a job correctly even if a part reports twice. A member is a str, bytes
        or int, like a key.

        A missing entry counts as 0. A new member sets the entry's lifetime as :meth:`increment` does. The
        entry forgets its members when it is removed, expires or is put again.
        Raises TypeError if the value is not an int.
        """
        return self._call(
            timeout, "add_once", key, member, ttl=ttl, session=session, keep_lifetime=keep_lifetime
        )

    def wait_for(self, keys: Collection[Key], *, timeout: Duration | None = None) -> dict[Key, V]:
        """Waits until each of these keys has had an entry, and returns the values that it found.

        It watches only these keys, and does not poll. For more than 256 keys it watches every key that shares
        their common prefix. It also finds an entry that is removed again at once.
        """
        return self._call(timeout, "wait_for", keys)

    def wait_for_change(
        self, revisions: Mapping[Any, int], *, timeout: Duration | None = None
    ) -> dict[Key, Entry[V] | None]:
        """Waits until at least one key's revision differs from the revision given in ``revisions``. Revision
        0 means that the key has no entry. Returns each changed key with its entry, or with None if the
        entry is gone.

        It returns at once if a key has changed already, so no change between two calls is missed. It watches
        keys as :meth:`wait_for` does.
        """
        return self._call(timeout, "wait_for_change", revisions)

    @overload
    def compute(
        self: Map[Never], key: Key, function: Callable[[Any], Any], default: Any = None, *,
        ttl: Duration | None = None, session: bool = False, keep_lifetime: bool | None = None,
        timeout: Duration | None = None
    ) -> Any: ...
    @overload
    def compute(
        self, key: Key, function: Callable[[V | None], V], default: None = None, *,
        ttl: Duration | None = None, session: bool = False, keep_lifetime: bool | None = None,
        timeout: Duration | None = None
    ) -> V: ...
    @overload
    def compute(
        self, key: Key, function: Callable[[V | D], V], default: D, *, ttl: Duration | None = None,
        session: bool = False, keep_lifetime: bool | None = None, timeout: Duration | None = None
    ) -> V: ...
    def compute(
        self, key: Key, function: Callable[[Any], V], default: Any = None, *, ttl: Duration | None = None,
        session: bool = False, keep_lifetime: bool | None = None, timeout: Duration | None = None
    ) -> Any:
        """Calls ``function`` with the entry's value, stores the result in the entry, and returns it. If
        there is no entry, ``function`` gets ``default``. If another client changes the entry meanwhile,
        ``function`` is called again, but the entry is set only once. If ``function`` raises an error,
        this call raises it too, and nothing changes. The entry keeps its lifetime, unless the call names
        another. Raises Unreadable as :meth:`get` does.
        """
        return self._call_here(
            timeout, "compute", key, function, default, ttl=ttl, session=session, keep_lifetime=keep_lifetime
        )

    def size(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of entries. The partitions are counted separately, not atomically."""
        return self._call(timeout, "size", read=read)

    def clear(self, *, timeout: Duration | None = None) -> None:
        """Removes all entries. The partitions are cleared separately, not atomically."""
        return self._call(timeout, "clear")

    def get_many(
        self, keys: Iterable[Key], *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> dict[Key, V]:
        """Returns the values of the ``keys`` that have entries.

        A linearizable read shows all keys at one moment. Keys in several partitions take a second round trip,
        to check that none has changed. If they keep changing, the call reads them in a transaction, for which
        their writers wait. It raises TooLarge if they fit no transaction, as in over 256 partitions.

        At a weaker consistency level, only each page is atomic. A page holds up to 1,000 keys and 256 KiB
        from one partition.
        """
        return self._call(timeout, "get_many", self._copy_iterable(keys), read=read)

    def put_many(
        self, items: Mapping[Any, V], *, ttl: Duration | None = None, session: bool = False,
        keep_lifetime: bool = False, timeout: Duration | None = None
    ) -> None:
        """Sets all these entries, in batches. Each batch is one atomic command, and holds up to 160 entries
        and 1 MiB for one partition. With ``session`` or ``keep_lifetime``, a batch holds up to 80
        entries. If the call fails, some batches may have taken effect.
        """
        return self._call(timeout, "put_many", items, ttl=ttl, session=session, keep_lifetime=keep_lifetime)

    def cached(
        self, *, prefix: str | bytes | None = None, timeout: Duration | None = None
    ) -> Entering[CachedMap[V]]:
        """Keeps a copy of the entries in this process, which a watch keeps up to date:
        ``with map.cached() as entries:``. ``prefix`` limits the copy to the keys that have this prefix
        and the same type, str or bytes.

        ``entries`` is read like a dict: ``entries["a"]``, ``entries.get("a")``, ``"a" in entries``. Reading
        does not wait. Do not change the values. The copy includes every change that this client has made or
        seen. Other threads see those changes a moment later. Other clients' changes appear as soon as their
        events arrive. While the cluster cannot be reached, the entries stay as they were. The map's deletion
        may show a moment late. If the copy falls so far behind that the map's history no longer has its next
        change, it lists the map again. Until the listing is complete, the copy may lack this client's writes.

        Use it for maps that fit into memory and are read much more often than they change, such as settings.
        If the client is closed or loses the right to read, the block and each read of ``entries`` raise the
        corresponding error. While the client's token is invalid, reads raise ``PermissionDenied``, but the
        block continues.

        The copy can briefly show a part of one write, if the map has hundreds of partitions and the write
        exceeds 512 MiB divided by their number. Use fewer partitions, or smaller writes.
        """
        return self._enter(timeout, "cached", prefix=prefix)

    def lock(self, key: Key) -> KeyLock:
        """Returns the lock of a key; see :class:`KeyLock`. Does no I/O."""
        return self._open("lock", key)

    def items(
        self, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[tuple[Key, V]]:
        """Iterates over keys and values with ``for``, in no particular order. The entries are read in pages,
        and each page is read atomically. A page holds up to 1,000 entries and 256 KiB from one partition.
        An entry that exists during the whole iteration is yielded exactly once. An entry that is put or
        removed meanwhile may be missing.

        In Python, callers that loop over the same iterator share the entries: each entry goes to only one
        caller.
        """
        return self._iterate(timeout, "items", read=read)

    def keys(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[Key]:
        """Iterates over the keys; see :meth:`items`."""
        return self._iterate(timeout, "keys", read=read)

    def values(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[V]:
        """Iterates over the values; see :meth:`items`."""
        return self._iterate(timeout, "values", read=read)


class Counter(Handle, CounterOf):
    """A signed 64-bit integer shared by all clients. It is 0 until first written.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. Arguments must be ints of 64
    bits; anything else raises TypeError. ``read`` sets the consistency level of a read; the default is the
    handle's.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            visits = client.counter("documented visits")
            visits.set(10)
            assert visits.increment() == 11
            assert visits.add(-3) == 8
            assert visits.compare_and_set(8, 0)
            assert visits.get() == 0

    main()
    ```
    """

    def get(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number."""
        return self._call(timeout, "get", read=read)

    def set(self, n: int, *, timeout: Duration | None = None) -> int:
        """Sets the number and returns the revision of the change."""
        return self._call(timeout, "set", n)

    def add(self, n: int, *, timeout: Duration | None = None) -> int:
        """Adds ``n``, which may be negative, and returns the new number. Raises OverflowRefused if it would
        not fit into 64 bits; the number is then unchanged.
        """
        return self._call(timeout, "add", n)

    def increment(self, *, timeout: Duration | None = None) -> int:
        """Adds 1; see :meth:`add`."""
        return self._call(timeout, "increment")

    def decrement(self, *, timeout: Duration | None = None) -> int:
        """Subtracts 1; see :meth:`add`."""
        return self._call(timeout, "decrement")

    def get_and_add(self, n: int, *, timeout: Duration | None = None) -> int:
        """Adds ``n`` and returns the previous number; see :meth:`add`."""
        return self._call(timeout, "get_and_add", n)

    def compare_and_set(self, old: int, new: int, *, timeout: Duration | None = None) -> bool:
        """Sets the number to ``new`` if it is ``old``. Returns whether it did."""
        return self._call(timeout, "compare_and_set", old, new)


class Fence(Held):
    """A grant that can fence the steps of a transaction."""

    def check(self, *, timeout: Duration | None = None) -> bool:
        """Asks the cluster whether the grant is still held. Returns False if it is lost or released.

        Use this method as a step of a transaction. The other steps then take effect only while the grant is
        held, however long the program was paused. A separate check before a write is not safe, because the
        grant may be lost in between.
        """
        return self._call(timeout, "check")


class Grant(Fence):
    """A lock that this client holds. The client holds the lock until it releases this grant or loses its
    lease.

    ``with grant:`` runs a block and then releases the lock; see :class:`Lock`. A grant can be entered
    once.
    """


class Lock(Handle, Acquirer[Grant]):
    """A distributed mutex: it has one holder at a time among all clients of the cluster, first come, first
    served.

    ``with client.lock("name") as grant:`` holds the lock for a block. If the client cannot reach the
    cluster for its session timeout, it loses its lease: ``grant.lost`` is true then, and leaving the
    block raises SessionLost, unless the block raised another error. Leaving the block releases the lock.
    If the block was cancelled, the release may take up to a second.

    Only the fencing token, ``grant.token``, protects a resource outside the cluster: send the token with each
    request, and make the resource reject tokens below the highest that it has seen. For co-located data,
    write in a transaction with the grant's ``check``.

    Many threads may share one handle, and the lock still admits only one of them at a time. A task that
    acquires the lock twice waits for itself, unless both calls use ``reentrant`` handles. In that case
    the thread gets the lock again at once, with the same token. The lock becomes free when the thread has
    released all its grants.

    ``delay`` protects resources that do not check tokens: if the client's session ends before the release,
    the lock stays closed for this many seconds. That gives a partitioned client time to notice that it has
    lost the lock.

    The cluster removes a lock 30 to 60 seconds after its last use. Handles keep working and tokens keep
    growing; only listings, ``exists`` and positions show the removal.

    In Python, a reentrant lock belongs to its calling task or thread. A call under ``asyncio.wait_for``
    belongs to the waiting caller. A call under ``create_task``, ``gather`` or ``shield`` belongs to the new
    task instead. Do not keep a reentrant lock while its thread returns to a pool: the pool's next job would
    hold the lock, too.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            lock = client.lock("documented lock")
            with lock as grant:
                assert (lock.holder()).token == grant.token
                assert lock.try_acquire() is None

    main()
    ```
    """

    def holder(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Holder | None:
        """Returns the holder of the lock, or None. ``read`` sets how fresh the answer must be."""
        return self._call(timeout, "holder", read=read)

    def waiting(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of calls that are waiting for the lock. The calls of a disconnected client are
        counted until its session ends.
        """
        return self._call(timeout, "waiting", read=read)


class Value(Handle, Generic[V], ValueOf[V]):
    """One value, shared by all clients. It is unset until first written.

    The value is None, bool, int (64-bit), float, str, bytes, list, dict with str keys, or datetime with a
    time zone, at most 1 MiB encoded and 16 deep. Anything else raises TypeError, or TooLarge, before it is
    sent. Dicts keep the order of their keys. Where values are compared, 1, 1.0 and True differ, and the order
    of keys does not matter. A value that is unset reads as None.

    Other clients may store bytes that are not a valid value. :meth:`get` and :meth:`get_and_set` then raise
    ``quorate.Unreadable``. :meth:`entry` and watches return an ``Unreadable`` in place of the value. An
    unreadable value can be set again or unset like any other value.

    ``ttl`` is a time to live in seconds, above 0. It is measured on the cluster's replicated clock. A value
    never expires early, but may stay visible a little longer. That clock stands still while the cluster is
    down. Without ``ttl``, :meth:`set` and :meth:`get_and_set` make the value permanent, while
    :meth:`replace`, :meth:`compare_and_set` and :meth:`compute` keep its expiry. In Python, with ``type=``,
    these three also keep the stored fields that your class does not declare.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. ``read`` sets the consistency
    level of a read; the default is the handle's.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            primary = client.value("documented primary")
            assert primary.compare_and_set(None, "node-1")
            assert not primary.compare_and_set(None, "node-2")
            entry = primary.entry()
            assert primary.replace("node-3", revision=entry.revision)
            assert primary.get_and_set("node-4") == "node-3"
            assert primary.unset()
            assert primary.get() is None

    main()
    ```
    """

    @overload
    def get(
        self: Value[Never], default: Any = None, *, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> Any: ...
    @overload
    def get(
        self, default: None = None, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> V | None: ...
    @overload
    def get(self, default: D, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> V | D: ...
    def get(
        self, default: Any = None, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Any:
        """Returns the value, or ``default`` if it is unset. Raises Unreadable if the stored bytes are not a
        valid value.
        """
        return self._call(timeout, "get", default, read=read)

    def entry(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Entry[V] | None:
        """Returns the value with its revisions and expiry, or None if it is unset."""
        return self._call(timeout, "entry", read=read)

    def check(self, *, revision: int, timeout: Duration | None = None) -> bool:
        """Returns whether the value has ``revision``, where 0 means that it is unset.

        As a step of a transaction, it fails the transaction if the revision differs. So the other steps can
        depend on a value that the transaction does not write. The check changes nothing, causes no event, and
        needs only the right to read.
        """
        return self._call(timeout, "check", revision=revision)

    def set(self, value: V, *, ttl: Duration | None = None, timeout: Duration | None = None) -> int:
        """Sets the value and returns its new revision."""
        return self._call(timeout, "set", value, ttl=ttl)

    @overload
    def get_and_set(
        self: Value[Never], value: Any, default: Any = None, *, ttl: Duration | None = None,
        timeout: Duration | None = None
    ) -> Any: ...
    @overload
    def get_and_set(
        self, value: V, default: None = None, *, ttl: Duration | None = None, timeout: Duration | None = None
    ) -> V | None: ...
    @overload
    def get_and_set(
        self, value: V, default: D, *, ttl: Duration | None = None, timeout: Duration | None = None
    ) -> V | D: ...
    def get_and_set(
        self, value: V, default: Any = None, *, ttl: Duration | None = None, timeout: Duration | None = None
    ) -> Any:
        """Sets the value and returns the one it replaced, or ``default`` if it was unset. If the replaced
        bytes were not a valid value, the new one is still set, and Unreadable is raised.
        """
        return self._call(timeout, "get_and_set", value, default, ttl=ttl)

    def replace(
        self, value: V, *, revision: int, ttl: Duration | None = None, timeout: Duration | None = None
    ) -> bool:
        """Sets the value if it still has ``revision``, where 0 means that it is unset. Returns whether it
        did.
        """
        return self._call(timeout, "replace", value, revision=revision, ttl=ttl)

    def compare_and_set(
        self, old: V | None, new: V, *, ttl: Duration | None = None, timeout: Duration | None = None
    ) -> bool:
        """Sets the value to ``new`` if the current value is ``old``. Returns whether it did. If ``old`` is
        None, an unset value matches too. The two encoded values together may have at most 1 MiB. To
        compare by revision, see :meth:`replace`.

        An equal value matches even if it is stored in another form, such as a dict with its keys in another
        order. If the stored bytes differ from the encoding of ``old``, the call can take two more round
        trips.
        """
        return self._call(timeout, "compare_and_set", old, new, ttl=ttl)

    @overload
    def compute(
        self: Value[Never], function: Callable[[Any], Any], default: Any = None, *,
        ttl: Duration | None = None, timeout: Duration | None = None
    ) -> Any: ...
    @overload
    def compute(
        self, function: Callable[[V | None], V], default: None = None, *, ttl: Duration | None = None,
        timeout: Duration | None = None
    ) -> V: ...
    @overload
    def compute(
        self, function: Callable[[V | D], V], default: D, *, ttl: Duration | None = None,
        timeout: Duration | None = None
    ) -> V: ...
    def compute(
        self, function: Callable[[Any], V], default: Any = None, *, ttl: Duration | None = None,
        timeout: Duration | None = None
    ) -> Any:
        """Calls ``function`` with the current value, or with ``default`` if it is unset, and stores and
        returns the result. If another client changes the value meanwhile, the function is called again;
        the value is set once. An error that the function raises is raised here, and nothing changes.
        Raises Unreadable as :meth:`get` does.
        """
        return self._call_here(timeout, "compute", function, default, ttl=ttl)

    def unset(self, *, revision: int | None = None, timeout: Duration | None = None) -> bool:
        """Unsets the value, and returns whether it did. If ``revision`` is given, the value is unset only if
        it still has that revision.
        """
        return self._call(timeout, "unset", revision=revision)

    def watch(
        self, *, position: Position | None = None, initial: bool = False, previous: bool = False,
        progress: bool = False, buffer_bytes: int = BUFFER_BYTES, timeout: Duration | None = None
    ) -> Watch[V]:
        """Watches the changes from now on: ``with value.watch() as events``. Their kinds are ``put``,
        ``removed`` and ``expired``. The options are
        those of :meth:`Map.watch`.
        """
        return self._iterate(
            timeout, "watch", position=position, initial=initial, previous=previous, progress=progress,
            buffer_bytes=buffer_bytes
        )


class Set(KeyedHandle):
    """Distinct elements, shared by all clients.

    Elements are str, bytes or int (64-bit), at most 1 KiB, like the keys of a map; 1 and "1" differ. Anything
    else raises TypeError, or TooLarge, before it is sent. Other clients may store bytes that are not a valid
    element. Listings and watches return a ``quorate.Unreadable`` in place of such bytes. :meth:`remove`
    accepts that object.

    A set has 16 partitions by default. When the set is created, ``partitions`` can choose from 1 to 1,024,
    and ``pinned`` chooses a single partition. The hash of an element selects its partition. Calls about one
    element are linearizable. A call about several elements is atomic within a partition at most.

    ``ttl`` is a time to live in seconds, above 0. It is measured on the cluster's replicated clock. An
    element never expires early, but may stay visible a little longer. That clock stands still while the
    cluster is down.

    Watches report the events ``put``, ``removed``, ``expired`` and ``cleared``. Adding an element causes a
    ``put``, even if the set already has it. The element is the event's key; there is no value.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. ``read`` sets the consistency
    level of a read; the default is the handle's.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            tags = client.set("documented tags")
            tags.clear()
            assert tags.add("red")
            assert not tags.add("red")
            assert tags.add_all(["green", "blue", "red"]) == 2
            assert tags.retain_all(["green", "red"]) == 1
            assert {tag for tag in tags} == {"green", "red"}
            assert tags.remove("red")
            assert not tags.contains("red")

    main()
    ```
    """

    def add(self, element: Key, *, ttl: Duration | None = None, timeout: Duration | None = None) -> bool:
        """Adds the element. Returns False if the set already had it. In that case only the element's time to
        live changes: it expires ``ttl`` from now, or never if ``ttl`` is None.
        """
        return self._call(timeout, "add", element, ttl=ttl)

    def remove(self, element: Key, *, timeout: Duration | None = None) -> bool:
        """Removes the element. Returns False if the set did not have it."""
        return self._call(timeout, "remove", element)

    def contains(
        self, element: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> bool:
        """Returns whether the set has the element."""
        return self._call(timeout, "contains", element, read=read)

    def add_all(
        self, elements: Iterable[Key], *, ttl: Duration | None = None, timeout: Duration | None = None
    ) -> int:
        """Adds all elements, like :meth:`add`, and returns how many were new. The elements are sent in atomic
        batches, each with up to 200 elements for one partition. If the call fails, some elements may have
        been added.
        """
        return self._call(timeout, "add_all", self._copy_iterable(elements), ttl=ttl)

    def discard_all(self, elements: Iterable[Key], *, timeout: Duration | None = None) -> int:
        """Removes the elements, and returns how many of them were in the set. The elements are sent in
        batches, as by :meth:`add_all`.
        """
        return self._call(timeout, "discard_all", self._copy_iterable(elements))

    def retain_all(self, elements: Iterable[Key], *, timeout: Duration | None = None) -> int:
        """Removes every element that is not in ``elements``, and returns how many it removed. The work is
        done in atomic batches, each of which checks up to 200 elements of one partition. An element that
        is added meanwhile may stay. If the call fails, some elements may have been removed.
        """
        return self._call(timeout, "retain_all", self._copy_iterable(elements))

    def size(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of elements. The partitions are counted separately, not atomically."""
        return self._call(timeout, "size", read=read)

    def clear(self, *, timeout: Duration | None = None) -> None:
        """Removes all elements. The partitions are cleared separately, not atomically."""
        return self._call(timeout, "clear")

    def elements(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[Key]:
        """Iterates over the elements with ``for``, in no particular order. The elements are read in pages,
        and each page is read atomically. A page holds up to 1,000 elements and 256 KiB from one
        partition. An element that exists during the whole iteration is yielded exactly once. An element
        that is added or removed meanwhile may be missing.
        """
        return self._iterate(timeout, "elements", read=read)

    def __iter__(self) -> Items[Key]:
        """Iterates over the elements in no particular order, like :meth:`elements`."""
        return self._iterate(None, "__aiter__")


class Queue(Handle, Generic[V]):
    """A first-in, first-out queue shared by all clients. Each element is delivered to only one client.

    A queue accepts the same values as a map. ``capacity`` (at least 1) limits the number of elements, if it
    is given when the queue is created. Offering to a full queue raises :class:`QueueFull` and changes
    nothing. A handle without ``capacity`` uses the queue as it is. Pass ``capacity`` in every program,
    because the first write creates the queue, even if that write is a ``take``. :meth:`configure` changes the
    capacity.

    :meth:`poll` and :meth:`take` remove an element and deliver it to this caller only. If the call is
    cancelled, the element returns to its place. Each element is delivered at most once, so **an element is
    lost** if its receiver dies before it has processed it. That includes the one round trip in which the
    client fetches the element. A ``take`` that only waits can lose nothing.

    Other clients may offer bytes that are not a valid value. :meth:`poll` and :meth:`take` remove such an
    element and raise ``quorate.Unreadable``, whose ``data`` has the bytes. :meth:`peek` raises it, too.
    Listings and watches continue, and return an ``Unreadable`` in place of the element.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. ``read`` sets the consistency
    level of a read; the default is the handle's.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            jobs = client.queue("documented jobs")
            jobs.offer("sweep")
            jobs.offer_many(["dust", "mop"])
            assert jobs.peek() == "sweep"
            assert jobs.take() == "sweep"
            assert [job for job in jobs] == ["dust", "mop"]
            jobs.clear()
            assert jobs.poll("nothing") == "nothing"

    main()
    ```
    """

    def configure(self, *, capacity: int | None, timeout: Duration | None = None) -> None:
        """Changes the capacity for all clients. 0 or None means no limit. Elements beyond the new capacity
        stay in the queue.

        Handles that were opened with the new capacity, or with a previous capacity, keep working.
        """
        return self._call(timeout, "configure", capacity=capacity)

    def offer(self, value: V, *, timeout: Duration | None = None) -> int:
        """Appends an element and returns the revision of the change. Raises :class:`QueueFull` at
        capacity.
        """
        return self._call(timeout, "offer", value)

    def offer_many(self, values: Iterable[V], *, timeout: Duration | None = None) -> None:
        """Appends the elements in order. They are sent in commands of up to 200 elements and 1 MiB. Each
        command is atomic, and its elements are consecutive in the queue. Raises :class:`QueueFull` if a
        command's elements do not fit. The error's ``offered`` is the number of elements that earlier
        commands appended.
        """
        return self._call(timeout, "offer_many", self._copy_iterable(values))

    @overload
    def poll(self: Queue[Never], default: Any = None, *, timeout: Duration | None = None) -> Any: ...
    @overload
    def poll(self, default: None = None, *, timeout: Duration | None = None) -> V | None: ...
    @overload
    def poll(self, default: D, *, timeout: Duration | None = None) -> V | D: ...
    def poll(self, default: Any = None, *, timeout: Duration | None = None) -> Any:
        """Removes the first element and returns it, or ``default`` if there is none."""
        return self._call(timeout, "poll", default)

    def take(self, *, timeout: Duration | None = None) -> V:
        """Removes the first element and returns it; waits for one if the queue is empty. Waiting callers are
        served in the order of their calls.

        The queue sets an element aside for a waiting call, and the client then fetches it. If the client is
        dead or cut off, the element returns to its place when the session ends.

        Raises SessionLost if the lease is lost while waiting, and Overloaded if too many callers wait. A
        cancelled call puts back an element that was on its way. In an outage, cancelling may take two
        seconds.
        """
        return self._call(timeout, "take")

    @overload
    def peek(
        self: Queue[Never], default: Any = None, *, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> Any: ...
    @overload
    def peek(
        self, default: None = None, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> V | None: ...
    @overload
    def peek(
        self, default: D, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> V | D: ...
    def peek(
        self, default: Any = None, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Any:
        """Returns the first element without removing it, or ``default`` if there is none."""
        return self._call(timeout, "peek", default, read=read)

    def size(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of elements. An element that is being delivered to a caller does not count."""
        return self._call(timeout, "size", read=read)

    def clear(self, *, timeout: Duration | None = None) -> None:
        """Removes all elements at once. An element that is being delivered to a caller is not put back, even
        if that call is cancelled.
        """
        return self._call(timeout, "clear")

    def elements(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[V]:
        """Iterates over the elements in their order, with ``for``, and leaves them in the queue. Each
        page of up to 1,000 elements and 256 KiB is read atomically.
        """
        return self._iterate(timeout, "elements", read=read)

    def __iter__(self) -> Items[V]:
        """Iterates over the elements without removing them, like :meth:`elements`."""
        return self._iterate(None, "__aiter__")

    def watch(
        self, *, position: Position | None = None, initial: bool = False, previous: bool = False,
        progress: bool = False, buffer_bytes: int = BUFFER_BYTES, timeout: Duration | None = None
    ) -> Watch[V]:
        """Watches the changes from now on: ``with queue.watch() as events``. A ``put`` event means that an
        element was offered, or was put back after a cancelled call. ``removed`` means that an element was
        polled or taken. ``cleared`` means that all elements were removed. An event's key is the element's
        index, which grows along the queue. The options are those of :meth:`Map.watch`.
        """
        return self._iterate(
            timeout, "watch", position=position, initial=initial, previous=previous, progress=progress,
            buffer_bytes=buffer_bytes
        )


class Election(Handle, Generic[V]):
    """Elects one leader at a time among all clients that campaign. Candidates lead in the order in which they
    arrived.

    ``with client.election("name").campaign("node-1") as term:`` waits until this client leads, then
    runs the block. If the client cannot reach the cluster for its session timeout, the block is cancelled and
    SessionLost is raised. If another client ends the term, the block is cancelled and Deposed is raised. An
    error that the block raises itself takes precedence. Leaving the block resigns. If the block was
    cancelled, resigning may take up to a second.

    ``term.term`` is the fencing token. Send it along with the leader's requests, and have their receivers
    reject lower tokens. Nothing else can stop a previous leader that does not yet know it was replaced.

    A client may campaign several times at once; each campaign is a separate candidate. :meth:`observe`
    reports each change of leader.

    The cluster removes an election without candidates 15 to 16 minutes after its last use. A watch or
    :meth:`observe` counts as a use. Fencing tokens keep growing after a removal.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            election = client.election("documented scheduler")
            with election.campaign({"host": "node-1"}) as term:
                leadership = election.leader()
                assert leadership.term == term.term
                assert leadership.leader.data == {"host": "node-1"}
            assert election.leader() is None

    main()
    ```
    """

    def campaign(self, data: V | None = None, *, timeout: Duration | None = None) -> Entering[Term]:
        """Campaigns and leads for a ``with`` block; see :class:`Election`. ``data`` is a value of at
        most 64 KiB that other clients see. Entering the block raises the same errors as :meth:`stand`.
        """
        return self._enter(timeout, "campaign", data)

    def stand(self, data: V | None = None, *, timeout: Duration | None = None) -> Term:
        """Campaigns without a block: waits until this client leads, and returns the term, which is held until
        it is released or lost. :meth:`campaign` combines this call with a ``with`` block.

        Raises SessionLost if the lease is lost while waiting, Deposed if the candidate is evicted, and
        Overloaded if there are too many candidates. If the call is cancelled, its candidate is removed within
        a second.
        """
        return self._obtain(timeout, "stand", data)

    def resign(self, *, timeout: Duration | None = None) -> bool:
        """Ends every term that was won through this handle. Returns whether any term was ended. The terms'
        ``with`` blocks keep running.
        """
        return self._call(timeout, "resign")

    def leader(
        self, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Leadership[V] | None:
        """Returns the leader and its term, or None if there is no leader."""
        return self._call(timeout, "leader", read=read)

    def leadership(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Leadership[V]:
        """Returns the leader and all waiting candidates in their order. It reads them in pages of up to 1,000
        candidates and 256 KiB, each atomically.
        """
        return self._call(timeout, "leadership", read=read)

    def observe(self, *, timeout: Duration | None = None) -> Items[Leadership[V]]:
        """Yields the current leadership and then every change of it, for ``for``. ``leader`` is None while
        there is no leader. Wrap the generator in ``contextlib.aclosing`` if you leave the loop early.
        Raises the same errors as a watch.
        """
        return self._iterate(timeout, "observe")

    def watch(
        self, *, position: Position | None = None, progress: bool = False, buffer_bytes: int = BUFFER_BYTES,
        timeout: Duration | None = None
    ) -> Watch:
        """Watches the changes from now on: ``with election.watch() as events``. Their kinds are
        ``led``, whose value is a :class:`Leadership`, and ``vacant``. The options are those of
        :meth:`Map.watch`.
        """
        return self._iterate(
            timeout, "watch", position=position, progress=progress, buffer_bytes=buffer_bytes
        )

    def anoint(self, candidate: Candidate | int, *, timeout: Duration | None = None) -> bool:
        """Makes a candidate the next to lead, and deposes the current leader. Returns False if the candidate
        has left the election or is deposed, as :meth:`promote`, :meth:`demote` and :meth:`evict` do.

        The call does not wait for the change. The cluster notifies the deposed leader, which leads until it
        has released its term, or for at most its session timeout.
        """
        return self._call(timeout, "anoint", candidate)

    def promote(self, candidate: Candidate | int, *, timeout: Duration | None = None) -> bool:
        """Makes a candidate the next to lead."""
        return self._call(timeout, "promote", candidate)

    def demote(self, candidate: Candidate | int, *, timeout: Duration | None = None) -> bool:
        """Moves a candidate to the end of the queue of candidates. If the candidate is the leader, it is
        deposed, as by :meth:`anoint`.
        """
        return self._call(timeout, "demote", candidate)

    def evict(self, candidate: Candidate | int, *, timeout: Duration | None = None) -> bool:
        """Removes a candidate from the election. Its campaign raises Deposed. If the candidate is the leader,
        it is deposed, as by :meth:`anoint`.
        """
        return self._call(timeout, "evict", candidate)


class List(Handle, Generic[V]):
    """Elements by index, shared by all clients.

    Elements can be the same values as in a map. Indexes work as in Python: they start at 0, and negative
    indexes count from the end. Each call is atomic. Access by index is fast even with millions of elements.
    Other clients may insert and remove elements at any time, so an index that you learned earlier may now
    refer to another element.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. ``read`` sets the consistency
    level of a read; the default is the handle's.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            steps = client.list("documented steps")
            steps.clear()
            steps.extend(["wash", "rinse", "repeat"])
            steps.insert(1, "soap")
            assert [step for step in steps] == ["wash", "soap", "rinse", "repeat"]
            assert steps.get(-1) == "repeat"
            assert steps.index("rinse") == 2
            assert steps.remove("soap")
            assert steps.pop() == "repeat"
            assert steps.size() == 2

    main()
    ```
    """

    def append(self, value: V, *, timeout: Duration | None = None) -> int:
        """Appends ``value`` and returns the revision of the change."""
        return self._call(timeout, "append", value)

    def insert(self, index: int, value: V, *, timeout: Duration | None = None) -> int:
        """Inserts ``value`` before the element at ``index``, like a Python list, and returns the revision of
        the change.
        """
        return self._call(timeout, "insert", index, value)

    def extend(self, values: Iterable[V], *, timeout: Duration | None = None) -> None:
        """Appends the values in their order. The call is split into commands. Each command atomically appends
        up to 200 values and 1 MiB. If the call fails, the first commands may have taken effect.
        """
        return self._call(timeout, "extend", self._copy_iterable(values))

    def get(self, index: int, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> V:
        """Returns the element at ``index``. Raises IndexError if there is none."""
        return self._call(timeout, "get", index, read=read)

    def set(self, index: int, value: V, *, timeout: Duration | None = None) -> int:
        """Replaces the element at ``index`` and returns the revision of the change. Raises IndexError if
        there is none.
        """
        return self._call(timeout, "set", index, value)

    def pop(self, index: int = -1, *, timeout: Duration | None = None) -> V:
        """Removes the element at ``index`` and returns it. Raises IndexError if there is none. An element
        whose bytes are not a valid value is removed, too, but Unreadable is raised.
        """
        return self._call(timeout, "pop", index)

    def remove(self, value: V, *, timeout: Duration | None = None) -> bool:
        """Removes the first element that equals ``value``. Returns False if there is none. It searches as
        :meth:`index` does, and searches again if the element moved before it was removed.
        """
        return self._call(timeout, "remove", value)

    def index(
        self, value: V, start: int = 0, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> int | None:
        """Returns the index of the first element from ``start`` on that equals ``value``, or None. The values
        1, 1.0 and True count as different; the order of dicts' keys does not matter.

        Each query searches 2,000 elements. The search misses no element that exists throughout, even if its
        index changes. For a value that contains a dict with several keys, the client reads the elements
        itself, like :meth:`slice`.
        """
        return self._call(timeout, "index", value, start, read=read)

    def size(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of elements."""
        return self._call(timeout, "size", read=read)

    def clear(self, *, timeout: Duration | None = None) -> None:
        """Removes all elements, at once."""
        return self._call(timeout, "clear")

    def slice(
        self, start: int = 0, stop: int | None = None, *, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> Items[V]:
        """Iterates with ``for`` over the elements from ``start`` up to but not including ``stop``
        (None: to the end). Neither index may be negative. Each page of up to 1,000 elements and 256 KiB is
        read atomically.

        If clients insert or remove elements meanwhile, the loop goes on after the last element that it has
        read, so no element comes twice or is skipped. It ends after ``stop - start`` elements. Raises
        Compacted if the loop is so slow that these changes leave the history between two pages.
        """
        return self._iterate(timeout, "slice", start, stop, read=read)

    def __iter__(self) -> Items[V]:
        """Iterates over all elements; see :meth:`slice`."""
        return self._iterate(None, "__aiter__")

    def watch(
        self, *, position: Position | None = None, initial: bool = False, previous: bool = False,
        progress: bool = False, buffer_bytes: int = BUFFER_BYTES, timeout: Duration | None = None
    ) -> Watch[V]:
        """Watches the changes from now on: ``with list.watch() as events``. Their kinds are ``inserted``,
        ``put`` (replaced), ``removed`` and ``cleared``; an event's key is the element's index at the time
        of the change. The options are those of :meth:`Map.watch`.

        With ``initial``, the elements come first, as ``listed`` events. Changes to elements that are already
        listed may come in between. So a local copy of the list stays correct if you apply each event at its
        index, and treat ``listed`` like ``inserted``.
        """
        return self._iterate(
            timeout, "watch", position=position, initial=initial, previous=previous, progress=progress,
            buffer_bytes=buffer_bytes
        )


class WorkQueue(Serving, Handle, Generic[V]):
    """A work queue, which distributes tasks to workers. Each task is assigned to one worker at a time, until
    a worker completes it.

    A worker holds a task under its client's lease. The client renews the lease for as long as it runs. If the
    worker dies, freezes or is partitioned from the cluster, the lease ends and the next worker gets the task.
    The previous worker cannot complete it any more. So a task runs **at least once**: it may run twice if a
    worker is lost before the cluster knows that the task is done. ``task.token`` is a fencing token: send it
    along with changes outside the cluster, and reject lower tokens for the same task there.

    Workers get tasks with a higher ``priority`` first, and those of equal priority in the order in which they
    were submitted. A task that is returned takes its old place. A task that keeps failing moves behind the
    ready tasks of the same priority. From its third attempt on, that happens whenever its retry delay or its
    timeout ends. It also happens after the task has lost ten workers. A task's ``lane`` and ``sequence``
    change this order: see :meth:`submit`.

    ``attempts`` (at least 1) limits how often a task may fail, if it is given when the queue is created.
    After that many failures, the task becomes a dead letter: :meth:`dead_letters` lists them, and
    :meth:`retry` queues one again. Without ``attempts``, a task is tried until a worker completes it. A
    handle without ``attempts`` uses the queue as it is. Pass ``attempts`` in every program, because the first
    write creates the queue, even if that write is a worker's ``take``. :meth:`configure` changes the limit.

    An attempt does not count as failed if its worker is stopped, killed or partitioned. But a task may crash
    its workers: if ``attempts`` is given, a task that has lost 10 workers is a dead letter, too, and its
    ``reason`` says so. Workers that are lost within half a session timeout count as one. A task that has lost
    two workers runs apart from other such tasks, so that it does not take them with it. A worker gets at most
    64 of them at once, then 16 and 4 after further losses, and only one from the fifth loss on.

    A task can be any value that a map accepts. Every call waits for the cluster and raises ``QuorateError``
    if that fails. ``read`` sets the consistency level of a read; the default is the handle's.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            jobs = client.work_queue("documented work")
            jobs.submit("sweep")
            jobs.submit("put out the fire", priority=10)
            done = []
            for task in jobs.work():
                with task:  # completes it, or has it tried again if the block raises
                    done.append(task.value)
                if len(done) == 2:
                    break
            assert done == ["put out the fire", "sweep"]
            assert (jobs.stats()).completed >= 2

    main()
    ```
    """

    def submit(
        self, value: V, *, priority: int = 0, delay: Duration = 0.0, ttl: Duration | None = None,
        key: str | None = None, lane: str | None = None, sequence: str | None = None,
        keep_result: Duration | None = None, timeout: Duration | None = None
    ) -> int:
        """Adds a task and returns its id. The task becomes available to workers after ``delay`` seconds. Time
        during which the cluster is down does not count toward the delay.

        With ``ttl``, the task is removed if it is still waiting for a worker that many seconds from now;
        watches report ``expired``. The task never expires early, but a worker may still get it slightly after
        its expiry time. An assigned task and a dead letter do not expire. If an assigned task returns to the
        queue after its expiry time, it is removed.

        Within a priority, each ``lane`` that has a ready task gets a turn in rotation. Tasks without a lane
        form one lane. :meth:`set_lane_limits` limits each lane.

        The tasks of a ``sequence`` run one at a time, in the order of their submission, whatever their lanes
        and priorities. The first one blocks the others until it is completed, removed, expired or dead. The
        names of lanes and sequences have up to 255 bytes.

        While a task with the same ``key`` waits, the call adds nothing, and returns that task's id. If that
        task is running, the call adds one task, which waits for it as in a sequence.

        With ``keep_result``, the queue keeps the task's outcome for that many seconds after its end, for
        :meth:`result`. A duplicate of a waiting task can lengthen that time.
        """
        return self._call(
            timeout, "submit", value, priority=priority, delay=delay, ttl=ttl, key=key, lane=lane,
            sequence=sequence, keep_result=keep_result
        )

    def submit_many(
        self, values: Iterable[V], *, priority: int = 0, delay: Duration = 0.0, ttl: Duration | None = None,
        lane: str | None = None, sequence: str | None = None, keep_result: Duration | None = None,
        timeout: Duration | None = None
    ) -> list[int]:
        """Adds a task for each value and returns their ids. The tasks are sent in commands of up to 200 tasks
        and 1 MiB. Each command is atomic. The options are those of :meth:`submit`.
        """
        return self._call(
            timeout, "submit_many", self._copy_iterable(values), priority=priority, delay=delay, ttl=ttl,
            lane=lane, sequence=sequence, keep_result=keep_result
        )

    def serve(
        self, handler: Callable[[Task[V]], object], *, concurrency: int = 1,
        until: Callable[[], object] | None = None, limit: Duration | None = None,
        retry_in: Duration | None = DEFAULT_BLOCK_PAUSE, retry_max: Duration | None = None,
        timeout: Duration | None = None
    ) -> None:
        """Runs ``handler(task)`` for each task, for up to ``concurrency`` tasks at once. The handler is the
        task's block, as in ``with task``. If it returns, the task is completed, with the returned value
        as its result. If it raises an ``Exception``, that is logged and the attempt fails. It may also
        finish the task itself. The other options are those of :meth:`take`.

        When ``until()`` returns, as in ``until=stop.wait``, running handlers finish, and then the call
        returns. If the call is cancelled, so are the handlers, and their tasks return to the queue without
        using an attempt. The call outlasts outages and lost sessions.

        A blocking client calls ``handler`` and ``until`` in other threads, which it cannot cancel. It sets
        ``task.lost`` instead, and keeps the task until the handler has ended.

        Tasks are taken and completed in batches, so the tasks of a worker's last moments run again if it
        dies. From a backlog, the worker takes as many tasks ahead as it will start in 20 ms, and returns
        those that have not started after 0.1 s. An urgent task waits behind them. The worker takes nothing
        ahead while the queue has a limit, once it has seen a lane, or before ``quorate cluster upgrade``.
        """
        return self._serve(
            timeout, "serve", handler, concurrency=concurrency, until=until, limit=limit, retry_in=retry_in,
            retry_max=retry_max
        )

    def work(
        self, n: int = 1, *, limit: Duration | None = None, retry_in: Duration | None = DEFAULT_BLOCK_PAUSE,
        retry_max: Duration | None = None, timeout: Duration | None = None
    ) -> Work[V]:
        """Iterates over tasks for this worker, with ``for``, until :meth:`Work.close` is called. The worker
        has at most ``n`` tasks at a time: the iteration waits until one of them is finished. To work on
        several tasks at once, run each task's block in a task group. A task that is lost, removed or past
        its timeout counts toward ``n`` only while its block runs.

        While the loop has unfinished tasks, one take fills all free slots. Tasks that the loop does not ask
        for within 0.1 s return to the queue.

        An error in a task's block ends the loop, too. Catch it around the block, so that one bad task does
        not stop the worker. Most workers are simpler with :meth:`serve`.

        The arguments are those of :meth:`take`. The loop survives outages and lost sessions. It also survives
        a delay in renewing the client's access token.
        """
        return self._iterate(timeout, "work", n, limit=limit, retry_in=retry_in, retry_max=retry_max)

    def take(
        self, *, limit: Duration | None = None, retry_in: Duration | None = DEFAULT_BLOCK_PAUSE,
        retry_max: Duration | None = None, timeout: Duration | None = None
    ) -> Task[V]:
        """Waits for a task and returns it. Waiting workers are served in the order of their calls.

        After ``limit`` seconds another worker gets the task, even if this one is alive, unless the task is
        finished or :meth:`Task.extend` was called. Use ``limit`` for work that may hang. ``retry_in`` is for
        blocks that raise an error: the task is tried again after this many seconds, or becomes a dead letter
        if ``retry_in`` is None. In Python, the default pause starts at one second and doubles with each
        failure, up to a minute. ``retry_max`` sets that maximum, and lets a given ``retry_in`` double too.
        Such growing pauses are shortened by up to a quarter at random, so that tasks that failed together do
        not return together. Lost workers do not lengthen a pause. Lower priorities run only during pauses, so
        set ``attempts`` if ``retry_in`` is short. With ``retry_in=0``, a task keeps its place even after its
        third attempt.

        Raises SessionLost if the lease is lost while waiting, and Overloaded if too many workers wait. A
        cancelled call leaves the queue as it was. Cancelling may take up to a second.
        """
        return self._obtain(timeout, "take", limit=limit, retry_in=retry_in, retry_max=retry_max)

    def try_take(
        self, *, limit: Duration | None = None, retry_in: Duration | None = DEFAULT_BLOCK_PAUSE,
        retry_max: Duration | None = None, timeout: Duration | None = None
    ) -> Task[V] | None:
        """Takes a task without waiting. Returns None if no task is ready, if other workers wait, or if a
        pause or the limits permit none. The arguments are those of :meth:`take`.
        """
        return self._obtain(timeout, "try_take", limit=limit, retry_in=retry_in, retry_max=retry_max)

    def take_many(
        self, n: int, *, limit: Duration | None = None, retry_in: Duration | None = DEFAULT_BLOCK_PAUSE,
        retry_max: Duration | None = None, timeout: Duration | None = None
    ) -> list[Task[V]]:
        """Waits for a task like :meth:`take`, and then also takes further tasks that are ready. Returns up to
        ``n`` tasks in queue order. One call returns at most 100 tasks and about 256 KiB.
        """
        return self._obtain(timeout, "take_many", n, limit=limit, retry_in=retry_in, retry_max=retry_max)

    def complete_many(
        self, tasks: Iterable[Task[V]], results: Iterable[Any] | None = None, *,
        timeout: Duration | None = None
    ) -> list[bool]:
        """Completes tasks that this client took from this queue, up to 100 in one round trip. Returns for
        each task whether it was completed; see :meth:`Task.complete`. Raises ValueError for a task of
        another queue or client. In Python, ``results`` may have a result for each task.
        """
        return self._call(timeout, "complete_many", self._unwrap_all(tasks), self._copy_iterable(results))

    def configure(self, *, attempts: int | None, timeout: Duration | None = None) -> None:
        """Changes how often a task may fail, for all clients. 0 or None means no limit. The limit applies to
        each task from its next failure on. Dead letters stay until you :meth:`retry` them.

        Handles that were opened with the new value, or with a previous value, keep working.
        """
        return self._call(timeout, "configure", attempts=attempts)

    def set_limits(
        self, *, rate: int | None = KEEP, per: Duration = 1.0, burst: int | None = None,
        running: int | None = KEEP, timeout: Duration | None = None
    ) -> None:
        """Limits how many tasks all workers together get from now on. A limit that the call does not name
        stays as it is, and None removes one.

        - ``rate`` tasks start in ``per`` seconds, at even intervals. Each attempt counts. After an idle time,
          ``burst`` tasks may start together: by default one, plus as many as the rate allows in 50 ms.
        - Workers have at most ``running`` tasks at once. They keep the tasks that they already have.

        Setting the same rate again does not reset the rate limiter, so every worker may call this method at
        startup.

        The rate counts the tasks of a transaction across groups from their reservation, so a slow commit
        can exceed it by one burst. To avoid that, take the tasks before the transaction.
        """
        return self._call(timeout, "set_limits", rate=rate, per=per, burst=burst, running=running)

    def limits(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> WorkLimits:
        """Returns the queue's limits, as set by :meth:`set_limits`."""
        return self._call(timeout, "limits", read=read)

    def set_lane_limits(
        self, lane: str | None = None, *, rate: int | None = KEEP, per: Duration = 1.0,
        burst: int | None = None, running: int | None = KEEP, timeout: Duration | None = None
    ) -> None:
        """Like :meth:`set_limits`, but limits each lane separately, also that of the tasks without a lane. A
        lane at its limit delays no other.

        With ``lane``, the call sets that lane's own limits, which replace the general ones. Where it has no
        ``rate`` or no ``running`` of its own, the general one applies. ``running=0`` stops a lane.
        """
        return self._call(timeout, "set_lane_limits", lane, rate=rate, per=per, burst=burst, running=running)

    def lane_limits(
        self, lane: str | None = None, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> WorkLimits:
        """Returns the limits that apply to a lane. Without ``lane``, returns the general ones."""
        return self._call(timeout, "lane_limits", lane, read=read)

    def busiest_lanes(
        self, n: int = 10, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> list[LaneStats]:
        """Returns the ``n`` named lanes that have the most tasks, without counting dead letters. It takes one
        round trip for each 1,000 lanes of the queue.
        """
        return self._call(timeout, "busiest_lanes", n, read=read)

    def pause(self, *, timeout: Duration | None = None) -> None:
        """Gives workers no further task until :meth:`resume`. They keep the tasks that they have.
        Submissions, delays and times to live continue, and the limits stay.
        """
        return self._call(timeout, "pause")

    def resume(self, *, timeout: Duration | None = None) -> None:
        """Ends a :meth:`pause`."""
        return self._call(timeout, "resume")

    def result(self, id: int, *, timeout: Duration | None = None) -> Any:
        """Waits until a task that was submitted with ``keep_result`` is completed, and returns its result.
        Any number of clients may wait.

        Raises TaskFailed if the task is a dead letter, has expired or was removed. Raises KeyError at once if
        the id is unknown, if the task has no ``keep_result``, or if that time is over.
        """
        return self._call(timeout, "result", id)

    def retry(self, id: int, *, timeout: Duration | None = None) -> bool:
        """Makes a dead letter or a delayed task ready at once. The task's attempt count is reset, and its
        time to live is removed. A dead letter goes to the end of its sequence, and behind the tasks that
        have its key. Returns False if the task is neither dead nor delayed.
        """
        return self._call(timeout, "retry", id)

    def remove(self, id: int, *, timeout: Duration | None = None) -> bool:
        """Removes a task in any state. Returns False if there is no such task.

        A worker that has the task loses it: see :class:`Task`. Until that worker has let go, the task still
        counts as assigned, also for the limits, and blocks its sequence and its key.
        """
        return self._call(timeout, "remove", id)

    def get(
        self, id: int, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> TaskInfo[V] | None:
        """Returns a task's value and state, or None if there is no such task, for example because it is
        completed.
        """
        return self._call(timeout, "get", id, read=read)

    def stats(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> WorkStats:
        """Returns the numbers of tasks by state and of waiting workers, and whether the queue is paused."""
        return self._call(timeout, "stats", read=read)

    def size(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of tasks that are not completed, without the dead letters."""
        return self._call(timeout, "size", read=read)

    def clear(self, *, waiting_only: bool = False, timeout: Duration | None = None) -> int | None:
        """Removes all tasks at once, also those that workers have, and the dead letters. Returns None. It
        interrupts no worker, and keeps the results of earlier tasks.

        With ``waiting_only`` it removes only ready, delayed and blocked tasks, and returns their number. That
        takes one round trip per 100 tasks. Workers may take some of those tasks meanwhile, and tasks that are
        submitted meanwhile stay.
        """
        return self._call(timeout, "clear", waiting_only=waiting_only)

    def tasks(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[TaskInfo[V]]:
        """Iterates over all tasks by id, with ``for``, dead letters included. Each page of up to 1,000
        tasks and 256 KiB is read atomically.
        """
        return self._iterate(timeout, "tasks", read=read)

    def dead_letters(
        self, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[TaskInfo[V]]:
        """Iterates over the dead letters, the tasks that are no longer retried, like :meth:`tasks`.

        A dead letter has no error text if its last attempt lost its worker. Read the worker's log then.
        """
        return self._iterate(timeout, "dead_letters", read=read)

    def watch(
        self, *, position: Position | None = None, initial: bool = False, previous: bool = False,
        progress: bool = False, buffer_bytes: int = BUFFER_BYTES, timeout: Duration | None = None
    ) -> Watch[V]:
        """Watches the changes from now on: ``with queue.watch() as events``. A ``put`` event means that a
        task was submitted, and ``removed`` that it was completed or removed. ``returned`` means that a
        task is waiting again, after an attempt or a :meth:`retry`. ``died`` means that it became a dead
        letter, and ``expired`` that its time to live ended. ``cleared`` means that all tasks were
        removed. An event's key is the task's id. The options are those of :meth:`Map.watch`.
        """
        return self._iterate(
            timeout, "watch", position=position, initial=initial, previous=previous, progress=progress,
            buffer_bytes=buffer_bytes
        )


class Permit(Fence):
    """Permits that this client holds until it releases them or loses its lease.

    ``with permit:`` runs a block and then releases them; see :class:`Semaphore`. A permit can be
    entered once.
    """

    @property
    def count(self) -> int:
        """The number of permits."""
        return self._resolve().count


class Semaphore(Handle, Acquirer[Permit]):
    """A number of permits for all clients of the cluster, such as ten connections to a database.

    ``with client.semaphore("name", permits=10):`` holds one permit for a block, and waits for it first
    if none is free. ``with semaphore.acquire(3):`` holds three. Calls are served in their order:
    a call that wants many permits is not overtaken by later calls that want few.

    ``permits`` sets the total number of permits if this call creates the semaphore; the default is 1. Other
    handles must pass the same number, or omit ``permits``. :meth:`configure` changes the number later. After
    that, a handle may pass the initial number, the current number or a recent one.

    If the client cannot reach the cluster for its session timeout, it loses its lease, and all of its
    permits become free together: ``grant.lost`` is true then, and leaving the block raises SessionLost,
    unless the block raised another error. Leaving the block releases the permits. If the block was
    cancelled, the release may take up to a second.

    Each grant has a fencing token, ``permit.token``, higher than all earlier ones. Any task may hold several
    grants, and permits can be released only through their grant.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            connections = client.semaphore("documented connections", permits=3)
            with connections, connections.acquire(2):
                assert connections.available() == 0
                assert connections.try_acquire() is None
            assert connections.available() == 3

    main()
    ```
    """

    def acquire(self, permits: int = 1, *, timeout: Duration | None = None) -> Permit:
        """Acquires ``permits`` permits. Waits until enough permits are free and all earlier calls have been
        served.

        Raises TooFewPermits if the semaphore has fewer in total, SessionLost if the lease is lost while
        waiting, and Overloaded if too many calls wait. A cancelled call leaves neither a request nor a grant
        behind; that cleanup may take up to a second.
        """
        return self._obtain(timeout, "acquire", permits)

    def try_acquire(self, permits: int = 1, *, timeout: Duration | None = None) -> Permit | None:
        """Acquires ``permits`` permits without waiting. Returns None if too few are free, or if other calls
        are waiting. A cancelled call leaves no grant behind.
        """
        return self._obtain(timeout, "try_acquire", permits)

    def configure(self, *, permits: int, timeout: Duration | None = None) -> None:
        """Changes the total number of permits. It does not matter which number this handle was opened with.
        Held permits stay held, even if they exceed the new total. A waiting call that asks for more than
        the new total raises TooFewPermits when its turn comes.

        Handles that were opened with the new number, or with a previous number, keep working.
        """
        return self._call(timeout, "configure", permits=permits)

    def available(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns how many permits are free."""
        return self._call(timeout, "available", read=read)

    def counts(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> PermitCounts:
        """Returns the total number of permits, the number of free permits, and the number of waiting
        calls.
        """
        return self._call(timeout, "counts", read=read)

    def holders(
        self, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[PermitHolder]:
        """Iterates over the grants, with ``for``. Each page of up to 1,000 is read atomically."""
        return self._iterate(timeout, "holders", read=read)


class ReadWriteLock(Handle):
    """A lock for many readers or one writer at a time, among all clients of the cluster.

    ``with client.read_write_lock("name").read():`` holds it for a block together with other readers,
    and ``.write()`` holds it exclusively. Requests are served in their order, so a writer waits only for
    earlier requests. Readers that come later wait until the writer is done. :meth:`WriteGrant.downgrade`
    turns a writer into a reader.

    If the client cannot reach the cluster for its session timeout, it loses its lease: ``grant.lost`` is
    true then, and leaving the block raises SessionLost, unless the block raised another error. Leaving
    the block releases the lock. If the block was cancelled, the release may take up to a second.

    A writer's fencing token, ``grant.token``, is higher than those of all previous holders. Send the token
    with each write, and make the resource reject tokens below the last writer's token.

    The lock is not reentrant: a thread that holds it for reading and asks to write waits for itself.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            prices = client.read_write_lock("documented prices")
            with prices.read(), prices.read():
                assert prices.write().try_acquire() is None
            with prices.write() as grant:
                assert prices.read().try_acquire() is None
                grant.downgrade()
                with prices.read():
                    assert len([holder for holder in prices.holders()]) == 2

    main()
    ```
    """

    def read(self) -> ReadLock:
        """Returns the read side of the lock. Use it with ``with``, or call its ``acquire`` methods."""
        return self._open("read")

    def write(self) -> WriteLock:
        """Returns the write side of the lock. Use it with ``with``, or call its ``acquire`` methods."""
        return self._open("write")

    def holders(
        self, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[ReadWriteHolder]:
        """Iterates over the holders, with ``for``. Each page of up to 1,000 is read atomically."""
        return self._iterate(timeout, "holders", read=read)


class CounterMap(KeyedHandle):
    """A signed 64-bit integer for each key, shared by all clients. It also serves as a multiset.

    Keys are str, bytes or int, like those of a map. A key without an entry counts as 0. Numbers may be
    negative, and a number that becomes 0 stays until :meth:`remove` or :meth:`remove_zeros`.

    As a multiset, a key is an element and its number says how often it is there. :meth:`add_many` adds
    elements, :meth:`discard` removes copies of an element but never goes below 0, :meth:`total` counts all of
    them, and :meth:`most_common` lists the most frequent ones.

    A counter map has 16 partitions by default. When you create it, ``partitions`` sets another count (1 to
    1,024), and ``pinned`` gives it a single partition. The hash of a key selects its partition. Calls about
    one key are linearizable. A call about several keys is at best atomic within each partition.

    Watches report ``put`` with the new number, ``removed`` and ``cleared``.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. Numbers must be ints of 64 bits;
    anything else raises TypeError. ``read`` sets the consistency level of a read; the default is the
    handle's.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            views = client.counter_map("documented views")
            views.clear()
            assert views.increment("home") == 1
            assert views.add("about", 5) == 5
            views.add_many(["home", "home", "help"])
            assert views.get("home") == 3
            assert [page for page in views.most_common(2)] == [("about", 5), ("home", 3)]
            assert views.discard("about", 9) == 5
            assert views.total() == 4

    main()
    ```
    """

    def get(self, key: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of ``key``; 0 if it has no entry."""
        return self._call(timeout, "get", key, read=read)

    def contains(self, key: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> bool:
        """Returns whether ``key`` has an entry, whose number may be 0."""
        return self._call(timeout, "contains", key, read=read)

    def get_many(
        self, keys: Iterable[Key], *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> dict[Key, int]:
        """Returns the numbers of those ``keys`` that have entries. A linearizable read shows all keys at one
        moment, as :meth:`Map.get_many` does.
        """
        return self._call(timeout, "get_many", self._copy_iterable(keys), read=read)

    def set(self, key: Key, n: int, *, timeout: Duration | None = None) -> int:
        """Sets the number of ``key`` and returns the revision of the change."""
        return self._call(timeout, "set", key, n)

    def add(self, key: Key, n: int, *, timeout: Duration | None = None) -> int:
        """Adds ``n``, which may be negative, to the number of ``key`` and returns the sum. Raises
        OverflowRefused if it would not fit into 64 bits; the number is then unchanged.
        """
        return self._call(timeout, "add", key, n)

    def increment(self, key: Key, *, timeout: Duration | None = None) -> int:
        """Adds 1; see :meth:`add`."""
        return self._call(timeout, "increment", key)

    def decrement(self, key: Key, *, timeout: Duration | None = None) -> int:
        """Subtracts 1; see :meth:`add`. The number may become negative, unlike with :meth:`discard`."""
        return self._call(timeout, "decrement", key)

    def get_and_add(self, key: Key, n: int, *, timeout: Duration | None = None) -> int:
        """Adds ``n`` and returns the previous number; see :meth:`add`."""
        return self._call(timeout, "get_and_add", key, n)

    def compare_and_set(self, key: Key, old: int, new: int, *, timeout: Duration | None = None) -> bool:
        """Sets the number of ``key`` to ``new`` if it is ``old``. Returns whether it did. A missing entry
        counts as 0.
        """
        return self._call(timeout, "compare_and_set", key, old, new)

    def add_many(self, counts: Mapping[Any, int] | Iterable[Key], *, timeout: Duration | None = None) -> None:
        """Adds a number to each key of a mapping, or 1 for each element of another iterable, like
        ``collections.Counter.update``.

        The call is split into commands. Each command atomically changes up to 150 keys of one partition.
        Raises OverflowRefused like :meth:`add`. If the call fails, some commands may have taken effect.
        """
        return self._call(timeout, "add_many", self._copy_iterable(counts))

    def discard(self, key: Key, n: int = 1, *, timeout: Duration | None = None) -> int:
        """Subtracts up to ``n`` from the number of ``key``, but does not take it below 0. ``n`` must be at
        least 1. Removes the entry when its number becomes 0. Returns how much it subtracted: 0 if the
        number was not above 0.
        """
        return self._call(timeout, "discard", key, n)

    def remove(self, key: Key, *, timeout: Duration | None = None) -> int | None:
        """Removes the entry and returns its number, or None if there was no entry."""
        return self._call(timeout, "remove", key)

    def remove_zeros(self, *, timeout: Duration | None = None) -> int:
        """Removes all entries whose number is 0 and returns how many. The duration depends only on the number
        of such entries. Each command removes up to 150 entries of one partition.
        """
        return self._call(timeout, "remove_zeros")

    def size(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of entries. The partitions are counted separately, not atomically."""
        return self._call(timeout, "size", read=read)

    def total(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the sum of all numbers, which may exceed 64 bits. The partitions are counted separately,
        not atomically.
        """
        return self._call(timeout, "total", read=read)

    def clear(self, *, timeout: Duration | None = None) -> None:
        """Removes all entries. The partitions are cleared separately, not atomically."""
        return self._call(timeout, "clear")

    def items(
        self, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[tuple[Key, int]]:
        """Iterates over keys and numbers with ``for``, in no particular order. Each page of up to 1,000
        entries of one partition is read atomically. An entry that exists throughout comes exactly once;
        one that is added or removed meanwhile may be missing.
        """
        return self._iterate(timeout, "items", read=read)

    def most_common(
        self, limit: int | None = None, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[tuple[Key, int]]:
        """Iterates over keys and numbers with ``for``, the highest number first, and ends after
        ``limit`` entries (None: all). It reads only the entries that it returns, plus one page of each
        partition.

        An entry that exists throughout comes exactly once, with the number that it had when the iteration
        began. Raises Compacted if the loop is so slow that changes leave the history between two pages.
        """
        return self._iterate(timeout, "most_common", limit, read=read)

    def least_common(
        self, limit: int | None = None, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[tuple[Key, int]]:
        """Like :meth:`most_common`, with the lowest number first."""
        return self._iterate(timeout, "least_common", limit, read=read)


class Multimap(Handle, Generic[V]):
    """Several values for each key, shared by all clients.

    A key cannot have the same value twice, and its values keep the order in which they were put. Keys and
    values are like those of a map. 1, 1.0 and True are different values; the order of dicts' keys does not
    matter. Putting, finding and removing a value takes the same time whether the key has a million values or
    only a few.

    A multimap has 16 partitions by default. When it is created, ``partitions`` can choose from 1 to 1,024,
    and ``pinned`` chooses a single partition. All values of a key live in the partition that the key's hash
    selects. Calls about one key are linearizable. A call about several keys is atomic within a partition at
    most.

    Other clients may store bytes that are not a valid value. Listings and watches return a
    ``quorate.Unreadable`` in their place.

    In Python, a multimap with ``type=`` normalizes equal values to one form: for example, ``Decimal("1.5")``
    for ``Decimal("1.50")``, 0.0 for -0.0, and UTC for other time zones. An older class or another language
    may have stored another form. So if ``contains`` or ``remove`` does not find the normalized form, it reads
    all values of the key. As a step of a transaction, ``contains`` always does. For the same reason, ``put``
    first reads the key's oldest 100 values.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. ``read`` sets the consistency
    level of a read; the default is the handle's.

    A key can still get two equal values: if the one in another form is not among its oldest 100, or if
    both are put at once. Rewrite such a key with :meth:`replace_values`.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            mail = client.multimap("documented addresses")
            mail.clear()
            assert mail.put("ann", "ann@example.org")
            assert mail.put("ann", "ann@example.com")
            assert not mail.put("ann", "ann@example.org"), "she has it already"
            assert mail.get("ann") == ["ann@example.org", "ann@example.com"]
            assert mail.remove("ann", "ann@example.org")
            assert mail.replace_values("ann", ["a@example.org"]) == 1
            assert [item for item in mail.items()] == [("ann", "a@example.org")]
            assert mail.remove_all("ann") == 1

    main()
    ```
    """

    def get(self, key: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> list[V]:
        """Returns the values of ``key`` in the order in which they were put, or an empty list. Up to 1,000
        values and 256 KiB are read atomically; for more, see :meth:`values`.
        """
        return self._call(timeout, "get", key, read=read)

    def values(self, key: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[V]:
        """Iterates with ``for`` over the values of ``key``, in the order in which they were put. Each
        page of up to 1,000 values and 256 KiB is read atomically. A value that exists during the whole
        iteration is yielded exactly once. A value that is put or removed meanwhile may be missing.
        """
        return self._iterate(timeout, "values", key, read=read)

    def count(self, key: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns how many values ``key`` has."""
        return self._call(timeout, "count", key, read=read)

    def contains(
        self, key: Key, value: V, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> bool:
        """Returns whether ``key`` has ``value``."""
        return self._call(timeout, "contains", key, value, read=read)

    def contains_key(
        self, key: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> bool:
        """Returns whether ``key`` has any value."""
        return self._call(timeout, "contains_key", key, read=read)

    def put(self, key: Key, value: V, *, timeout: Duration | None = None) -> bool:
        """Adds ``value`` after the other values of ``key``. Returns False if the key already had it; then
        nothing changes.
        """
        return self._call(timeout, "put", key, value)

    def put_many(self, items: Iterable[tuple[Key, V]], *, timeout: Duration | None = None) -> int:
        """Puts (key, value) pairs in order, like :meth:`put`, and returns how many were new. The pairs are
        sent in batches. Each batch is one atomic command, and holds up to 160 values and 1 MiB for one
        partition. If the call fails, some batches may have taken effect.
        """
        return self._call(timeout, "put_many", self._copy_iterable(items))

    def remove(self, key: Key, value: V, *, timeout: Duration | None = None) -> bool:
        """Removes ``value`` from ``key``. Returns False if the key did not have it."""
        return self._call(timeout, "remove", key, value)

    def remove_all(self, key: Key, *, timeout: Duration | None = None) -> int:
        """Removes all values of ``key`` at once, and returns how many it had."""
        return self._call(timeout, "remove_all", key)

    def replace_values(self, key: Key, values: Iterable[V], *, timeout: Duration | None = None) -> int:
        """Replaces all values of ``key`` with ``values``. Returns the number of values that the key had
        before.

        The replacement is atomic. Raises TooLarge for over 160 values or 1 MiB, and then changes nothing.
        """
        return self._call(timeout, "replace_values", key, self._copy_iterable(values))

    def size(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of all values. The partitions are counted separately, not atomically."""
        return self._call(timeout, "size", read=read)

    def key_count(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of keys that have values. The partitions are counted separately, not
        atomically.
        """
        return self._call(timeout, "key_count", read=read)

    def clear(self, *, timeout: Duration | None = None) -> None:
        """Removes all values of all keys. The partitions are cleared separately, not atomically."""
        return self._call(timeout, "clear")

    def items(
        self, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[tuple[Key, V]]:
        """Iterates with ``for`` over (key, value) pairs. The values of one key are yielded consecutively, in
        their order. The keys come in no particular order. The pairs are read in pages, as by
        :meth:`values`.
        """
        return self._iterate(timeout, "items", read=read)

    def keys(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[Key]:
        """Iterates with ``for`` over the keys that have values, each once, in no particular order."""
        return self._iterate(timeout, "keys", read=read)

    def watch(
        self, key: Key | None = None, *, prefix: str | bytes | None = None, position: Position | None = None,
        initial: bool = False, previous: bool = True, progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES, timeout: Duration | None = None
    ) -> Watch[V]:
        """Watches the changes from now on: ``with multimap.watch() as events``. Their kinds are:

        - ``put``: the key has one more value, ``event.value``.
        - ``removed``: the key has lost a value, ``event.previous``.
        - ``emptied``: all values of the key were removed at once.
        - ``cleared``: all values of the partition were removed at once.

        The options are those of :meth:`Map.watch`. Without ``previous``, events do not say which value was
        removed.
        """
        return self._iterate(
            timeout, "watch", key, prefix=prefix, position=position, initial=initial, previous=previous,
            progress=progress, buffer_bytes=buffer_bytes
        )


class Group(Handle, Generic[V, M, R]):
    """A group of clients that know each other: for service discovery, and for work among peers.

    ``with client.group("web").join("web-1", {"port": 80}) as membership:`` makes this client a
    member for the duration of the block. All clients see the members and their metadata, and :meth:`watch`
    reports who joins and leaves. If a client dies or cannot reach the cluster, the others see its member
    leave within its session timeout.

    Members receive messages and acknowledge them. :meth:`send` addresses a specific member, :meth:`send_any`
    any one member, and :meth:`send_all` every member. Senders need not be members.

    In Python, ``type=`` is the class of the metadata. ``message_type=`` and ``reply_type=`` are the classes
    of messages and replies.

    These are groups of your programs. A *Raft group* is something else: nodes that replicate a part of all
    data. On the command line, this type is ``quorate client-group``, and ``quorate group`` is about Raft
    groups.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            group = client.group("documented web servers")
            with group.join("web-1", {"port": 8080}) as membership:
                member = group.member("web-1")
                assert (member.metadata, member.token) == ({"port": 8080}, membership.token)
                membership.update({"port": 8081})
                assert [(one.id, one.metadata["port"]) for one in group] == [("web-1", 8081)]
            assert group.member("web-1") is None

    main()
    ```
    """

    def join(
        self, id: Key, metadata: V | None = None, *, grace: Duration | None = None,
        timeout: Duration | None = None
    ) -> Membership[V, M, R]:
        """Joins the group and returns the membership, which is held until it is released or its lease is
        lost.

        ``id`` names the member, and ``metadata`` is a value of at most 64 KiB that all clients see. If
        another client is the member ``id``, the call waits until that client leaves. So a program that was
        killed can be restarted with its id at once, and joins when its previous session has ended.

        ``grace``: if the lease is lost, the member stays in the group for this many seconds, marked as lost.
        If it joins again meanwhile, it gets the messages that wait for it. Without ``grace`` it leaves at
        once.

        If the call is cancelled, its member is removed within a second. While a quota is reached or a disk is
        full, only a lost member can join, and its metadata must not grow.
        """
        return self._obtain(timeout, "join", id, metadata, grace=grace)

    def try_join(
        self, id: Key, metadata: V | None = None, *, grace: Duration | None = None,
        timeout: Duration | None = None
    ) -> Membership[V, M, R] | None:
        """Like :meth:`join`, but returns None if another client is the member ``id``."""
        return self._obtain(timeout, "try_join", id, metadata, grace=grace)

    def register(
        self, id: Key, metadata: V | None = None, *, grace: Duration | None = None,
        timeout: Duration | None = None
    ) -> Entering[Registration[V, M, R]]:
        """Keeps this client a member for the duration of a block: ``with group.register("web-1",
        address):``. The block begins once the member has joined, as with :meth:`join`. The member leaves
        when the block ends.

        If the lease is lost or the group is deleted, the block continues, and the client joins again with the
        latest metadata. Another client may take the id first, so the block does not exclude others as a lock
        does. If the client is closed or loses the right to write, the block and the registration's calls
        raise that error.
        """
        return self._enter(timeout, "register", id, metadata, grace=grace)

    def cached(self, *, timeout: Duration | None = None) -> Entering[CachedMap[Member[V]]]:
        """Caches the members in this process, by id: ``with group.cached() as members:``. Like
        :meth:`members`, it includes lost members during their grace period. Otherwise it works like
        :meth:`Map.cached`.
        """
        return self._enter(timeout, "cached")

    def member(
        self, id: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Member[V] | None:
        """Returns a member, or None if there is none with that id."""
        return self._call(timeout, "member", id, read=read)

    def members(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[Member[V]]:
        """Iterates over the members by id, with ``for``. Each page of up to 1,000 members and 256 KiB
        is read atomically.
        """
        return self._iterate(timeout, "members", read=read)

    def __iter__(self) -> Items[Member[V]]:
        """Like :meth:`members`."""
        return self._iterate(None, "__aiter__")

    def forget(self, id: Key, *, timeout: Duration | None = None) -> bool:
        """Removes a lost member before its grace period ends. Returns False if the member is not lost, or if
        there is no such member.
        """
        return self._call(timeout, "forget", id)

    def send(self, id: Key, value: M, *, timeout: Duration | None = None) -> Reply[R] | None:
        """Sends a message of at most 64 KiB to a member, and waits until the member acknowledges it. Returns
        None if there is no such member, or if it leaves before acknowledging.

        A member receives its messages from :meth:`Membership.receive` in the order in which they were sent.
        If this call is cancelled or the sender's lease is lost, the message is dropped, unless the member has
        already received it.
        """
        return self._call(timeout, "send", id, value)

    def send_any(self, value: M, *, timeout: Duration | None = None) -> Reply[R]:
        """Sends a message to any one member, and waits until a member acknowledges it. The message goes to
        the member that has waited longest. If that member leaves without acknowledging, it goes to another
        member. If the group has no members, the call waits for one.
        """
        return self._call(timeout, "send_any", value)

    def send_all(self, value: M, *, timeout: Duration | None = None) -> list[Reply[R]]:
        """Sends a message to every member that is not lost, and waits until each has acknowledged it or
        left. Returns the replies. Each member gets a separate message, and 200 messages are sent at a
        time. So two concurrent calls may reach the members in different orders.
        """
        return self._call(timeout, "send_all", value)

    def watch(
        self, *, position: Position | None = None, initial: bool = False, progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES, timeout: Duration | None = None
    ) -> Watch:
        """Watches the changes from now on: ``with group.watch() as events``. An event's key is the member's
        id, and its value the :class:`Member`. The kinds are ``joined``, ``updated`` (the member has new
        metadata), ``lost`` (its session ended and its grace period began) and ``left``. The options are
        those of :meth:`Map.watch`.
        """
        return self._iterate(
            timeout, "watch", position=position, initial=initial, progress=progress,
            buffer_bytes=buffer_bytes
        )


class SortedMap(Map[V], SortedMapOf[V]):
    """A map whose entries are sorted by key. Int keys come first, then bytes, then strs. Strs are sorted by
    code point. A sorted map has all methods of :class:`Map`. It can also find a key's neighbours, a range
    of keys, and the first and last entries.

    A sorted map has one partition by default, so that each call sees and changes one consistent state:
    :meth:`first`, :meth:`pop_first` and :meth:`append` are atomic, and cost the same for ten entries and for
    a million. In return, one Raft group carries the whole load. With ``partitions`` (1 to 1,024), given when
    the map is created, keys are spread over many groups by their hash. Calls about one key then scale as in a
    map, but a call that depends on the order of keys asks each partition separately, and is not atomic.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            jobs = client.sorted_map("documented schedule")
            jobs.clear()
            jobs.put("2026-03-01 backup", "weekly")
            jobs.put("2026-02-01 report", "monthly")
            assert jobs.first() == ("2026-02-01 report", "monthly")
            assert jobs.higher("2026-02-15") == ("2026-03-01 backup", "weekly")
            assert [key for key, _ in jobs.prefix("2026-03")] == ["2026-03-01 backup"]
            assert jobs.pop_first() == ("2026-02-01 report", "monthly")

    main()
    ```
    """

    def first(
        self, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> tuple[Key, V] | None:
        """Returns the first key and its value, or None if the map is empty."""
        return self._call(timeout, "first", read=read)

    def last(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> tuple[Key, V] | None:
        """Returns the last key and its value, or None if the map is empty."""
        return self._call(timeout, "last", read=read)

    def floor(
        self, key: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> tuple[Key, V] | None:
        """Returns the entry with the greatest key that is at most ``key``, or None if there is none."""
        return self._call(timeout, "floor", key, read=read)

    def ceiling(
        self, key: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> tuple[Key, V] | None:
        """Returns the entry with the smallest key that is at least ``key``, or None if there is none."""
        return self._call(timeout, "ceiling", key, read=read)

    def lower(
        self, key: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> tuple[Key, V] | None:
        """Returns the last entry before ``key``, or None."""
        return self._call(timeout, "lower", key, read=read)

    def higher(
        self, key: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> tuple[Key, V] | None:
        """Returns the first entry after ``key``, or None."""
        return self._call(timeout, "higher", key, read=read)

    def pop_first(self, *, timeout: Duration | None = None) -> tuple[Key, V] | None:
        """Removes the first entry and returns its key and value, or None if the map is empty. A call that is
        cancelled, or fails without an outcome, may have removed the entry. With several partitions, the
        call is not atomic: another client may add a smaller key while it runs.
        """
        return self._call(timeout, "pop_first")

    def pop_last(self, *, timeout: Duration | None = None) -> tuple[Key, V] | None:
        """Removes the last entry and returns it; see :meth:`pop_first`."""
        return self._call(timeout, "pop_last")

    def append(
        self, prefix: str | bytes, value: V, *, ttl: Duration | None = None, session: bool = False,
        timeout: Duration | None = None
    ) -> Key:
        """Adds an entry with a new key, and returns the key. The key is ``prefix`` followed by a 16-digit
        number, as in ``job-0000000000000042``. Numbers only grow and are never reused, so the entries with
        one prefix are sorted in the order in which they were appended. Some numbers may be skipped.

        ``ttl`` and ``session`` are as in :meth:`put`. If the call is cancelled, an entry that it created with
        ``session`` is removed again. With several partitions, the entries of concurrent calls may become
        visible in a different order than their numbers.
        """
        return self._call(timeout, "append", prefix, value, ttl=ttl, session=session)

    def range(
        self, start: Key | None = None, end: Key | None = None, *, limit: int | None = None,
        reverse: bool = False, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[tuple[Key, V]]:
        """Iterates over keys and values from ``start`` to before ``end``, in order, with ``for``. A bound of
        None leaves that side open. ``limit`` is the maximum number of entries to return. ``reverse``
        iterates from the last entry backwards.

        Entries are read in pages of up to 1,000 entries and 256 KiB, and each page is read atomically.
        :meth:`pages` yields the pages with their positions. An entry that exists during the whole iteration
        is yielded exactly once. Raises Deleted if the map is deleted meanwhile.
        """
        return self._iterate(timeout, "range", start, end, limit=limit, reverse=reverse, read=read)

    def prefix(
        self, prefix: str | bytes, *, limit: int | None = None, reverse: bool = False,
        read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[tuple[Key, V]]:
        """Iterates like :meth:`range` over the entries whose keys begin with ``prefix``. Only keys of the
        same type as ``prefix``, str or bytes, match.
        """
        return self._iterate(timeout, "prefix", prefix, limit=limit, reverse=reverse, read=read)

    def pages(
        self, start: Key | None = None, end: Key | None = None, *, prefix: str | bytes | None = None,
        limit: int | None = None, reverse: bool = False, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> Items[Page[tuple[Key, V]]]:
        """Iterates over the pages of a range, or of a prefix. Each page has ``items`` and a ``position``.
        The page reflects all changes of every partition up to that position, and no later change. An
        empty range has one page.
        """
        return self._iterate(
            timeout, "pages", start, end, prefix=prefix, limit=limit, reverse=reverse, read=read
        )

    def items(
        self, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[tuple[Key, V]]:
        """Iterates over all keys and values in order; see :meth:`range`."""
        return self._iterate(timeout, "items", read=read)

    def keys(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[Key]:
        """Iterates over the keys in order; see :meth:`range`."""
        return self._iterate(timeout, "keys", read=read)

    def values(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[V]:
        """Iterates over the values in the order of their keys; see :meth:`range`."""
        return self._iterate(timeout, "values", read=read)

    def count(
        self, start: Key | None = None, end: Key | None = None, *, prefix: str | bytes | None = None,
        read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> int:
        """Returns the number of entries in a range, or with a prefix. The call reads all their keys, in pages
        as :meth:`range` does. To count all entries without reading them, use :meth:`size`.
        """
        return self._call(timeout, "count", start, end, prefix=prefix, read=read)

    def remove_range(
        self, start: Key | None = None, end: Key | None = None, *, prefix: str | bytes | None = None,
        timeout: Duration | None = None
    ) -> int:
        """Removes the entries from ``start`` to before ``end``, or those with a prefix. Returns how many it
        removed. Raises ValueError if no argument is given; use :meth:`clear` to remove everything.

        The entries are removed one by one, so other clients may see the range partly removed. An entry that
        is added meanwhile may stay. If the call fails or is cancelled, some entries may have been removed.
        The key space, ``client.kv``, removes a range atomically.
        """
        return self._call(timeout, "remove_range", start, end, prefix=prefix)


class SortedSet(Set):
    """A set whose elements are sorted. Ints come first, then bytes, then strs. Strs are sorted by code point.
    A sorted set has all methods of :class:`Set`. It can also find an element's neighbours, a range of
    elements, and the first and last elements.

    Like a sorted map, it has one partition by default, so that each call sees and changes one consistent
    state. With ``partitions`` (1 to 1,024), given when the set is created, elements are spread over many
    groups; see :class:`SortedMap`.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            ports = client.sorted_set("documented ports")
            ports.clear()
            ports.add_all([7402, 7400, 7401])
            assert ports.first() == 7400
            assert ports.higher(7400) == 7401
            assert [port for port in ports.range(reverse=True, limit=2)] == [7402, 7401]
            assert ports.pop_last() == 7402

    main()
    ```
    """

    def first(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Key | None:
        """Returns the first element, or None if the set is empty."""
        return self._call(timeout, "first", read=read)

    def last(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Key | None:
        """Returns the last element, or None if the set is empty."""
        return self._call(timeout, "last", read=read)

    def floor(
        self, element: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Key | None:
        """Returns the greatest element that is at most ``element``, or None if there is none."""
        return self._call(timeout, "floor", element, read=read)

    def ceiling(
        self, element: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Key | None:
        """Returns the smallest element that is at least ``element``, or None if there is none."""
        return self._call(timeout, "ceiling", element, read=read)

    def lower(
        self, element: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Key | None:
        """Returns the last element before ``element``, or None."""
        return self._call(timeout, "lower", element, read=read)

    def higher(
        self, element: Key, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Key | None:
        """Returns the first element after ``element``, or None."""
        return self._call(timeout, "higher", element, read=read)

    def pop_first(self, *, timeout: Duration | None = None) -> Key | None:
        """Removes the first element and returns it, or None if the set is empty. A call that is cancelled, or
        fails without an outcome, may have removed the element. With several partitions, the call is not
        atomic: another client may add a smaller element while it runs.
        """
        return self._call(timeout, "pop_first")

    def pop_last(self, *, timeout: Duration | None = None) -> Key | None:
        """Removes the last element and returns it; see :meth:`pop_first`."""
        return self._call(timeout, "pop_last")

    def append(
        self, prefix: str | bytes, *, ttl: Duration | None = None, timeout: Duration | None = None
    ) -> Key:
        """Adds a new element and returns it. The element is ``prefix`` followed by a 16-digit number. Numbers
        only grow and are never reused; see :meth:`SortedMap.append`.
        """
        return self._call(timeout, "append", prefix, ttl=ttl)

    def range(
        self, start: Key | None = None, end: Key | None = None, *, limit: int | None = None,
        reverse: bool = False, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[Key]:
        """Iterates over the elements from ``start`` to before ``end``, in order, with ``for``. A bound
        of None leaves that side open. ``limit`` is the maximum number of elements to return. ``reverse``
        iterates from the last element backwards.

        Elements are read in pages of up to 1,000, and each page is read atomically. :meth:`pages` yields the
        pages with their positions. An element that exists during the whole iteration is yielded exactly once.
        Raises Deleted if the set is deleted meanwhile.
        """
        return self._iterate(timeout, "range", start, end, limit=limit, reverse=reverse, read=read)

    def prefix(
        self, prefix: str | bytes, *, limit: int | None = None, reverse: bool = False,
        read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[Key]:
        """Iterates like :meth:`range` over the elements that begin with ``prefix``. Only elements of the same
        type as ``prefix``, str or bytes, match.
        """
        return self._iterate(timeout, "prefix", prefix, limit=limit, reverse=reverse, read=read)

    def pages(
        self, start: Key | None = None, end: Key | None = None, *, prefix: str | bytes | None = None,
        limit: int | None = None, reverse: bool = False, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> Items[Page[Key]]:
        """Iterates over the pages of a range, or of a prefix. Each page has ``items`` and a ``position``.
        The page reflects all changes of every partition up to that position, and no later change. An
        empty range has one page.
        """
        return self._iterate(
            timeout, "pages", start, end, prefix=prefix, limit=limit, reverse=reverse, read=read
        )

    def elements(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[Key]:
        """Iterates over all elements in order; see :meth:`range`."""
        return self._iterate(timeout, "elements", read=read)

    def count(
        self, start: Key | None = None, end: Key | None = None, *, prefix: str | bytes | None = None,
        read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> int:
        """Returns the number of elements in a range, or with a prefix. The call reads all those elements, in
        pages as :meth:`range` does. To count all elements without reading them, use :meth:`size`.
        """
        return self._call(timeout, "count", start, end, prefix=prefix, read=read)

    def remove_range(
        self, start: Key | None = None, end: Key | None = None, *, prefix: str | bytes | None = None,
        timeout: Duration | None = None
    ) -> int:
        """Removes the elements from ``start`` to before ``end``, or those with a prefix. Returns how many it
        removed. Raises ValueError if no argument is given; use :meth:`clear` to remove everything.

        Up to 200 elements of a partition disappear atomically, and a larger range is removed in batches. An
        element that is added meanwhile may stay. If the call fails or is cancelled, some elements may have
        been removed.
        """
        return self._call(timeout, "remove_range", start, end, prefix=prefix)


class Latch(Handle):
    """A count that clients count down, while others wait until it is 0: "continue when all five have
    started".

    ``count`` sets the initial count if this call creates the latch; the default is 1. Another handle must
    give the same number, or omit it. A latch stays open once its count is 0, until :meth:`reset`.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            started = client.latch("documented start", count=2)
            started.reset()
            assert started.count_down() == 1
            assert started.count_down() == 0
            started.wait()

    main()
    ```
    """

    def count_down(self, n: int = 1, *, timeout: Duration | None = None) -> int:
        """Lowers the count by ``n``, but not below 0, and returns what is left. At 0, all waiting calls
        return.
        """
        return self._call(timeout, "count_down", n)

    def wait(self, *, timeout: Duration | None = None) -> None:
        """Waits until the count is 0.

        Raises SessionLost if the lease is lost while waiting, and Overloaded if too many calls wait. If the
        call is cancelled, its waiter is removed within a second.
        """
        return self._call(timeout, "wait")

    def count(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the count."""
        return self._call(timeout, "count", read=read)

    def configure(self, *, count: int, timeout: Duration | None = None) -> None:
        """Changes the initial count, which :meth:`reset` restores. A latch that was counted down or reset
        keeps its current count until the next reset.

        Handles that were opened with the new count, or with an earlier count, keep working.
        """
        return self._call(timeout, "configure", count=count)

    def reset(self, count: int | None = None, *, timeout: Duration | None = None) -> None:
        """Sets the count, by default to the initial count. Waiting calls keep waiting, unless the new count
        is 0.
        """
        return self._call(timeout, "reset", count)


class Barrier(Handle):
    """A barrier at which a fixed number of parties wait for each other. Each call is a party, even if several
    come from one client.

    :meth:`wait` returns once ``parties`` calls wait, and the barrier then starts over for later calls.
    :meth:`enter` and ``leave`` are for work in rounds: all parties begin together, and no party continues
    until all have finished.

    ``parties`` sets the number of parties if this call creates the barrier; the default is 2. Another handle
    must give the same number, or omit it. :meth:`configure` changes the number.

    If the session of a client ends while it waits, the others would wait in vain. So the barrier is then
    *broken*: all waiting calls raise BrokenBarrier, and so do later ones until :meth:`reset`. A cancelled
    call breaks nothing. Rounds are never broken: a party that is lost counts as having left.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            barrier = client.barrier("documented meeting", parties=1)
            assert barrier.wait() == 0
            with barrier.enter() as round:
                print("all have begun", round.token)
            print("all have finished")

    main()
    ```
    """

    def wait(self, *, timeout: Duration | None = None) -> int:
        """Waits until all parties are waiting, and returns this call's arrival number: 0 for the first party,
        and ``parties - 1`` for the last. Use the number to pick one party for work that must be done only
        once.

        Raises BrokenBarrier, SessionLost if the lease is lost while waiting, and Overloaded if too many calls
        wait. A cancelled call stops counting as a party within a second.
        """
        return self._call(timeout, "wait")

    def enter(self, *, timeout: Duration | None = None) -> Round:
        """Waits until all parties have entered, and returns this client's part in the round.

        While a round is in progress, further calls wait for the next round. Raises the same errors as
        :meth:`wait`, except BrokenBarrier. If the call is cancelled, its party is removed within a second.
        """
        return self._obtain(timeout, "enter")

    def configure(self, *, parties: int, timeout: Duration | None = None) -> None:
        """Changes the number of parties for all clients. If at least that many calls are waiting, they all
        return. A round that has begun keeps its parties.

        Handles that were opened with the new number, or with an earlier number, keep working.
        """
        return self._call(timeout, "configure", parties=parties)

    def abort(self, *, timeout: Duration | None = None) -> None:
        """Breaks the barrier: all calls of :meth:`wait` raise BrokenBarrier until :meth:`reset`."""
        return self._call(timeout, "abort")

    def reset(self, *, timeout: Duration | None = None) -> None:
        """Repairs the barrier. Calls that are waiting raise BrokenBarrier."""
        return self._call(timeout, "reset")

    def parties(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int | None:
        """Returns how many parties the barrier needs, or None if it does not exist."""
        return self._call(timeout, "parties", read=read)

    def waiting(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of calls of :meth:`wait` that are currently waiting."""
        return self._call(timeout, "waiting", read=read)

    def broken(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> bool:
        """Returns whether the barrier is broken."""
        return self._call(timeout, "broken", read=read)


class IdGenerator(Handle):
    """Generates numbers that no other call ever gets, in any session and after any restart: 1, 2, 3, … If the
    generator is deleted, a new generator with the same name continues after these numbers.

    The handle fetches ``block`` ids at once, by default 1,000, and :meth:`next` returns most of them without
    waiting for the cluster. So reuse the handle. If you discard it, the ids that it has fetched but not
    returned are lost. Ids from different clients are not in the order of the calls. ``block=1`` gives ids
    without gaps, in the order of the calls.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            orders = client.id_generator("documented orders")
            first, second = orders.next(), orders.next()
            assert second == first + 1
            assert len(orders.take(500)) == 500

    main()
    ```
    """

    def next(self, *, timeout: Duration | None = None) -> int:
        """Returns an id that no other call gets.

        When half of a block is used up, one call fetches the next block, so that other threads need not wait.
        If the call is cancelled, its id is not used.
        """
        return self._call(timeout, "next")

    def take(self, count: int, *, timeout: Duration | None = None) -> range:
        """Returns ``count`` consecutive ids. They are higher than the ids of all calls that ended before.
        However, a later :meth:`next` may still return a lower id from a block that its client has already
        fetched. Always waits for the cluster.
        """
        return self._call(timeout, "take", count)

    def last(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the highest id that any client has taken, or 0 if there is none. Clients may not have used
        it yet.
        """
        return self._call(timeout, "last", read=read)


class RateLimit(Handle):
    """Limits how often calls pass for each key, among all clients.

    A key regains ``rate`` in ``per`` seconds, evenly, and saves up at most ``burst``, which is ``rate`` by
    default. So in any time t, calls with a total cost of at most ``burst + rate * t / per`` pass for a key,
    also across restarts and failovers. A call that is refused, or cancelled while it waits, uses nothing up.

    The rate belongs to the handle, so a deploy can change it. Handles with different rates share a key's
    time: a call uses up ``cost / rate`` of its own ``per``. No handle exceeds its own limit, and the calls of
    a slow handle delay those of a fast one.

    Keys are str, bytes or int, like those of a map. A key takes no space once it has its whole burst again. A
    rate limit has 16 partitions by default. When you create it, ``partitions`` sets another count (1 to
    1,024), and ``pinned`` gives it a single partition.

    A full disk or quota refuses calls only if the limit needs more than a minute to regain its burst.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            tokens = client.rate_limit("documented tokens", rate=5000, per=86_400)
            tokens.reset("acme")
            tokens.acquire("acme", cost=4000)
            decision = tokens.try_acquire("acme", cost=4000)
            assert not decision and decision.retry_after > 3600

    main()
    ```
    """

    def acquire(self, key: Key, *, cost: int = 1, timeout: Duration | None = None) -> None:
        """Waits until ``cost`` may pass for ``key``, and uses it up. The calls for a key pass in the order of
        their arrival, so small costs do not starve a large one.

        Raises ValueError if ``cost`` exceeds the burst, SessionLost if the lease is lost while waiting, and
        Overloaded if too many calls wait. A call that is cancelled just as it passes still counts.
        """
        return self._call(timeout, "acquire", key, cost=cost)

    def try_acquire(self, key: Key, *, cost: int = 1, timeout: Duration | None = None) -> RateDecision:
        """Uses up ``cost`` if it may pass for ``key`` now, and returns the decision. It does not overtake
        calls that wait. Raises ValueError if ``cost`` exceeds the burst.
        """
        return self._call(timeout, "try_acquire", key, cost=cost)

    def reset(self, key: Key, *, timeout: Duration | None = None) -> None:
        """Gives ``key`` its whole burst again. Calls that wait use it first."""
        return self._call(timeout, "reset", key)

    def size(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of keys in use. A key counts for up to a second after it has regained its burst.
        The partitions are counted separately, not atomically.
        """
        return self._call(timeout, "size", read=read)


class Log(Handle, Generic[V]):
    """An append-only sequence of entries, which all clients can read any number of times.

    An entry has an index, from 0, which never changes. Indexes are consecutive, but skip ahead after a
    restore, and continue after the log is deleted. :meth:`read` reads the existing entries, and
    :meth:`tail` also follows new entries. :meth:`consume` follows the log as a named consumer, whose position
    the cluster remembers. After a restart of the program, or of the whole cluster, the consumer resumes where
    it stopped.

    A log grows until it is trimmed: :meth:`retain` limits the number, the size or the age of the entries, and
    :meth:`trim` removes the oldest entries. Neither waits for slow consumers. A consumer that has missed
    entries raises :class:`EntriesMissed` with the number of missed entries. The consumer can then continue.

    A log accepts the same values as a map. Every call waits for the cluster and raises ``QuorateError`` if
    that fails. ``read`` sets the consistency level of a read; the default is the handle's.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            log = client.log("documented log")
            first = log.append("door opened")
            log.append_many(["light on", "light off"])
            assert [entry.value for entry in log.read(first + 1)] == ["light on", "light off"]
            for entry in log.consume("auditor"):
                print(entry.index, entry.value)
                if entry.value == "light off":
                    break
            log.save("auditor", entry.index + 1)
            log.retain(entries=1000, age=86_400)

    main()
    ```
    """

    def append(self, value: V, *, timeout: Duration | None = None) -> int:
        """Appends an entry and returns its index."""
        return self._call(timeout, "append", value)

    def append_many(self, values: Iterable[V], *, timeout: Duration | None = None) -> list[int]:
        """Appends the entries in order and returns their indexes. The entries are sent in commands of up to
        200 entries and 1 MiB. Each command is atomic, and its entries get consecutive indexes.
        """
        return self._call(timeout, "append_many", self._copy_iterable(values))

    def get(
        self, index: int, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> LogEntry[V] | None:
        """Returns the entry at ``index``, or None if it was removed or has not been appended yet."""
        return self._call(timeout, "get", index, read=read)

    def read(
        self, from_: int = 0, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[LogEntry[V]]:
        """Iterates over the entries from the index ``from_`` to the end, with ``for``. If the entry at
        ``from_`` was removed, iteration begins with the oldest remaining entry. Raises EntriesMissed if
        unread entries are removed during the iteration, and Deleted if the log is deleted and written
        again.
        """
        return self._iterate(timeout, "read", from_, read=read)

    def tail(self, from_: int | None = None, *, timeout: Duration | None = None) -> Items[LogEntry[V]]:
        """Iterates over the entries like :meth:`read`, and then waits for new entries as they are appended.
        Raises EntriesMissed if entries are removed before they are read, and Compacted if the cluster is
        restored from a backup. Raises Deleted if the log is deleted; that error may come only when the
        log is written again. In Python, iterating after Deleted reads the new log from its start.

        If ``from_`` is None, it yields the entries from this call on. In Python, that holds however late the
        loop begins. It may also yield an entry that another client appended shortly before the call.
        """
        return self._iterate(timeout, "tail", from_)

    def consume(
        self, consumer: str, from_: int = 0, *, timeout: Duration | None = None
    ) -> Items[LogEntry[V]]:
        """Follows the log like :meth:`tail`, starting at a consumer's saved position. A new consumer starts
        at ``from_``.

        Asking for the next entry marks the previous entry as done. The position is saved whenever the
        consumer has read everything, and after every 100 entries. So a restarted consumer may get up to 100
        entries again; :meth:`save` saves an exact position. Run only one consumer with a given name at a
        time, for example under a lock. Two consumers with the same name both get every entry.

        In Python, threads or threads may share the iterator. The saved position does not move past an entry
        until the thread or thread that received the entry asks for another.

        Raises EntriesMissed once if entries were removed unread. Iterate again to continue after them. If the
        cluster is restored from a backup, the consumer resumes at the position that was saved there.
        """
        return self._iterate(timeout, "consume", consumer, from_)

    def save(self, consumer: str, next: int, *, back: bool = False, timeout: Duration | None = None) -> None:
        """Saves a consumer's position: the index of the next entry that it wants. An index below the saved
        position is ignored, unless ``back`` is true. With ``back``, the consumer gets entries again. Stop
        the consumer first, or it overwrites this position.
        """
        return self._call(timeout, "save", consumer, next, back=back)

    def saved(
        self, consumer: str, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> int | None:
        """Returns the saved position of a consumer, or None if there is no such consumer."""
        return self._call(timeout, "saved", consumer, read=read)

    def consumers(
        self, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[tuple[str, int]]:
        """Iterates over the names of all consumers and their saved positions, with ``for``."""
        return self._iterate(timeout, "consumers", read=read)

    def forget(self, consumer: str, *, timeout: Duration | None = None) -> bool:
        """Removes a consumer. Returns False if there is none of this name."""
        return self._call(timeout, "forget", consumer)

    def trim(self, before: int, *, timeout: Duration | None = None) -> None:
        """Removes all entries before an index."""
        return self._call(timeout, "trim", before)

    def clear(self, *, timeout: Duration | None = None) -> None:
        """Removes all entries. Indexes keep growing, and consumers keep their positions."""
        return self._call(timeout, "clear")

    def retain(
        self, *, entries: int | None = KEEP, size: int | None = KEEP, age: Duration | None = KEEP,
        timeout: Duration | None = None
    ) -> None:
        """Changes the log's retention limits: the number of entries, the total size of their values in
        bytes, and their age in seconds. A limit that the call does not name stays as it is, and None
        removes one. The oldest entries are removed when any limit is exceeded. Size and age may be
        exceeded by 3 % for a while, and the size limit never removes the newest entry.
        """
        return self._call(timeout, "retain", entries=entries, size=size, age=age)

    def info(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> LogInfo:
        """Returns where the log begins and ends, its size and its limits."""
        return self._call(timeout, "info", read=read)

    def size(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of entries."""
        return self._call(timeout, "size", read=read)

    def distance(self, start: int, end: int, *, timeout: Duration | None = None) -> int:
        """Returns how many entries, also removed ones, have an index from ``start`` to before ``end``. Use it
        instead of subtracting indexes, which can have gaps.
        """
        return self._call(timeout, "distance", start, end)

    def watch(
        self, *, position: Position | None = None, initial: bool = False, progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES, timeout: Duration | None = None
    ) -> Watch[V]:
        """Watches the changes from now on: ``with log.watch() as events``. Each appended entry is a ``put``
        event, whose key is the entry's index. A ``trimmed`` event means that the entries before the
        event's key are removed. The options are those of :meth:`Map.watch`.
        """
        return self._iterate(
            timeout, "watch", position=position, initial=initial, progress=progress,
            buffer_bytes=buffer_bytes
        )


class Machine(Handle):
    """A replicated state machine of your own class; see :class:`StateMachine`.

    ``kind`` is the class or its name. A plain name means version 1; ``"Seats:2"`` selects version 2. The
    nodes must have loaded the class: ``quorate serve --machine MODULE``. The first command creates the
    machine. If ``kind`` has a higher version than the machine, the first command upgrades it, provided that
    all nodes have loaded that version. Without ``kind``, calls use the machine's current class and version.

    In Python, the handle's ``auto_upgrade=True`` applies to every :meth:`ask`.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    command takes effect exactly once, however often the client has to send it. ``CommandRefused`` has the
    reason that the machine gave. Its subclass ``CallMismatch`` says that the class lacks the method, or that
    the arguments do not fit. ``read`` sets the consistency level of a query; the default is the handle's.
    """

    @overload
    def call(
        self, command: Callable[Concatenate[Any, P], Returned], /, *arguments: P.args, **keywords: P.kwargs
    ) -> Returned: ...
    @overload
    def call(
        self, command: Callable[..., Returned], /, *arguments: Any, timeout: Duration, **keywords: Any
    ) -> Returned: ...
    @overload
    def call(
        self, command: str, /, *arguments: codec.Value, timeout: Duration | None = None,
        **keywords: codec.Value
    ) -> Any: ...
    def call(
        self, command: Callable[..., Any] | str, /, *arguments: codec.Value,
        timeout: Duration | None = OMITTED, **keywords: Any
    ) -> Any:
        """Runs the command with this name, and returns its result.

        In Python, pass the method itself, as in ``call(Seats.reserve, "A1", who="ann")``. Type checkers then
        check the arguments, and the result has its annotated type. With a name, the result is plain. An
        argument or result that would not come back equal is refused, and the call changes nothing.
        """
        return self._call_machine(timeout, "call", command, *arguments, **keywords)

    @overload
    def ask(
        self, query: Callable[Concatenate[Any, P], Returned], /, *arguments: P.args, **keywords: P.kwargs
    ) -> Returned: ...
    @overload
    def ask(
        self, query: Callable[..., Returned], /, *arguments: Any, timeout: Duration, **keywords: Any
    ) -> Returned: ...
    @overload
    def ask(
        self, query: Callable[..., Returned], /, *arguments: Any, read: ReadLevel,
        timeout: Duration | None = None, **keywords: Any
    ) -> Returned: ...
    @overload
    def ask(
        self, query: str, /, *arguments: codec.Value, read: ReadLevel | None = None,
        auto_upgrade: bool = False, timeout: Duration | None = None, **keywords: codec.Value
    ) -> Any: ...
    def ask(
        self, query: Callable[..., Any] | str, /, *arguments: codec.Value, read: ReadLevel | None = OMITTED,
        auto_upgrade: bool = False, timeout: Duration | None = OMITTED, **keywords: Any
    ) -> Any:
        """Returns the result of the query with this name. Before the machine's first command, the query runs
        on empty tables; without ``kind``, the result is then None. Raises UpgradeNeeded if the machine
        runs an older version than ``kind``. With ``auto_upgrade``, the call upgrades the machine instead
        of raising, which needs the right to write.

        In Python, pass the method itself, as for :meth:`call`. If it has a parameter with the name of an
        option, such as ``read``, it gets that keyword.
        """
        return self._call_machine(
            timeout, "ask", query, *arguments, read=read, auto_upgrade=auto_upgrade, **keywords
        )

    def upgrade(self, *, timeout: Duration | None = None) -> int:
        """Converts the machine to the version of ``kind``, as the handle's next command would. Returns the
        version that the machine runs now, which may be later than ``kind``.
        """
        return self._call(timeout, "upgrade")

    def version(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the version that the machine runs, or 0 before its first command."""
        return self._call(timeout, "version", read=read)

    def failed(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[FailedCall]:
        """Iterates over the timers and hooks that have failed, the oldest first. Like :meth:`retry` and
        :meth:`drop`, it needs the right ``admin``.
        """
        return self._iterate(timeout, "failed", read=read)

    def retry(self, id: int, *, timeout: Duration | None = None) -> bool:
        """Upgrades the machine to the version of ``kind`` if necessary, and then runs a failed timer or hook
        again. Returns False if no failed call has this id. If the call fails again, it stays in the list
        of failed calls, and this method raises its error.
        """
        return self._call(timeout, "retry", id)

    def drop(self, id: int, *, timeout: Duration | None = None) -> bool:
        """Removes a failed timer or hook without running it. Returns False if no failed call has this id."""
        return self._call(timeout, "drop", id)

    def watch(
        self, key: Key | None = None, *, prefix: str | bytes | None = None, position: Position | None = None,
        progress: bool = False, buffer_bytes: int = BUFFER_BYTES, timeout: Duration | None = None
    ) -> Watch:
        """Watches what the machine emits from now on: ``with machine.watch() as events``. All events
        are of the kind ``put``. The options are those of :meth:`Map.watch`.
        """
        return self._iterate(
            timeout, "watch", key, prefix=prefix, position=position, progress=progress,
            buffer_bytes=buffer_bytes
        )


class Tree(Handle, Generic[V]):
    """Nodes by path, such as ``/config/db``, each with a value and any number of children.

    A path has up to 100 names and 1 KiB in UTF-8, with a slash before each name. A name is any text without
    slashes or zero bytes, except ``.`` and ``..``. The root, ``/``, always exists and has no value. A tree
    accepts the same values as a map.

    A node made with ``session=True`` lives as long as this client's session, and cannot have children. With
    ``sequential=True`` the cluster adds a new number to the name. Programs written for ZooKeeper build locks
    and elections from these two options; Quorate has dedicated types for both.

    The whole tree is in one Raft group, so calls take effect one after the other. The cost of a call does not
    depend on the node's depth.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. ``read`` sets the consistency
    level of a read; the default is the handle's.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            tree = client.tree("documented tree")
            tree.clear()
            tree.create("/config/db/port", 5432, recursive=True)
            assert tree.get("/config/db/port") == 5432
            assert [name for name in tree.children("/config")] == ["db"]
            worker = tree.create("/config/worker-", sequential=True, session=True)
            assert worker.startswith("/config/worker-0")  # and a number
            assert tree.remove("/config", recursive=True)

    main()
    ```
    """

    def create(
        self, path: str, value: V | None = None, *, recursive: bool = False, session: bool = False,
        sequential: bool = False, timeout: Duration | None = None
    ) -> str | None:
        """Creates a node and returns its path, or None if it exists.

        - ``recursive`` also creates missing ancestors, with the value None. Otherwise NoParent is raised if
          the parent does not exist.
        - ``session``: the node is removed when this client's session ends. The call raises SessionLost if the
          lease is lost meanwhile. If the call is cancelled, the node is removed again.
        - ``sequential`` adds a number of 16 digits to the path, so that the node is always new. Numbers only
          grow in a tree, and are never used again; some may be skipped.
        """
        return self._call(
            timeout, "create", path, value, recursive=recursive, session=session, sequential=sequential
        )

    def put(self, path: str, value: V, *, recursive: bool = False, timeout: Duration | None = None) -> int:
        """Sets the value of a node, and returns the value's revision. Creates the node if it does not exist.
        ``recursive`` is as for :meth:`create`. An existing node that is bound to a session stays bound to
        it.

        The change is atomic. Creating a node takes two requests: the call first tries to set the node, and
        then creates it. If another client creates the node in between, the call starts over.
        """
        return self._call(timeout, "put", path, value, recursive=recursive)

    @overload
    def get(
        self: Tree[Never], path: str, default: Any = None, *, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> Any: ...
    @overload
    def get(
        self, path: str, default: None = None, *, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> V | None: ...
    @overload
    def get(
        self, path: str, default: D, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> V | D: ...
    def get(
        self, path: str, default: Any = None, *, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> Any:
        """Returns the value of a node, or ``default`` if there is none. Raises Unreadable if the stored bytes
        are not a valid value.
        """
        return self._call(timeout, "get", path, default, read=read)

    def entry(
        self, path: str, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Entry[V] | None:
        """Returns the value of a node with its revisions, or None if there is no such node."""
        return self._call(timeout, "entry", path, read=read)

    def contains(self, path: str, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> bool:
        """Returns whether the node exists."""
        return self._call(timeout, "contains", path, read=read)

    def set(
        self, path: str, value: V, *, revision: int | None = None, timeout: Duration | None = None
    ) -> int | None:
        """Sets the value of an existing node and returns its new revision. If ``revision`` is given, the
        value is set only if it still has that revision. Returns None if nothing was changed. A node that
        is bound to a session stays bound to it. In Python, with ``type=`` and ``revision``, the value
        keeps the stored fields that your class does not declare.
        """
        return self._call(timeout, "set", path, value, revision=revision)

    def remove(
        self, path: str, *, recursive: bool = False, revision: int | None = None,
        timeout: Duration | None = None
    ) -> bool:
        """Removes a node, and returns whether it did. If ``revision`` is given, the node is removed only if
        its value still has that revision.

        ``recursive`` also removes all descendants. Without it, HasChildren is raised if the node has
        children. Up to 150 nodes disappear atomically; a larger subtree is removed in batches, children
        first, so that no node is ever without its parent. If the removal of a large subtree fails or is
        cancelled, some nodes may have been removed.
        """
        return self._call(timeout, "remove", path, recursive=recursive, revision=revision)

    def children(
        self, path: str = "/", *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[str]:
        """Iterates over the names of the direct children of ``path``, in order, with ``for``. Each page
        of up to 1,000 names is read atomically. Yields nothing if the node does not exist.
        """
        return self._iterate(timeout, "children", path, read=read)

    def nodes(
        self, path: str = "/", *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[tuple[str, V]]:
        """Iterates over the paths and values of a node and all nodes below it: each node before its children,
        and children in order. Each page of up to 1,000 nodes and 256 KiB is read atomically.
        """
        return self._iterate(timeout, "nodes", path, read=read)

    def size(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of nodes."""
        return self._call(timeout, "size", read=read)

    def clear(self, *, timeout: Duration | None = None) -> None:
        """Removes all nodes at once."""
        return self._call(timeout, "clear")

    def watch(
        self, path: str = "/", *, position: Position | None = None, initial: bool = False,
        previous: bool = False, progress: bool = False, buffer_bytes: int = BUFFER_BYTES,
        timeout: Duration | None = None
    ) -> Watch[V]:
        """Watches a node and all nodes below it; see :class:`Watch`. An event's key is the path of
        the changed node. Each removed node has an event of its own, except when the whole tree is cleared.

        ``initial`` first lists the existing nodes as ``listed`` events. The other options are those of a
        map's :meth:`~quorate.primitives.handles.watching.KeyedHandle.watch`.
        """
        return self._iterate(
            timeout, "watch", path, position=position, initial=initial, previous=previous, progress=progress,
            buffer_bytes=buffer_bytes
        )


class Kv(Handle, Generic[V]):
    """A key-value store for programs that know etcd. It offers transactions that compare and then write,
    reads at earlier revisions, and leases.

    Keys and values are those of a map, and keys have the order of a sorted map. The whole key space is in one
    Raft group, so all calls take effect one after the other. Each change has a *revision*, a number that only
    grows. Revisions are not consecutive. The changes of a transaction have the same revision.

    Every earlier revision can be read until the history is compacted: with :meth:`compact`, or automatically
    with :meth:`keep_history`. Without either, the history grows with every change. Reading a compacted
    revision raises ``Compacted``, which names the oldest readable revision. The same error is raised for a
    revision from before the key space was created, for example from a deleted key space of the same name.

    Use a map where no transactions or earlier revisions are needed: it spreads its load over many groups.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. ``read`` sets the consistency
    level of a read; the default is the handle's.

    <!-- runnable -->
    ```python
    import quorate.blocking
    from quorate import Check, Get, Put

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            settings = client.kv("documented settings")
            seen = settings.put("mode", "green")
            result = settings.transact(
                [Check("mode", revision=seen)],
                [Put("mode", "blue"), Put("changed by", "ann")],
                [Get("mode")],
            )
            assert result.held
            assert settings.get("mode") == "blue"
            assert settings.get("mode", revision=seen) == "green"

    main()
    ```
    """

    @overload
    def get(
        self: Kv[Never], key: Key, default: Any = None, *, revision: int | None = None,
        read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Any: ...
    @overload
    def get(
        self, key: Key, default: None = None, *, revision: int | None = None, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> V | None: ...
    @overload
    def get(
        self, key: Key, default: D, *, revision: int | None = None, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> V | D: ...
    def get(
        self, key: Key, default: Any = None, *, revision: int | None = None, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> Any:
        """Returns the value of ``key``, or ``default`` if there is no entry. With ``revision``, returns the
        value as it was at that revision. Raises Unreadable if the stored bytes are not a valid value.
        """
        return self._call(timeout, "get", key, default, revision=revision, read=read)

    def entry(
        self, key: Key, *, revision: int | None = None, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> KvEntry[V] | None:
        """Returns the entry of ``key`` with its revisions and its lease, or None. With ``revision``, returns
        the entry as it was at that revision.
        """
        return self._call(timeout, "entry", key, revision=revision, read=read)

    def contains(
        self, key: Key, *, revision: int | None = None, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> bool:
        """Returns whether ``key`` has an entry, or had one at ``revision``."""
        return self._call(timeout, "contains", key, revision=revision, read=read)

    def put(
        self, key: Key, value: V, *, lease: LeaseLike | int | None = None, timeout: Duration | None = None
    ) -> int:
        """Sets the entry and returns its new revision. With ``lease``, a :class:`KvLease` or its number, the
        entry is removed when the lease ends; otherwise it stays. Raises CommandRefused if the lease has
        ended.
        """
        return self._call(timeout, "put", key, value, lease=lease)

    def put_if_absent(
        self, key: Key, value: V, *, lease: LeaseLike | int | None = None, timeout: Duration | None = None
    ) -> bool:
        """Sets the entry if there is none. Returns whether it did."""
        return self._call(timeout, "put_if_absent", key, value, lease=lease)

    def replace(
        self, key: Key, value: V, *, revision: int, lease: LeaseLike | int | None = None,
        timeout: Duration | None = None
    ) -> bool:
        """Sets the entry if it still has ``revision``. Returns whether it did.

        The entry keeps its lease, unless ``lease`` names another, or is 0 for none. In Python, with
        ``type=``, it also keeps the stored fields that your class does not declare. To keep either, the call
        first reads the entry.
        """
        return self._call(timeout, "replace", key, value, revision=revision, lease=lease)

    def remove(self, key: Key, *, revision: int | None = None, timeout: Duration | None = None) -> bool:
        """Removes the entry if there is one, and returns whether it did. With ``revision``, it does so only
        if the entry was last changed at that revision.
        """
        return self._call(timeout, "remove", key, revision=revision)

    def transact(
        self, checks: Iterable[Check], then: Iterable[AnyStep], otherwise: Iterable[AnyStep] = (), *,
        timeout: Duration | None = None
    ) -> TransactionResult:
        """Atomically runs the steps of ``then`` if all ``checks`` hold, and the steps of ``otherwise`` if
        they do not. Without checks it runs ``then``.

        Steps are :class:`Put`, :class:`Remove` and :class:`Get`, and each sees what the earlier ones did. A
        transaction may have up to 128 checks and steps, 1 MiB of values and 8 ranges. It may read up to 1,000
        entries from its ranges. Raises TooLarge beyond these limits, and CommandRefused if a lease has ended.
        Raises Overloaded for a short time after thousands of entries of a range were removed. After any of
        these errors, nothing has changed.

            kv.transact([Check("mode", revision=seen)], [Put("mode", "blue"), Put("by", "ann")])
        """
        return self._call(
            timeout, "transact", self._copy_iterable(checks), self._copy_iterable(then),
            self._copy_iterable(otherwise)
        )

    def range(
        self, start: Key | None = None, end: Key | None = None, *, revision: int | None = None,
        limit: int | None = None, reverse: bool = False, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> Items[tuple[Key, V]]:
        """Iterates over keys and values from ``start`` to before ``end``, in order, with ``for``. A bound of
        None is open. ``limit`` is the maximum number of entries to return. ``reverse`` begins with the
        last entry.

        All entries are shown as they were at one revision: ``revision`` if given, and otherwise the revision
        of the first page. They are read in pages, so Compacted is raised if that revision is compacted
        meanwhile.
        """
        return self._iterate(
            timeout, "range", start, end, revision=revision, limit=limit, reverse=reverse, read=read
        )

    def prefix(
        self, prefix: str | bytes, *, revision: int | None = None, limit: int | None = None,
        reverse: bool = False, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[tuple[Key, V]]:
        """Iterates over the entries whose keys begin with ``prefix`` and have the same type as ``prefix``,
        like :meth:`range`.
        """
        return self._iterate(
            timeout, "prefix", prefix, revision=revision, limit=limit, reverse=reverse, read=read
        )

    def pages(
        self, start: Key | None = None, end: Key | None = None, *, prefix: str | bytes | None = None,
        revision: int | None = None, limit: int | None = None, reverse: bool = False,
        read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[Page[tuple[Key, KvEntry[V]]]]:
        """Iterates over the pages of a range, or of a prefix. Each page has up to 1,000 pairs of key and
        entry, and up to 256 KiB. All pages show the same revision, ``page.position.revision(0)``. An empty
        range has one page.
        """
        return self._iterate(
            timeout, "pages", start, end, prefix=prefix, revision=revision, limit=limit, reverse=reverse,
            read=read
        )

    def items(
        self, *, revision: int | None = None, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[tuple[Key, V]]:
        """Iterates over all keys and values in order; see :meth:`range`."""
        return self._iterate(timeout, "items", revision=revision, read=read)

    def keys(
        self, *, revision: int | None = None, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[Key]:
        """Iterates over the keys in order; see :meth:`range`."""
        return self._iterate(timeout, "keys", revision=revision, read=read)

    def size(
        self, start: Key | None = None, end: Key | None = None, *, prefix: str | bytes | None = None,
        revision: int | None = None, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> int:
        """Counts the entries: all of them, those in a range, or those with a prefix. With ``revision``,
        counts them as they were at that revision.
        """
        return self._call(timeout, "size", start, end, prefix=prefix, revision=revision, read=read)

    def remove_range(
        self, start: Key | None = None, end: Key | None = None, *, prefix: str | bytes | None = None,
        timeout: Duration | None = None
    ) -> bool:
        """Removes the entries from ``start`` to before ``end``, or those with a prefix, atomically, however
        many there are. Returns whether there were any. Raises ValueError without an argument: see
        :meth:`clear`.

        If at most eight entries are removed, watches get one event for each. Otherwise they get a single
        ``range_removed`` event.
        """
        return self._call(timeout, "remove_range", start, end, prefix=prefix)

    def clear(self, *, timeout: Duration | None = None) -> None:
        """Removes all entries atomically. Earlier revisions can still be read."""
        return self._call(timeout, "clear")

    def grant(self, ttl: Duration | None = None, *, timeout: Duration | None = None) -> KvLease:
        """Returns a new lease. Entries that are put with the lease are removed when it ends. Without ``ttl``,
        the lease lasts as long as this client's session; otherwise it ends ``ttl`` seconds after the last
        :meth:`KvLease.renew`.

            with kv.grant() as lease:
                kv.put("servers/a", "10.0.0.1:80", lease=lease)
                ...

        If a call without ``ttl`` is cancelled, its lease is removed. Raises SessionLost if the session is
        lost meanwhile.
        """
        return self._obtain(timeout, "grant", ttl)

    def lease(self, number: int) -> KvLease:
        """Returns a handle for the existing lease with that number. The lease may have been granted to any
        client. Does no I/O.
        """
        return self._open("lease", number)

    def leases(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[int]:
        """Iterates over the numbers of all leases, oldest first."""
        return self._iterate(timeout, "leases", read=read)

    def compact(self, revision: int, *, timeout: Duration | None = None) -> None:
        """Discards the history before ``revision``. Earlier revisions can no longer be read, and no watch
        can begin there. Does nothing if that history is already discarded. Raises CommandRefused if
        ``revision`` is in the future.
        """
        return self._call(timeout, "compact", revision)

    def keep_history(self, seconds: Duration | None, *, timeout: Duration | None = None) -> None:
        """Sets for how many seconds earlier revisions are kept. The key space then compacts older revisions
        automatically, with a short delay. With None, only :meth:`compact` removes revisions.
        """
        return self._call(timeout, "keep_history", seconds)

    def history(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> KvHistory:
        """Returns which revisions can be read."""
        return self._call(timeout, "history", read=read)

    def watch(
        self, key: Key | None = None, *, prefix: str | bytes | None = None, revision: int | None = None,
        position: Position | None = None, initial: bool = False, previous: bool = False,
        progress: bool = False, buffer_bytes: int = BUFFER_BYTES, timeout: Duration | None = None
    ) -> Watch[V]:
        """Watches the changes from now on; see :class:`Watch`.

        With ``revision``, the watch begins after that revision, for example after the revision of your last
        read. 0 begins with the first change. Raises Compacted if the history begins later or the key space no
        longer exists, and BadPosition if it was deleted and created again since. The other options are those
        of a map's :meth:`~quorate.primitives.handles.watching.KeyedHandle.watch`.

        Besides a map's events there is ``range_removed``: many entries were removed at once. Its value is a
        :class:`KeyRange`, with which you can test whether a key is in the removed range: ``if key in
        event.value``. A watch of a key or a prefix gets this event only if the range overlaps the watched
        keys.
        """
        return self._iterate(
            timeout, "watch", key, prefix=prefix, revision=revision, position=position, initial=initial,
            previous=previous, progress=progress, buffer_bytes=buffer_bytes
        )


class Etcd(Handle):
    """A key space that Python programs share with etcd's clients. Both see the same keys and values, as
    bytes, and the same revisions.

    In each namespace, the etcd API serves the key space named ``etcd``. That is also this handle's default
    name. Revisions are numbered as in etcd: the first change has revision 2, and each call that changes
    something adds 1. Keys and values that are given as text are encoded as UTF-8.

    Every earlier revision can be read until :meth:`compact`. Reading a compacted revision raises
    ``Compacted``. The revisions skip far ahead after a restore from a backup, and after the key space is
    deleted and created again.

    If you delete the key space, the watches of etcd's clients end with the "compacted" error, and their
    waiting calls fail with ``session is expired``. The etcd API then reports revision 1 until the next write,
    which gets a higher revision than any before the deletion.

    Programs that need no compatibility with etcd are better served by :class:`Kv`. Every call waits
    for the cluster and raises ``QuorateError`` if that fails. While the session lives, a write takes effect
    exactly once. ``read`` sets the consistency level of a read; the default is the handle's.

    <!-- runnable -->
    ```python
    import quorate.blocking
    from quorate import EtcdCheck, EtcdPut, EtcdRange, EtcdRelation, EtcdTarget

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            settings = client.etcd("documented keys of etcd")
            seen = settings.put("mode", "green")
            is_same = EtcdCheck(b"mode", EtcdTarget.MOD, EtcdRelation.EQUAL, seen)
            result = settings.transact([is_same], [EtcdPut(b"mode", b"blue")], [EtcdRange(b"mode")])
            assert result.held
            assert settings.get("mode") == b"blue"
            assert settings.get("mode", revision=seen) == b"green"

    main()
    ```
    """

    def get(
        self, key: str | bytes, default: bytes | None = None, *, revision: int | None = None,
        read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> bytes | None:
        """Returns the value of ``key``, or ``default`` if there is no entry. With ``revision``, returns the
        value as it was at that revision.
        """
        return self._call(timeout, "get", key, default, revision=revision, read=read)

    def entry(
        self, key: str | bytes, *, revision: int | None = None, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> EtcdEntry | None:
        """Returns the entry of ``key`` with its revisions and its lease, or None. With ``revision``, returns
        the entry as it was at that revision.
        """
        return self._call(timeout, "entry", key, revision=revision, read=read)

    def put(
        self, key: str | bytes, value: str | bytes, *, lease: int = 0, timeout: Duration | None = None
    ) -> int:
        """Sets the entry and returns its revision. With the id of a ``lease``, the entry is removed when that
        lease ends. Raises CommandRefused if the lease has already ended.
        """
        return self._call(timeout, "put", key, value, lease=lease)

    def put_if_absent(
        self, key: str | bytes, value: str | bytes, *, lease: int = 0, timeout: Duration | None = None
    ) -> bool:
        """Sets the entry if there is none. Returns whether it did."""
        return self._call(timeout, "put_if_absent", key, value, lease=lease)

    def replace(
        self, key: str | bytes, value: str | bytes, *, revision: int, lease: int = 0,
        timeout: Duration | None = None
    ) -> bool:
        """Sets the entry only if it was last changed at ``revision``. With ``revision=0``, sets it only if
        it does not exist. Returns whether the entry was set. The entry keeps its lease, unless ``lease``
        names another.
        """
        return self._call(timeout, "replace", key, value, revision=revision, lease=lease)

    def remove(
        self, key: str | bytes, *, revision: int | None = None, timeout: Duration | None = None
    ) -> bool:
        """Removes the entry, and returns whether it did. With ``revision``, it does so only if the entry was
        last changed at that revision.
        """
        return self._call(timeout, "remove", key, revision=revision)

    def transact(
        self, checks: Iterable[EtcdCheck], then: Iterable[Any], otherwise: Iterable[Any] = (), *,
        timeout: Duration | None = None
    ) -> EtcdResult:
        """Atomically runs the steps of ``then`` if all ``checks`` hold, and the steps of ``otherwise`` if
        they do not.

        Steps are :class:`EtcdPut`, :class:`EtcdDelete`, :class:`EtcdRange` and :class:`EtcdTransaction`. The
        rules are etcd's: up to 128 checks and 128 steps in each branch, and no key twice among puts and
        deletes. Each result shows the state at its own step, even if the result is very large. Raises
        CommandRefused with etcd's own text, and TooLarge for a request of more than 1.5 MiB.
        """
        return self._call(
            timeout, "transact", self._copy_iterable(checks), self._copy_iterable(then),
            self._copy_iterable(otherwise)
        )

    def range(
        self, start: str | bytes | None = None, end: str | bytes | None = None, *,
        prefix: str | bytes | None = None, revision: int | None = None, limit: int | None = None,
        reverse: bool = False, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> Items[EtcdEntry]:
        """Iterates over the entries from ``start`` to before ``end``, or over those whose keys begin with
        ``prefix``, in order, with ``for``. A bound of None is open. ``limit`` is the maximum number of
        entries to return. ``reverse`` begins with the last entry.

        All entries are shown as they were at one revision: ``revision`` if given, and otherwise the revision
        of the first page. The entries are read in pages. If that revision is compacted meanwhile, the
        iteration can continue for five seconds, and then raises Compacted.
        """
        return self._iterate(
            timeout, "range", start, end, prefix=prefix, revision=revision, limit=limit, reverse=reverse,
            read=read
        )

    def size(
        self, start: str | bytes | None = None, end: str | bytes | None = None, *,
        prefix: str | bytes | None = None, revision: int | None = None, read: ReadLevel | None = None,
        timeout: Duration | None = None
    ) -> int:
        """Counts the entries: all of them, those in a range, or those with a prefix. With ``revision``,
        counts them as they were at that revision.
        """
        return self._call(timeout, "size", start, end, prefix=prefix, revision=revision, read=read)

    def remove_range(
        self, start: str | bytes | None = None, end: str | bytes | None = None, *,
        prefix: str | bytes | None = None, timeout: Duration | None = None
    ) -> int:
        """Removes the entries from ``start`` to before ``end``, or those with a prefix, atomically.
        Returns how many there were. Raises ValueError if the arguments are missing or empty; use
        :meth:`clear` to remove everything.
        """
        return self._call(timeout, "remove_range", start, end, prefix=prefix)

    def clear(self, *, timeout: Duration | None = None) -> None:
        """Removes all entries atomically. Earlier revisions can still be read."""
        return self._call(timeout, "clear")

    def grant(self, ttl: int, *, lease: int = 0, timeout: Duration | None = None) -> int:
        """Creates a lease and returns its id. The lease ends ``ttl`` seconds after the grant or the last
        :meth:`renew`, and its entries are then removed. ``lease`` chooses the id. Raises CommandRefused if
        that lease exists.
        """
        return self._call(timeout, "grant", ttl, lease=lease)

    def renew(self, lease: int, *, timeout: Duration | None = None) -> bool:
        """Restarts the lease's time to live. Returns False if the lease has ended. An outage of the cluster,
        such as a leader change, also restarts the time to live, but then for at most five minutes.
        """
        return self._call(timeout, "renew", lease)

    def revoke(self, lease: int, *, timeout: Duration | None = None) -> bool:
        """Ends the lease and waits until all its entries are removed. Up to 245 entries are removed at one
        revision; more take several revisions. Returns False if the lease had already ended.
        """
        return self._call(timeout, "revoke", lease)

    def lease(
        self, lease: int, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> EtcdLease | None:
        """Returns the lease's time to live and its remaining time, or None if it has ended."""
        return self._call(timeout, "lease", lease, read=read)

    def leases(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> list[int]:
        """Returns the ids of all leases."""
        return self._call(timeout, "leases", read=read)

    def lease_keys(
        self, lease: int, *, read: ReadLevel | None = None, timeout: Duration | None = None
    ) -> list[bytes]:
        """Returns the keys of the entries that are attached to the lease, in order."""
        return self._call(timeout, "lease_keys", lease, read=read)

    def compact(self, revision: int, *, timeout: Duration | None = None) -> None:
        """Discards the history before ``revision``. Earlier revisions can no longer be read, and no watch
        can begin there. Raises CommandRefused if ``revision`` is in the future. Raises Compacted if the
        history is already compacted to this revision or beyond.
        """
        return self._call(timeout, "compact", revision)

    def history(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> EtcdHistory:
        """Returns which revisions can be read."""
        return self._call(timeout, "history", read=read)

    def watch(
        self, key: str | bytes | None = None, *, prefix: str | bytes | None = None,
        revision: int | None = None, previous: bool = False, progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES, position: Position | None = None, timeout: Duration | None = None
    ) -> Watch:
        """Watches the changes from now on; see :class:`Watch`.

        With ``revision``, the watch begins after that revision, for example after the revision of your last
        read. 0 begins with the first change. Raises Compacted if the history begins later. ``key`` or
        ``prefix`` limit the events, and ``previous`` adds the entries as they were before. ``position``
        continues another watch.

        Events are ``put`` and ``removed``. The value is an :class:`EtcdEntry`, or None for a removal. The end
        of a lease also counts as a removal.
        """
        return self._iterate(
            timeout, "watch", key, prefix=prefix, revision=revision, previous=previous, progress=progress,
            buffer_bytes=buffer_bytes, position=position
        )


class Session(Remote):
    """The client's session with the cluster.

    The session has a lease with each Raft group that it uses. Each move of a slot restarts the session
    timeout for everything that the client holds in that slot. If the client closes during a move, its locks
    may stay held until that timeout expires.

    In rare cases, rebalancing makes the client lose a lease. This can happen if a slot moves to another group
    and back, and the client does not use the slot meanwhile. At its next call in that slot, the client may
    have to register with the group again. It then loses everything that it holds in that group.
    """

    @property
    def id(self) -> str:
        """The session's id: 32 hexadecimal digits, random for each client."""
        return self._resolve().id

    @property
    def state(self) -> str:
        """The session's current state:

        - ``connected``
        - ``suspended``: no node is connected, the cluster does not confirm a lease, or no node serves one of
          the client's watches or cached copies.
        - ``lost``: a lease was lost and is not replaced yet.

        Each grant, such as a held lock, has its own ``state``, which depends only on that grant's lease.
        """
        return self._resolve().state

    def states(self, *, timeout: Duration | None = None) -> Items[str]:
        """Yields the current state, and then every change until the client is closed."""
        return self._iterate(timeout, "states")

    def lose(self) -> None:
        """Loses the session at once, with all that it holds, as if the client had been cut off for too long.
        Use it to test how a program handles a lost session. Any thread may call it.
        """
        return self._perform("lose")


class Together(Openers):
    """Opens co-located primitives, which :meth:`transact` can change atomically; see :meth:`Client.together`.

    Names are scoped to the key: ``client.together("shop 17").map("stock")`` is neither the map of another
    shop nor ``client.map("stock")``. These primitives have no partitions.
    """

    @property
    def key(self) -> str:
        """The key that the primitives share, in Unicode normalization form NFC."""
        return self._resolve().key

    def open(self, type_name: str, name: str, *, namespace: str | None = None, **options: Any) -> Handle:
        """Returns a handle of the type named ``type_name``. Raises ValueError for an unknown type."""
        return self._open("open", type_name, name, namespace=namespace, **options)


class HeldLocks(Held):
    """Several locks that this client holds together. The client holds them until it releases them all, or
    loses the lease of any of them.

    ``with held:`` runs a block and then releases them; see :class:`Locks`. It can be entered once. If
    one lock is lost, ``release()`` releases the others and returns False.

    Each lock has its own fencing token: send ``held.tokens[name]`` to the resource that the lock ``name``
    protects. There is no single ``token``, because the tokens of different locks are unrelated.
    """

    @property
    def tokens(self) -> Mapping[str, int]:
        """The fencing token of each lock, by its name."""
        return self._resolve().tokens


class Locks(Acquirer[HeldLocks]):
    """Several locks, acquired all or none.

    ``with client.locks("a", "b") as held:`` waits for them and holds them for a block. If the client
    loses the lease of one, ``grant.lost`` is true then, and leaving the block raises SessionLost, unless
    the block raised another error. Leaving the block releases all.

    Every client acquires the locks in the order of their names, whatever the order in the call, so callers
    never wait for each other in a circle. While a call waits for one lock, it holds the locks whose names
    sort earlier. A program that acquires several of these locks in separate calls must use the same order.

    A name refers to the same lock here as in ``client.lock``.

    <!-- runnable -->
    ```python
    import quorate.blocking

    def main():
        with quorate.blocking.connect("quorate://127.0.0.1:7400") as client:
            with client.locks("documented from", "documented to") as held:
                assert held.tokens.keys() == {"documented from", "documented to"}
                assert client.lock("documented to").try_acquire() is None

    main()
    ```
    """


class KeyGrant(Fence):
    """A lock on a map key that this client holds; see :class:`Grant`."""


class KeyLock(Acquirer[KeyGrant]):
    """The lock of one key of a map. It works like :class:`Lock`:
    ``with m.lock(key) as grant:`` holds it for a block.
    """

    def holder(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Holder | None:
        """Returns the holder of the lock, or None. ``read`` sets how fresh the answer must be."""
        return self._call(timeout, "holder", read=read)

    def waiting(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> int:
        """Returns the number of calls that are waiting for the lock. The calls of a disconnected client are
        counted until its session ends.
        """
        return self._call(timeout, "waiting", read=read)


class Term(Fence):
    """This client's term as the leader. It lasts until the client resigns, loses its lease or is deposed.

    ``with term:`` runs a block and then resigns. If the lease is lost, the block is cancelled and
    SessionLost is raised. If another client deposes this leader, the block is cancelled and Deposed is
    raised. A term can be entered once.

    A deposed leader's term counts as lost. The next candidate leads once this leader has released the term,
    or when the time that ``remaining()`` last promised is over.
    """

    @property
    def id(self) -> int:
        """The id of the candidacy; see :class:`Candidate`."""
        return self._resolve().id

    @property
    def term(self) -> int:
        """The fencing token, higher than those of all earlier leaders. Send it along with the leader's
        requests, and have their receivers reject lower tokens.
        """
        return self._resolve().term

    def resign(self, *, timeout: Duration | None = None) -> bool:
        """Ends the leadership; the same as :meth:`release`."""
        return self._call(timeout, "resign")


class Task(Held, Generic[V]):
    """A task that is assigned to this worker. The worker keeps it until it finishes the task or loses its
    lease.

    ``with task:`` runs a block and then completes the task. If the block raises an error, the task fails
    and is tried again later. If the block is cancelled, the task returns to the queue, and the attempt
    does not count. If the lease is lost, ``task.lost`` is true then, and leaving the block raises
    SessionLost. If only the timeout expires, the block continues, and :attr:`lost` is true after the
    block. Another worker may then have the task. To choose another retry delay, or to give the task up,
    call :meth:`fail` in the block.

    Under asyncio, the block gets a ``CancelledError`` if it awaits a helper task that was cancelled. That
    counts as a failure, unless the worker itself is being cancelled. The ``CancelledError`` is then also an
    ``Exception``, so the worker's usual handler catches it.

    Put a timeout inside the block, where it raises an error. A timeout around the block only cancels the
    block, so a task that always hangs would return to the head of the queue for ever.

    Without a block, finish the task by :meth:`complete`, :meth:`fail` or :meth:`release`. The last of these
    returns the task to its place in the queue, as if it had not been taken. All three return False if the
    worker does not have the task any more: its lease was lost or its timeout has expired, and another worker
    may have the task now. ``remaining()`` returns the time until the lease or the timeout expires.

    If the call that took the task had to wait, the client does not know exactly when the timeout began. It
    assumes that the answer took at most a tenth of the timeout to arrive. After :meth:`extend`, no such
    estimate is needed.

    If the task is removed, it is lost within about a second: its block is cancelled and SessionLost raised.
    The queue counts the task as running until the block has ended. Without a block, that lasts until the
    worker finishes the task, or at most for the session timeout. If the queue is cleared, the worker learns
    that only when it finishes or extends the task.

    An error that looks like a shutdown uses no attempt, so its task can stop one worker after another.
    Such errors are ``sys.exit(0)`` and your own subclasses of ``BaseException``. Catch these errors
    inside the block. ``sys.exit`` with an error code fails the attempt, like any other error.

    If a timeout cancels a transaction with the step ``task.complete``, :attr:`lost` can be true although the
    transaction took effect. Read what it wrote to find out.
    """

    @property
    def id(self) -> int:
        """The task's number, which :meth:`WorkQueue.submit` returned."""
        return self._resolve().id

    @property
    def attempt(self) -> int:
        """The number of this attempt, starting at 1. Attempts whose worker was lost count too, so it can
                exceed the queue's ``attempts``.
        """
        return self._resolve().attempt

    @property
    def failures(self) -> int:
        """How many earlier attempts have failed or timed out. Attempts whose worker was lost do not count."""
        return self._resolve().failures

    @property
    def lane(self) -> str:
        """The lane that the task was submitted with; empty if it has none."""
        return self._resolve().lane

    @property
    def sequence(self) -> str:
        """The sequence that the task was submitted with; empty if it has none."""
        return self._resolve().sequence

    @property
    def keeps_result(self) -> bool:
        """Whether the queue keeps the task's result."""
        return self._resolve().keeps_result

    @property
    def is_limited(self) -> bool:
        """Whether the queue or any of its lanes had a limit when the task was taken. If so, a worker should
        take only tasks that it can start at once. It is always true until ``quorate cluster upgrade``.
        """
        return self._resolve().is_limited

    @property
    def priority(self) -> int:
        """The priority that the task was submitted with."""
        return self._resolve().priority

    @property
    def value(self) -> V:
        """The value that was submitted; a ``quorate.Unreadable`` if another client sent bytes that are not a
                valid value.
        """
        return self._resolve().value

    @property
    def state(self) -> str:
        """The state of the task's lease, as for a lock's grant. The state is also ``lost`` if an attempt to
        finish or extend the task showed that it was removed or had timed out.
        """
        return self._resolve().state

    def complete(self, result: Any = None, *, timeout: Duration | None = None) -> bool:
        """Removes the task from the queue. Returns False if the worker does not have it any more.

        If the task was submitted with ``keep_result``, the queue keeps ``result`` for
        :meth:`WorkQueue.result`. Otherwise ``result`` is ignored.
        """
        return self._call(timeout, "complete", result)

    def release(self, *, delay: Duration = 0.0, timeout: Duration | None = None) -> bool:
        """Returns the task to its place in the queue, without using an attempt. Workers get it again after
        ``delay`` seconds. Returns False if the worker does not have it any more.

        If the call is cancelled, the release continues in the background.
        """
        return self._call(timeout, "release", delay=delay)

    def fail(
        self, retry_in: Duration | None = DEFAULT_FAIL_PAUSE, *, error: str = "",
        timeout: Duration | None = None
    ) -> bool:
        """Ends this attempt. The task is tried again after ``retry_in`` seconds. The task becomes a dead
        letter if ``retry_in`` is None, or if it has no attempts left. Returns False if the worker does not
        have it any more.

        By default the first ten retries are immediate. Later ones wait 2 s, 4 s and so on up to a minute, so
        that other tasks get their turn. A dead letter keeps the first 500 bytes of ``error``.
        """
        return self._call(timeout, "fail", retry_in, error=error)

    def extend(self, limit: Duration | None, *, timeout: Duration | None = None) -> bool:
        """Sets a new timeout, in seconds from now, or removes the timeout if ``limit`` is None. Returns False
        if the worker does not have the task any more.
        """
        return self._call(timeout, "extend", limit)


class Work(Items[Task[V]]):
    """The tasks of one worker, from :meth:`WorkQueue.work`: ``for task in queue.work():``.

    Call :meth:`close` to stop the worker, for example on SIGTERM: the worker then gets no more tasks. It
    keeps its current tasks until it has finished them.
    """


class ReadGrant(Fence):
    """A lock that this client holds for reading, until it releases it or loses its lease.

    ``with grant:`` runs a block and then releases the lock; see :class:`ReadWriteLock`. A grant can be
    entered once.
    """


class ReadLock(Acquirer[ReadGrant]):
    """The reading side of a read-write lock: ``with lock.read():`` holds it for a block."""


class WriteGrant(Fence):
    """A lock that this client holds for writing, until it releases it, downgrades it or loses its lease.

    ``with grant:`` runs a block and then releases the lock; see :class:`ReadWriteLock`. A grant can be
    entered once.
    """

    def downgrade(self, *, timeout: Duration | None = None) -> bool:
        """Turns this write grant into a read grant, so that other readers can acquire the lock too. No writer
        can acquire it in between. Returns False if the lock was already lost or released.

        The token stays the same, and ``check`` still passes. If the call is cancelled, the downgrade
        continues in the background.
        """
        return self._call(timeout, "downgrade")


class WriteLock(Acquirer[WriteGrant]):
    """The writing side of a read-write lock: ``with lock.write():`` holds it for a block."""


class Membership(Serving, Held, Generic[V, M, R]):
    """This client's membership in a group. It lasts until the client leaves or loses its lease.

    ``with membership:`` runs a block and then leaves the group. If the lease is lost, ``grant.lost`` is
    true then, and leaving the block raises SessionLost. A membership can be entered once.
    """

    @property
    def id(self) -> Key:
        """The member's id."""
        return self._resolve().id

    def leave(self, *, timeout: Duration | None = None) -> bool:
        """Leaves the group at once, without a grace period; the same as :meth:`release`. Messages that wait
        for this member are not delivered.
        """
        return self._call(timeout, "leave")

    def update(self, metadata: V, *, timeout: Duration | None = None) -> None:
        """Replaces the metadata. Raises SessionLost if the lease is lost, and :class:`MembershipEnded` after
        :meth:`leave`, as the other methods of a membership do.
        """
        return self._call(timeout, "update", metadata)

    def receive(self, *, timeout: Duration | None = None) -> Message[M]:
        """Waits for the next message to this member or to any member, and returns it.

        Acknowledge the message once you have handled it. This client may die or leave before that. A message
        to any member then goes to another member. A message to this particular member is kept during the
        member's grace period, in case it rejoins. So a message may be handled twice. A cancelled call leaves
        the message for the next call.
        """
        return self._call(timeout, "receive")

    def messages(self, *, timeout: Duration | None = None) -> Items[Message[M]]:
        """Iterates over the messages as :meth:`receive` returns them, with ``for``. The iteration ends
        when the client leaves the group. The iterator does not have to be closed.
        """
        return self._iterate(timeout, "messages")

    def acknowledge(
        self, message: Message[M], reply: R | None = None, *, timeout: Duration | None = None
    ) -> bool:
        """Tells the sender that the message is handled, with a reply of at most 64 KiB. Returns False if the
        sender no longer waits.
        """
        return self._call(timeout, "acknowledge", message, reply)

    def serve(
        self, handler: Callable[[Message[M]], R | None], *, until: Callable[[], object] | None = None,
        timeout: Duration | None = None
    ) -> None:
        """Runs ``handler(message)`` for each message, one at a time and in order. The value that it returns
        is the reply. With many senders, this is several times as fast as a loop over :meth:`messages`.

        When ``until()`` returns, as in ``until=stop.wait``, the running handler finishes, and then the call
        returns. It also returns when the client has left the group. If the handler raises an error, so does
        the call. That message then returns to its place, as it does if the call is cancelled. A blocking
        client calls ``handler`` and ``until`` in other threads.

        Messages are received and acknowledged in batches, so those of a member's last moments count as not
        handled if it dies or leaves during the call. From a backlog, the member takes as many messages as it
        will start in 20 ms, and returns those that have not started after 0.1 s.

        Before ``quorate cluster upgrade``, it takes one message at a time. A message whose handler did not
        finish then stays with the member until it leaves.
        """
        return self._serve(timeout, "serve", handler, until=until)


class Registration(Serving, Remote, Generic[V, M, R]):
    """A member that joins again whenever its membership is lost; see :meth:`Group.register`. Its calls wait
    while it is rejoining. After the block they raise :class:`MembershipEnded`.
    """

    @property
    def id(self) -> Key:
        """The member's id."""
        return self._resolve().id

    @property
    def is_member(self) -> bool:
        """Whether this client is a member at this moment. Use it in a readiness check."""
        return self._resolve().is_member

    def update(self, metadata: V, *, timeout: Duration | None = None) -> None:
        """Replaces the metadata. Later rejoins use the new metadata too. If this call is cancelled, a later
        rejoin may restore the old metadata.
        """
        return self._call(timeout, "update", metadata)

    def receive(self, *, timeout: Duration | None = None) -> Message[M]:
        """Like :meth:`Membership.receive`, but continues to wait after a lost session."""
        return self._call(timeout, "receive")

    def messages(self, *, timeout: Duration | None = None) -> Items[Message[M]]:
        """Iterates over the messages as :meth:`receive` returns them, until the block ends."""
        return self._iterate(timeout, "messages")

    def acknowledge(
        self, message: Message[M], reply: R | None = None, *, timeout: Duration | None = None
    ) -> bool:
        """Like :meth:`Membership.acknowledge`. Also returns False if the membership that received the message
        is lost. The message may then be delivered again.
        """
        return self._call(timeout, "acknowledge", message, reply)

    def serve(
        self, handler: Callable[[Message[M]], R | None], *, until: Callable[[], object] | None = None,
        timeout: Duration | None = None
    ) -> None:
        """Like :meth:`Membership.serve`, but continues after a lost session, until the block ends."""
        return self._serve(timeout, "serve", handler, until=until)


class Round(Held):
    """This client's membership in one round of a barrier. It lasts from :meth:`Barrier.enter` until the
    client leaves the round or loses its lease.

    ``with round:`` runs a block and then waits until all parties have left. If the block raises an
    error or is cancelled, the client leaves without waiting. A round can be entered once.
    """

    def leave(self, *, timeout: Duration | None = None) -> None:
        """Leaves the round, and waits until all other parties have left or are lost. Raises SessionLost if
        the lease is lost. If the call is cancelled, the client still leaves the round.
        """
        return self._call(timeout, "leave")


class KvLease(Held):
    """A lease of a key space. When it ends, the entries that were put with it are removed. Up to 150 entries
    are removed atomically, and more entries are removed in several steps.

    A lease without a time to live lasts as long as this client's session, so the entries show that the
    program is alive. ``with lease:`` runs a block and then ends the lease. If the session is lost, the
    entries are gone for all clients, the block is cancelled, and SessionLost raised.

    A lease with a time to live ends that long after the last :meth:`renew`, whatever happens to this client.
    After an outage of the cluster, such as a leader change, the time to live starts again, but for at most
    five minutes. For such a lease, :attr:`state` and :attr:`lost` only reflect the last call, and
    :meth:`remaining` is always 0. Use :meth:`info` to get the remaining time. A lease can be entered once.
    """

    @property
    def number(self) -> int:
        """The lease's number. Other programs find the lease with :meth:`Kv.lease`."""
        return self._resolve().number

    def renew(self, *, timeout: Duration | None = None) -> bool:
        """Starts the time to live again. Returns False if the lease has ended. A lease without a time to live
        needs no renewal.
        """
        return self._call(timeout, "renew")

    def revoke(self, *, timeout: Duration | None = None) -> bool:
        """Ends the lease and waits until all its entries are removed; the same as :meth:`release`. Returns
        False if it had ended.
        """
        return self._call(timeout, "revoke")

    def info(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> LeaseInfo | None:
        """Returns the lease's time to live and its remaining time, or None if it has ended."""
        return self._call(timeout, "info", read=read)

    def keys(self, *, read: ReadLevel | None = None, timeout: Duration | None = None) -> Items[Key]:
        """Iterates over the keys of the entries that are attached to the lease, in order."""
        return self._iterate(timeout, "keys", read=read)


publish(*(globals()[name] for name in __all__), module="quorate.blocking")
