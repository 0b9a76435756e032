"""A client's method for each type. Do not edit: ``make generated`` writes it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, cast

from quorate.primitives.handles.handle import LINEARIZABLE, Handle, ReadLevel
from quorate.primitives.handles.values import UNTYPED, V
from quorate.primitives.wire.durations import Duration

if TYPE_CHECKING:
    from typing_extensions import TypeForm

    from quorate.primitives.types.barrier.handle import Barrier
    from quorate.primitives.types.counter.handle import Counter
    from quorate.primitives.types.counter_map.handle import CounterMap
    from quorate.primitives.types.election.handle import Election
    from quorate.primitives.types.etcd.handle import Etcd
    from quorate.primitives.types.group.handle import Group, M, R
    from quorate.primitives.types.id_generator.handle import IdGenerator
    from quorate.primitives.types.kv.handle import Kv
    from quorate.primitives.types.latch.handle import Latch
    from quorate.primitives.types.list.handle import List
    from quorate.primitives.types.lock.handle import Lock
    from quorate.primitives.types.log.handle import Log
    from quorate.primitives.types.machine.handle import Machine
    from quorate.primitives.types.map.handle import Map
    from quorate.primitives.types.multimap.handle import Multimap
    from quorate.primitives.types.queue.handle import Queue
    from quorate.primitives.types.rate_limit.handle import RateLimit
    from quorate.primitives.types.read_write_lock.handle import ReadWriteLock
    from quorate.primitives.types.semaphore.handle import Semaphore
    from quorate.primitives.types.set.handle import Set
    from quorate.primitives.types.sorted_map.handle import SortedMap
    from quorate.primitives.types.sorted_set.handle import SortedSet
    from quorate.primitives.types.tree.handle import Tree
    from quorate.primitives.types.value.handle import Value
    from quorate.primitives.types.work_queue.handle import WorkQueue


class TypedOpeners:
    """One method for each type, which returns a handle."""

    open: Callable[..., Handle]

    def map(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        partitions: int | None = None, pinned: bool = False, read: ReadLevel = LINEARIZABLE
    ) -> Map[V]:
        """The map ``name``; see :class:`~quorate.Map`."""
        return cast(
            "Map[V]",
            self.open(
                "map", name, namespace=namespace, type=type, partitions=partitions, pinned=pinned, read=read
            )
        )

    def counter(self, name: str, *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE) -> Counter:
        """The counter ``name``; see :class:`~quorate.Counter`."""
        return cast("Counter", self.open("counter", name, namespace=namespace, read=read))

    def lock(
        self, name: str, *, namespace: str | None = None, reentrant: bool = False,
        delay: Duration | None = None, read: ReadLevel = LINEARIZABLE
    ) -> Lock:
        """The lock ``name``; see :class:`~quorate.Lock`."""
        return cast(
            "Lock", self.open("lock", name, namespace=namespace, reentrant=reentrant, delay=delay, read=read)
        )

    def value(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> Value[V]:
        """The value ``name``; see :class:`~quorate.Value`."""
        return cast("Value[V]", self.open("value", name, namespace=namespace, type=type, read=read))

    def set(
        self, name: str, *, namespace: str | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> Set:
        """The set ``name``; see :class:`~quorate.Set`."""
        return cast(
            "Set",
            self.open("set", name, namespace=namespace, partitions=partitions, pinned=pinned, read=read)
        )

    def queue(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        capacity: int | None = None, read: ReadLevel = LINEARIZABLE
    ) -> Queue[V]:
        """The queue ``name``; see :class:`~quorate.Queue`."""
        return cast(
            "Queue[V]",
            self.open("queue", name, namespace=namespace, type=type, capacity=capacity, read=read)
        )

    def election(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> Election[V]:
        """The election ``name``; see :class:`~quorate.Election`."""
        return cast("Election[V]", self.open("election", name, namespace=namespace, type=type, read=read))

    def list(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> List[V]:
        """The list ``name``; see :class:`~quorate.List`."""
        return cast("List[V]", self.open("list", name, namespace=namespace, type=type, read=read))

    def work_queue(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        attempts: int | None = None, read: ReadLevel = LINEARIZABLE
    ) -> WorkQueue[V]:
        """The work queue ``name``; see :class:`~quorate.WorkQueue`."""
        return cast(
            "WorkQueue[V]",
            self.open("work_queue", name, namespace=namespace, type=type, attempts=attempts, read=read)
        )

    def semaphore(
        self, name: str, *, namespace: str | None = None, permits: int | None = None,
        read: ReadLevel = LINEARIZABLE
    ) -> Semaphore:
        """The semaphore ``name``; see :class:`~quorate.Semaphore`."""
        return cast(
            "Semaphore", self.open("semaphore", name, namespace=namespace, permits=permits, read=read)
        )

    def read_write_lock(
        self, name: str, *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE
    ) -> ReadWriteLock:
        """The read write lock ``name``; see :class:`~quorate.ReadWriteLock`."""
        return cast("ReadWriteLock", self.open("read_write_lock", name, namespace=namespace, read=read))

    def counter_map(
        self, name: str, *, namespace: str | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> CounterMap:
        """The counter map ``name``; see :class:`~quorate.CounterMap`."""
        return cast(
            "CounterMap",
            self.open(
                "counter_map", name, namespace=namespace, partitions=partitions, pinned=pinned, read=read
            )
        )

    def multimap(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        partitions: int | None = None, pinned: bool = False, read: ReadLevel = LINEARIZABLE
    ) -> Multimap[V]:
        """The multimap ``name``; see :class:`~quorate.Multimap`."""
        return cast(
            "Multimap[V]",
            self.open(
                "multimap", name, namespace=namespace, type=type, partitions=partitions, pinned=pinned,
                read=read
            )
        )

    def group(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        message_type: TypeForm[M] = UNTYPED, reply_type: TypeForm[R] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> Group[V, M, R]:
        """The group ``name``; see :class:`~quorate.Group`."""
        return cast(
            "Group[V, M, R]",
            self.open(
                "group", name, namespace=namespace, type=type, message_type=message_type,
                reply_type=reply_type, read=read
            )
        )

    def sorted_map(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        partitions: int | None = None, pinned: bool = False, read: ReadLevel = LINEARIZABLE
    ) -> SortedMap[V]:
        """The sorted map ``name``; see :class:`~quorate.SortedMap`."""
        return cast(
            "SortedMap[V]",
            self.open(
                "sorted_map", name, namespace=namespace, type=type, partitions=partitions, pinned=pinned,
                read=read
            )
        )

    def sorted_set(
        self, name: str, *, namespace: str | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> SortedSet:
        """The sorted set ``name``; see :class:`~quorate.SortedSet`."""
        return cast(
            "SortedSet",
            self.open(
                "sorted_set", name, namespace=namespace, partitions=partitions, pinned=pinned, read=read
            )
        )

    def latch(
        self, name: str, *, namespace: str | None = None, count: int | None = None,
        read: ReadLevel = LINEARIZABLE
    ) -> Latch:
        """The latch ``name``; see :class:`~quorate.Latch`."""
        return cast("Latch", self.open("latch", name, namespace=namespace, count=count, read=read))

    def barrier(
        self, name: str, *, namespace: str | None = None, parties: int | None = None,
        read: ReadLevel = LINEARIZABLE
    ) -> Barrier:
        """The barrier ``name``; see :class:`~quorate.Barrier`."""
        return cast("Barrier", self.open("barrier", name, namespace=namespace, parties=parties, read=read))

    def id_generator(
        self, name: str, *, namespace: str | None = None, block: int = 1000, read: ReadLevel = LINEARIZABLE
    ) -> IdGenerator:
        """The id generator ``name``; see :class:`~quorate.IdGenerator`."""
        return cast(
            "IdGenerator", self.open("id_generator", name, namespace=namespace, block=block, read=read)
        )

    def rate_limit(
        self, name: str, *, namespace: str | None = None, rate: int | None = None, per: Duration = 1.0,
        burst: int | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> RateLimit:
        """The rate limit ``name``; see :class:`~quorate.RateLimit`."""
        return cast(
            "RateLimit",
            self.open(
                "rate_limit", name, namespace=namespace, rate=rate, per=per, burst=burst,
                partitions=partitions, pinned=pinned, read=read
            )
        )

    def log(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> Log[V]:
        """The log ``name``; see :class:`~quorate.Log`."""
        return cast("Log[V]", self.open("log", name, namespace=namespace, type=type, read=read))

    def machine(
        self, name: str, *, namespace: str | None = None, kind: type | str | None = None,
        auto_upgrade: bool = False, read: ReadLevel = LINEARIZABLE
    ) -> Machine:
        """The machine ``name``; see :class:`~quorate.Machine`."""
        return cast(
            "Machine",
            self.open("machine", name, namespace=namespace, kind=kind, auto_upgrade=auto_upgrade, read=read)
        )

    def tree(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> Tree[V]:
        """The tree ``name``; see :class:`~quorate.Tree`."""
        return cast("Tree[V]", self.open("tree", name, namespace=namespace, type=type, read=read))

    def kv(
        self, name: str, *, namespace: str | None = None, type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE
    ) -> Kv[V]:
        """The kv ``name``; see :class:`~quorate.Kv`."""
        return cast("Kv[V]", self.open("kv", name, namespace=namespace, type=type, read=read))

    def etcd(
        self, name: str = "etcd", *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE
    ) -> Etcd:
        """The etcd ``name``; see :class:`~quorate.Etcd`."""
        return cast("Etcd", self.open("etcd", name, namespace=namespace, read=read))
