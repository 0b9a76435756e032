"""The registry of all types of primitives, with one entry for each type; see
``docs/develop/adding-a-type.md``.

Modules are imported when they are first used, so that a client loads only the handles that it uses.
"""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Final, NamedTuple, cast

if TYPE_CHECKING:
    from quorate.primitives.handles.handle import Handle
    from quorate.primitives.replicated.machine import Machine


class PrimitiveType(NamedTuple):
    """Describes one type of primitive. Its name determines where its code is. For example, a type called
    ``high_water`` has the handle ``HighWater`` in ``types/high_water/handle.py``, and the state machine
    ``HighWaterMachine`` in ``machine.py`` beside it."""

    name: str
    """The type's name. It is also the name of the client's method that opens the type, and of its CLI command
    group."""
    summary: str
    """The command group's line in ``quorate --help``."""
    exports: tuple[str, ...] = ()
    """The names that ``quorate`` exports from the handle's module besides the handle."""
    command: str = ""
    """The name of the type's CLI command group, if it differs from the type's name."""
    features: str = ""
    """Extra text for the type's row in the table of types. It follows the first paragraph of the handle's
    docstring."""

    @property
    def handle(self) -> str:
        """The name of the handle's class."""
        return "".join(part.capitalize() for part in self.name.split("_"))

    @property
    def commands(self) -> str:
        """The name of the type's CLI command group. The group's module in ``ops/commands/data/types`` has the
        same name, with underscores in place of hyphens."""
        return self.command or self.name.replace("_", "-")

    @property
    def module(self) -> str:
        """The handle's module."""
        return f"quorate.primitives.types.{self.name}.handle"

    @property
    def machine_module(self) -> str:
        """The state machine's module."""
        return f"quorate.primitives.types.{self.name}.machine"


TYPES: Final = (
    PrimitiveType(
        "map",
        "Maps: values by key.",
        ("Added", "CachedMap", "Entry", "KeyGrant", "KeyLock"),
        features="With times to live, conditional writes and a lock for each key.",
    ),
    PrimitiveType("counter", "Counters: 64-bit numbers to add to."),
    PrimitiveType(
        "lock",
        "Locks: run a command while holding one.",
        ("Grant", "HeldLocks", "Locks"),
        features="With fencing tokens. `client.locks` holds several at once.",
    ),
    PrimitiveType("value", "Values: a single value, with compare-and-set.", features="With compare-and-set."),
    PrimitiveType("set", "Sets: distinct elements."),
    PrimitiveType("queue", "Queues: first in, first out; each element goes to one consumer.", ("QueueFull",)),
    PrimitiveType(
        "election",
        "Elections: run a command on one host at a time.",
        ("Candidate", "Deposed", "Leadership", "Term"),
        features="With fencing tokens.",
    ),
    PrimitiveType("list", "Lists: elements by index."),
    PrimitiveType(
        "work_queue",
        "Work queues: tasks that workers complete, with retries and dead letters.",
        ("LaneStats", "Task", "TaskFailed", "TaskInfo", "Work", "WorkLimits", "WorkStats"),
        features="With priorities, lanes, delays, retries, results and dead letters.",
    ),
    PrimitiveType(
        "semaphore",
        "Semaphores: run a command while holding one of several permits.",
        ("Permit", "PermitCounts", "PermitHolder", "TooFewPermits"),
        features="They are held one or several at a time.",
    ),
    PrimitiveType(
        "read_write_lock",
        "Read-write locks: many readers or one writer at a time.",
        ("ReadGrant", "ReadLock", "ReadWriteHolder", "WriteGrant", "WriteLock"),
    ),
    PrimitiveType(
        "counter_map",
        "Counter maps: a number for each key.",
        features="It is listed by key, or by number for rankings.",
    ),
    PrimitiveType(
        "multimap",
        "Multimaps: several values for each key.",
        features="They stay in the order in which they were put.",
    ),
    PrimitiveType(
        "group",
        "Groups of clients: members with metadata, and messages to them.",
        ("Member", "Membership", "MembershipEnded", "Message", "Registration", "Reply"),
        command="client-group",
        features="Members have metadata and get messages. It is not a Raft group.",
    ),
    PrimitiveType(
        "sorted_map",
        "Sorted maps: values by key, in order, with ranges.",
        ("Page",),
        features="It can generate keys.",
    ),
    PrimitiveType("sorted_set", "Sorted sets: distinct elements, in order, with ranges."),
    PrimitiveType("latch", "Latches: wait until others have counted down."),
    PrimitiveType(
        "barrier",
        "Barriers: parties that wait for each other.",
        ("BrokenBarrier", "Round"),
        features="Parties can work in rounds.",
    ),
    PrimitiveType("id_generator", "Id generators: numbers that are unique among all clients."),
    PrimitiveType(
        "rate_limit",
        "Rate limits: how often calls may pass for each key.",
        ("RateDecision",),
        features="A call over the limit waits, or is refused.",
    ),
    PrimitiveType(
        "log",
        "Logs: entries in order, for any number of readers.",
        ("EntriesMissed", "LogEntry", "LogInfo"),
        features="With named consumers and retention.",
    ),
    PrimitiveType(
        "machine",
        "Machines: state machines of your own.",
        ("FailedCall", "StateMachine", "StateTable", "StateValue", "command", "query"),
        features="There is a [guide](docs/use/state-machines.md).",
    ),
    PrimitiveType(
        "tree",
        "Trees: values by path.",
        ("HasChildren", "NoParent"),
        features="With watches of whole branches.",
    ),
    PrimitiveType(
        "kv",
        "Key spaces: transactions over several keys, earlier revisions and leases, as in etcd.",
        (
            "AnyStep",
            "Check",
            "Get",
            "KeyRange",
            "KvEntry",
            "KvHistory",
            "KvLease",
            "KvPage",
            "LeaseInfo",
            "Put",
            "Remove",
            "TransactionResult",
        ),
    ),
    PrimitiveType(
        "etcd",
        "Key spaces that etcd's clients use, with its revisions, transactions and leases.",
        (
            "EtcdCheck",
            "EtcdDelete",
            "EtcdDeleted",
            "EtcdEntry",
            "EtcdFlag",
            "EtcdHistory",
            "EtcdLease",
            "EtcdOutcome",
            "EtcdPage",
            "EtcdPut",
            "EtcdRange",
            "EtcdRelation",
            "EtcdResult",
            "EtcdTarget",
            "EtcdTransaction",
        ),
    ),
)


def machines() -> dict[int, Machine]:
    """Creates a new state machine for each type, including the catalog. Returns them by type number."""
    from quorate.primitives.host.partitions.catalog import CatalogMachine

    machine_by_type: dict[int, Machine] = {CatalogMachine.TYPE: CatalogMachine()}
    for primitive_type in TYPES:
        module = import_module(primitive_type.machine_module)
        machine = cast("Machine", getattr(module, f"{primitive_type.handle}Machine")())
        machine_by_type[machine.TYPE] = machine
    return machine_by_type


@cache
def load_handle_class(name: str) -> type[Handle]:
    """Returns the handle class of the type called ``name``. Raises KeyError for an unknown type."""
    primitive_type = next((primitive_type for primitive_type in TYPES if primitive_type.name == name), None)
    if primitive_type is None:
        raise KeyError(name)
    return cast("type[Handle]", getattr(import_module(primitive_type.module), primitive_type.handle))


@cache
def names_by_number() -> dict[int, str]:
    """Returns the names of the types by their numbers."""
    from quorate.primitives.wire.records import Type

    return {number: machine.NAME for number, machine in machines().items() if number > Type.SYSTEM}
