"""Quorate: a sharded coordination service for Python programs.

    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            visits = client.counter("visits")
            print(await visits.increment())

    asyncio.run(main())  # or trio.run(main)

Programs without an event loop use ``quorate.blocking``. Tests start clusters with ``quorate.testing``.

Names are imported when they are first used, so that a client loads neither the store nor the node.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from quorate.primitives.registry import TYPES

if TYPE_CHECKING:  # Type checkers read these lines; "as" exports a name.
    from quorate import blocking as blocking
    from quorate import testing as testing
    from quorate.ops.nodes.replica import Replica as Replica
    from quorate.ops.nodes.replica import ReplicaConfig as ReplicaConfig
    from quorate.primitives.barrier import Barrier as Barrier
    from quorate.primitives.barrier import BrokenBarrier as BrokenBarrier
    from quorate.primitives.barrier import Round as Round
    from quorate.primitives.counter import Counter as Counter
    from quorate.primitives.counter_map import CounterMap as CounterMap
    from quorate.primitives.election import Candidate as Candidate
    from quorate.primitives.election import Deposed as Deposed
    from quorate.primitives.election import Election as Election
    from quorate.primitives.election import Leadership as Leadership
    from quorate.primitives.election import Term as Term
    from quorate.primitives.errors import BadPosition as BadPosition
    from quorate.primitives.errors import ClientClosed as ClientClosed
    from quorate.primitives.errors import CommandRefused as CommandRefused
    from quorate.primitives.errors import Compacted as Compacted
    from quorate.primitives.errors import ConfigMismatch as ConfigMismatch
    from quorate.primitives.errors import Deleted as Deleted
    from quorate.primitives.errors import DiskFull as DiskFull
    from quorate.primitives.errors import OutcomeUnknown as OutcomeUnknown
    from quorate.primitives.errors import OverflowRefused as OverflowRefused
    from quorate.primitives.errors import Overloaded as Overloaded
    from quorate.primitives.errors import PermissionDenied as PermissionDenied
    from quorate.primitives.errors import ProtocolError as ProtocolError
    from quorate.primitives.errors import QuorateError as QuorateError
    from quorate.primitives.errors import QuotaExceeded as QuotaExceeded
    from quorate.primitives.errors import Retry as Retry
    from quorate.primitives.errors import SessionClosing as SessionClosing
    from quorate.primitives.errors import SessionLost as SessionLost
    from quorate.primitives.errors import TooLarge as TooLarge
    from quorate.primitives.errors import TypeMismatch as TypeMismatch
    from quorate.primitives.errors import Unavailable as Unavailable
    from quorate.primitives.errors import UpgradeNeeded as UpgradeNeeded
    from quorate.primitives.errors import WatchOverflow as WatchOverflow
    from quorate.primitives.etcd import Etcd as Etcd
    from quorate.primitives.etcd import EtcdCheck as EtcdCheck
    from quorate.primitives.etcd import EtcdDelete as EtcdDelete
    from quorate.primitives.etcd import EtcdDeleted as EtcdDeleted
    from quorate.primitives.etcd import EtcdEntry as EtcdEntry
    from quorate.primitives.etcd import EtcdFlag as EtcdFlag
    from quorate.primitives.etcd import EtcdHistory as EtcdHistory
    from quorate.primitives.etcd import EtcdLease as EtcdLease
    from quorate.primitives.etcd import EtcdOutcome as EtcdOutcome
    from quorate.primitives.etcd import EtcdPage as EtcdPage
    from quorate.primitives.etcd import EtcdPut as EtcdPut
    from quorate.primitives.etcd import EtcdRange as EtcdRange
    from quorate.primitives.etcd import EtcdRelation as EtcdRelation
    from quorate.primitives.etcd import EtcdResult as EtcdResult
    from quorate.primitives.etcd import EtcdTarget as EtcdTarget
    from quorate.primitives.etcd import EtcdTransaction as EtcdTransaction
    from quorate.primitives.group import Group as Group
    from quorate.primitives.group import Member as Member
    from quorate.primitives.group import Membership as Membership
    from quorate.primitives.group import MembershipEnded as MembershipEnded
    from quorate.primitives.group import Message as Message
    from quorate.primitives.group import Reply as Reply
    from quorate.primitives.handle import LINEARIZABLE as LINEARIZABLE
    from quorate.primitives.handle import SEQUENTIAL as SEQUENTIAL
    from quorate.primitives.handle import Causal as Causal
    from quorate.primitives.handle import ReadLevel as ReadLevel
    from quorate.primitives.handle import Stale as Stale
    from quorate.primitives.holding import Holder as Holder
    from quorate.primitives.id_generator import IdGenerator as IdGenerator
    from quorate.primitives.kv import AnyStep as AnyStep
    from quorate.primitives.kv import Check as Check
    from quorate.primitives.kv import Get as Get
    from quorate.primitives.kv import KeyRange as KeyRange
    from quorate.primitives.kv import Kv as Kv
    from quorate.primitives.kv import KvEntry as KvEntry
    from quorate.primitives.kv import KvHistory as KvHistory
    from quorate.primitives.kv import KvLease as KvLease
    from quorate.primitives.kv import KvPage as KvPage
    from quorate.primitives.kv import LeaseInfo as LeaseInfo
    from quorate.primitives.kv import Put as Put
    from quorate.primitives.kv import Remove as Remove
    from quorate.primitives.kv import TransactionResult as TransactionResult
    from quorate.primitives.latch import Latch as Latch
    from quorate.primitives.list import List as List
    from quorate.primitives.lock import Grant as Grant
    from quorate.primitives.lock import HeldLocks as HeldLocks
    from quorate.primitives.lock import Lock as Lock
    from quorate.primitives.lock import Locks as Locks
    from quorate.primitives.log import EntriesMissed as EntriesMissed
    from quorate.primitives.log import Log as Log
    from quorate.primitives.log import LogEntry as LogEntry
    from quorate.primitives.log import LogInfo as LogInfo
    from quorate.primitives.map import Added as Added
    from quorate.primitives.map import CachedMap as CachedMap
    from quorate.primitives.map import Entry as Entry
    from quorate.primitives.map import KeyGrant as KeyGrant
    from quorate.primitives.map import KeyLock as KeyLock
    from quorate.primitives.map import Map as Map
    from quorate.primitives.multimap import Multimap as Multimap
    from quorate.primitives.own import Machine as Machine
    from quorate.primitives.own import StateMachine as StateMachine
    from quorate.primitives.own import StateTable as StateTable
    from quorate.primitives.own import command as command
    from quorate.primitives.own import query as query
    from quorate.primitives.position import Position as Position
    from quorate.primitives.queue import Queue as Queue
    from quorate.primitives.queue import QueueFull as QueueFull
    from quorate.primitives.read_write_lock import ReadGrant as ReadGrant
    from quorate.primitives.read_write_lock import ReadLock as ReadLock
    from quorate.primitives.read_write_lock import ReadWriteHolder as ReadWriteHolder
    from quorate.primitives.read_write_lock import ReadWriteLock as ReadWriteLock
    from quorate.primitives.read_write_lock import WriteGrant as WriteGrant
    from quorate.primitives.read_write_lock import WriteLock as WriteLock
    from quorate.primitives.semaphore import Permit as Permit
    from quorate.primitives.semaphore import PermitCounts as PermitCounts
    from quorate.primitives.semaphore import PermitHolder as PermitHolder
    from quorate.primitives.semaphore import Semaphore as Semaphore
    from quorate.primitives.semaphore import TooFewPermits as TooFewPermits
    from quorate.primitives.set import Set as Set
    from quorate.primitives.sorted_map import Page as Page
    from quorate.primitives.sorted_map import SortedMap as SortedMap
    from quorate.primitives.sorted_set import SortedSet as SortedSet
    from quorate.primitives.steps import NotApplied as NotApplied
    from quorate.primitives.steps import Step as Step
    from quorate.primitives.steps import step as step
    from quorate.primitives.tree import HasChildren as HasChildren
    from quorate.primitives.tree import NoParent as NoParent
    from quorate.primitives.tree import Tree as Tree
    from quorate.primitives.unreadable import Unreadable as Unreadable
    from quorate.primitives.value import Value as Value
    from quorate.primitives.watch import Event as Event
    from quorate.primitives.watching import Watch as Watch
    from quorate.primitives.work_queue import Task as Task
    from quorate.primitives.work_queue import TaskInfo as TaskInfo
    from quorate.primitives.work_queue import Work as Work
    from quorate.primitives.work_queue import WorkLimits as WorkLimits
    from quorate.primitives.work_queue import WorkQueue as WorkQueue
    from quorate.primitives.work_queue import WorkStats as WorkStats
    from quorate.router.certificates import Tls as Tls
    from quorate.router.client.client import Client as Client
    from quorate.router.client.client import Session as Session
    from quorate.router.client.client import connect as connect
    from quorate.router.client.together import Together as Together
    from quorate.shards.node.embedding import embedded as embedded
    from quorate.shards.process.config import DirectoryInUse as DirectoryInUse
    from quorate.shards.process.config import NodeFailed as NodeFailed
    from quorate.shards.process.config import StartError as StartError

__version__: Final = "0.1.0"

_ELSEWHERE: Final = {
    "quorate.ops.nodes.replica": ("Replica", "ReplicaConfig"),
    "quorate.primitives.errors": (
        "BadPosition", "ClientClosed", "CommandRefused", "Compacted", "ConfigMismatch", "Deleted", "DiskFull",
        "OutcomeUnknown", "OverflowRefused", "Overloaded", "PermissionDenied", "ProtocolError",
        "QuorateError", "QuotaExceeded", "Retry", "SessionClosing", "SessionLost", "TooLarge", "TypeMismatch",
        "Unavailable", "UpgradeNeeded", "WatchOverflow",
    ),
    "quorate.primitives.handle": ("LINEARIZABLE", "SEQUENTIAL", "Causal", "ReadLevel", "Stale"),
    "quorate.primitives.holding": ("Holder",),
    "quorate.primitives.position": ("Position",),
    "quorate.primitives.steps": ("NotApplied", "Step", "step"),
    "quorate.primitives.unreadable": ("Unreadable",),
    "quorate.primitives.watch": ("Event",),
    "quorate.primitives.watching": ("Watch",),
    "quorate.router.certificates": ("Tls",),
    "quorate.router.client.client": ("Client", "Session", "connect"),
    "quorate.router.client.together": ("Together",),
    "quorate.shards.process.config": ("DirectoryInUse", "NodeFailed", "StartError"),
    "quorate.shards.node.embedding": ("embedded",),
}
_WHERE: Final = {
    **{name: module for module, names in _ELSEWHERE.items() for name in names},
    **{name: found.module for found in TYPES for name in (found.handle, *found.exports)},
}

_MODULES: Final = ("blocking", "testing")
__all__ = list(_WHERE)


def __getattr__(name: str) -> Any:
    module = _WHERE.get(name)
    if name in _MODULES:
        return import_module(f"quorate.{name}")
    if module is None:
        raise AttributeError(f"module 'quorate' has no attribute {name!r}")
    value = getattr(import_module(module), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__, *_MODULES})
