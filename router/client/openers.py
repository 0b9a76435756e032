"""The methods of a client that return handles."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from quorate.primitives.handle import LINEARIZABLE, ClientPort, Handle, ReadLevel
from quorate.primitives.registry import handle as handle_class
from quorate.router.client.transacting import Transacting

if TYPE_CHECKING:
    from quorate.primitives.barrier import Barrier
    from quorate.primitives.counter import Counter
    from quorate.primitives.counter_map import CounterMap
    from quorate.primitives.election import Election
    from quorate.primitives.etcd import Etcd
    from quorate.primitives.group import Group
    from quorate.primitives.id_generator import IdGenerator
    from quorate.primitives.kv import Kv
    from quorate.primitives.latch import Latch
    from quorate.primitives.list import List
    from quorate.primitives.lock import Lock
    from quorate.primitives.log import Log
    from quorate.primitives.map import Map
    from quorate.primitives.multimap import Multimap
    from quorate.primitives.own import Machine
    from quorate.primitives.queue import Queue
    from quorate.primitives.read_write_lock import ReadWriteLock
    from quorate.primitives.semaphore import Semaphore
    from quorate.primitives.set import Set
    from quorate.primitives.sorted_map import SortedMap
    from quorate.primitives.sorted_set import SortedSet
    from quorate.primitives.tree import Tree
    from quorate.primitives.value import Value
    from quorate.primitives.work_queue import WorkQueue


class Openers(Transacting):
    """Returns handles without any communication; the first write creates the primitive. ``namespace``
    defaults to the client's."""

    def __init__(self, namespace: str, port: ClientPort | None = None) -> None:
        """``port`` executes the handles' calls; by default the client itself."""
        self._namespace: Final = namespace
        self._port: Final = port

    @property
    def namespace(self) -> str:
        """The namespace of names that are given without one."""
        return self._namespace

    def open(self, type_name: str, name: str, *, namespace: str | None = None, **options: Any) -> Handle:
        """Returns a handle of any type, given by name. Raises ValueError for an unknown type."""
        try:
            made: Any = handle_class(type_name)
        except KeyError:
            raise ValueError(f"there is no primitive of type {type_name!r}") from None
        space = self._namespace if namespace is None else namespace
        return cast(Handle, made(self._sender(), space, name, **options))

    def _sender(self) -> ClientPort:
        return self._port or cast(ClientPort, self)

    # --- One method for each type, written by openers_writer.py ---------------------------------------------

    def map(
        self, name: str, *, namespace: str | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> Map:
        """The map ``name``; see :class:`~quorate.primitives.map.Map`."""
        return cast(
            "Map",
            self.open("map", name, namespace=namespace, partitions=partitions, pinned=pinned, read=read)
        )

    def counter(self, name: str, *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE) -> Counter:
        """The counter ``name``; see :class:`~quorate.primitives.counter.Counter`."""
        return cast("Counter", self.open("counter", name, namespace=namespace, read=read))

    def lock(
        self, name: str, *, namespace: str | None = None, reentrant: bool = False, delay: float | None = None,
        read: ReadLevel = LINEARIZABLE
    ) -> Lock:
        """The lock ``name``; see :class:`~quorate.primitives.lock.Lock`."""
        return cast(
            "Lock", self.open("lock", name, namespace=namespace, reentrant=reentrant, delay=delay, read=read)
        )

    def value(self, name: str, *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE) -> Value:
        """The value ``name``; see :class:`~quorate.primitives.value.Value`."""
        return cast("Value", self.open("value", name, namespace=namespace, read=read))

    def set(
        self, name: str, *, namespace: str | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> Set:
        """The set ``name``; see :class:`~quorate.primitives.set.Set`."""
        return cast(
            "Set",
            self.open("set", name, namespace=namespace, partitions=partitions, pinned=pinned, read=read)
        )

    def queue(
        self, name: str, *, namespace: str | None = None, capacity: int | None = None,
        read: ReadLevel = LINEARIZABLE
    ) -> Queue:
        """The queue ``name``; see :class:`~quorate.primitives.queue.Queue`."""
        return cast("Queue", self.open("queue", name, namespace=namespace, capacity=capacity, read=read))

    def election(
        self, name: str, *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE
    ) -> Election:
        """The election ``name``; see :class:`~quorate.primitives.election.Election`."""
        return cast("Election", self.open("election", name, namespace=namespace, read=read))

    def list(self, name: str, *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE) -> List:
        """The list ``name``; see :class:`~quorate.primitives.list.List`."""
        return cast("List", self.open("list", name, namespace=namespace, read=read))

    def work_queue(
        self, name: str, *, namespace: str | None = None, attempts: int | None = None,
        read: ReadLevel = LINEARIZABLE
    ) -> WorkQueue:
        """The work queue ``name``; see :class:`~quorate.primitives.work_queue.WorkQueue`."""
        return cast(
            "WorkQueue", self.open("work_queue", name, namespace=namespace, attempts=attempts, read=read)
        )

    def semaphore(
        self, name: str, *, namespace: str | None = None, permits: int | None = None,
        read: ReadLevel = LINEARIZABLE
    ) -> Semaphore:
        """The semaphore ``name``; see :class:`~quorate.primitives.semaphore.Semaphore`."""
        return cast(
            "Semaphore", self.open("semaphore", name, namespace=namespace, permits=permits, read=read)
        )

    def read_write_lock(
        self, name: str, *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE
    ) -> ReadWriteLock:
        """The read write lock ``name``; see :class:`~quorate.primitives.read_write_lock.ReadWriteLock`."""
        return cast("ReadWriteLock", self.open("read_write_lock", name, namespace=namespace, read=read))

    def counter_map(
        self, name: str, *, namespace: str | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> CounterMap:
        """The counter map ``name``; see :class:`~quorate.primitives.counter_map.CounterMap`."""
        return cast(
            "CounterMap",
            self.open(
                "counter_map", name, namespace=namespace, partitions=partitions, pinned=pinned, read=read
            )
        )

    def multimap(
        self, name: str, *, namespace: str | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> Multimap:
        """The multimap ``name``; see :class:`~quorate.primitives.multimap.Multimap`."""
        return cast(
            "Multimap",
            self.open("multimap", name, namespace=namespace, partitions=partitions, pinned=pinned, read=read)
        )

    def group(self, name: str, *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE) -> Group:
        """The group ``name``; see :class:`~quorate.primitives.group.Group`."""
        return cast("Group", self.open("group", name, namespace=namespace, read=read))

    def sorted_map(
        self, name: str, *, namespace: str | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> SortedMap:
        """The sorted map ``name``; see :class:`~quorate.primitives.sorted_map.SortedMap`."""
        return cast(
            "SortedMap",
            self.open(
                "sorted_map", name, namespace=namespace, partitions=partitions, pinned=pinned, read=read
            )
        )

    def sorted_set(
        self, name: str, *, namespace: str | None = None, partitions: int | None = None, pinned: bool = False,
        read: ReadLevel = LINEARIZABLE
    ) -> SortedSet:
        """The sorted set ``name``; see :class:`~quorate.primitives.sorted_set.SortedSet`."""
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
        """The latch ``name``; see :class:`~quorate.primitives.latch.Latch`."""
        return cast("Latch", self.open("latch", name, namespace=namespace, count=count, read=read))

    def barrier(
        self, name: str, *, namespace: str | None = None, parties: int | None = None,
        read: ReadLevel = LINEARIZABLE
    ) -> Barrier:
        """The barrier ``name``; see :class:`~quorate.primitives.barrier.Barrier`."""
        return cast("Barrier", self.open("barrier", name, namespace=namespace, parties=parties, read=read))

    def id_generator(
        self, name: str, *, namespace: str | None = None, block: int = 1000, read: ReadLevel = LINEARIZABLE
    ) -> IdGenerator:
        """The id generator ``name``; see :class:`~quorate.primitives.id_generator.IdGenerator`."""
        return cast(
            "IdGenerator", self.open("id_generator", name, namespace=namespace, block=block, read=read)
        )

    def log(self, name: str, *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE) -> Log:
        """The log ``name``; see :class:`~quorate.primitives.log.Log`."""
        return cast("Log", self.open("log", name, namespace=namespace, read=read))

    def machine(
        self, name: str, *, namespace: str | None = None, kind: type | str | None = None,
        read: ReadLevel = LINEARIZABLE
    ) -> Machine:
        """The machine ``name``; see :class:`~quorate.primitives.own.Machine`."""
        return cast("Machine", self.open("machine", name, namespace=namespace, kind=kind, read=read))

    def tree(self, name: str, *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE) -> Tree:
        """The tree ``name``; see :class:`~quorate.primitives.tree.Tree`."""
        return cast("Tree", self.open("tree", name, namespace=namespace, read=read))

    def kv(self, name: str, *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE) -> Kv:
        """The kv ``name``; see :class:`~quorate.primitives.kv.Kv`."""
        return cast("Kv", self.open("kv", name, namespace=namespace, read=read))

    def etcd(
        self, name: str = "etcd", *, namespace: str | None = None, read: ReadLevel = LINEARIZABLE
    ) -> Etcd:
        """The etcd ``name``; see :class:`~quorate.primitives.etcd.Etcd`."""
        return cast("Etcd", self.open("etcd", name, namespace=namespace, read=read))
