"""An object of each public class, and arguments for each of its methods."""

from __future__ import annotations

import inspect
from typing import Any

from trio.testing import wait_all_tasks_blocked

import quorate

MAP = {
    "add_once": ("n", "x"),
    "clear": (),
    "compare_and_set": ("a", 1, 2),
    "contains": ("a",),
    "entry": ("a",),
    "get": ("a",),
    "get_and_put": ("a", 2),
    "get_many": (["a", "b"],),
    "increment": ("a",),
    "pop": ("a",),
    "put": ("b", 2),
    "put_if_absent": ("b", 2),
    "put_many": ({"b": 1},),
    "remove": ("a",),
    "replace": None,
    "set_ttl": ("a", 5),
    "size": (),
    "ttl": ("a",),
}
SET = {
    "add": ("b",),
    "add_all": (["b", "c"],),
    "clear": (),
    "contains": ("a",),
    "discard_all": (["a"],),
    "remove": ("a",),
    "retain_all": ([],),
    "size": (),
}
SORTED = {
    "append": ("p",),
    "ceiling": ("a",),
    "count": (),
    "first": (),
    "floor": ("a",),
    "higher": ("",),
    "last": (),
    "lower": ("z",),
    "pop_first": (),
    "pop_last": (),
}
KEYS = {
    "contains": ("a",),
    "entry": ("a",),
    "get": ("a",),
    "history": (),
    "put": ("b", "2"),
    "size": (),
    "put_if_absent": ("b", "2"),
    "remove": ("a",),
    "replace": None,
    "transact": ([], []),
    "compact": (2,),
    "remove_range": ("a", "b"),
}
ARGUMENTS: dict[str, dict[str, Any]] = {
    "Map": MAP,
    "SortedMap": MAP | SORTED | {"append": ("p", 1)},
    "Set": SET | {"add_all": (["b", "c"],)},
    "SortedSet": SET | SORTED | {"add_all": (["b"],)},
    "Counter": {"add": (2,), "compare_and_set": (0, 1), "get_and_add": (2,), "set": (3,)},
    "Value": {"compare_and_set": (1, 2), "get_and_set": (2,), "replace": None, "set": (2,)},
    "Queue": {"offer": (2,), "offer_many": ([2, 3],)},
    "List": {
        "append": (2,),
        "extend": ([2],),
        "get": (0,),
        "index": (1,),
        "insert": (0, 2),
        "remove": (1,),
        "set": (0, 2),
    },
    "WorkQueue": {
        "complete_many": ([],),
        "get": (1,),
        "remove": (1,),
        "retry": (2,),
        "submit": (1,),
        "submit_many": ([1, 2],),
        "take_many": (2,),
    },
    "Task": {"extend": (5,)},
    "CounterMap": {
        "add": ("a", 1),
        "add_many": ({"b": 1},),
        "compare_and_set": ("a", 1, 2),
        "contains": ("a",),
        "decrement": ("a",),
        "discard": ("a",),
        "get": ("a",),
        "get_and_add": ("a", 1),
        "get_many": (["a"],),
        "increment": ("a",),
        "remove": ("a",),
        "set": ("a", 4),
    },
    "Multimap": {
        "contains": ("a", 1),
        "contains_key": ("a",),
        "count": ("a",),
        "get": ("a",),
        "put": ("a", 2),
        "put_many": ([("b", 1)],),
        "remove": ("a", 1),
        "remove_all": ("a",),
        "replace_values": ("a", [3]),
    },
    "Group": {
        "forget": ("nobody",),
        "join": ("b",),
        "member": ("a",),
        "send": ("a", 1),
        "send_all": (1,),
        "send_any": (1,),
        "try_join": ("b",),
    },
    "Membership": {"acknowledge": (quorate.Message(1, None),), "update": ("new",)},
    "Election": dict.fromkeys(("anoint", "demote", "evict", "promote"), (1,)),
    "IdGenerator": {"take": (2,)},
    "Log": {
        "append": (2,),
        "append_many": ([2, 3],),
        "forget": ("c",),
        "get": (0,),
        "save": ("c", 1),
        "saved": ("c",),
        "trim": (1,),
    },
    "Machine": {"ask": ("total",), "call": ("add", 1)},
    "Tree": {
        "contains": ("/a",),
        "create": ("/b", 1),
        "entry": ("/a",),
        "get": ("/a",),
        "put": ("/a", 2),
        "remove": ("/a",),
        "set": ("/a", 2),
    },
    "Kv": KEYS | {"grant": (5,), "keep_history": (5,)},
    "Etcd": KEYS | {"grant": (5,), "lease": (7,), "lease_keys": (7,), "renew": (7,), "revoke": (7,)},
}
"""For each class, the arguments of the methods that need some. None: a key, a value and their revision."""


async def prepared(shop: Any, kind: str) -> Any:
    """An object of this class, whose primitive has something in it. ``shop`` opens the primitive."""
    keyed = {"Map": shop.map, "SortedMap": shop.sorted_map, "Multimap": shop.multimap}
    grants = {"KeyGrant": "KeyLock", "Grant": "Lock", "HeldLocks": "Locks", "Permit": "Semaphore"}
    grants |= {"ReadGrant": "ReadLock", "WriteGrant": "WriteLock"}
    if kind in grants:
        return await (await prepared(shop, grants[kind])).acquire()
    if kind in keyed or kind in ("Kv", "Etcd", "KeyLock", "KvLease"):
        handle = {**keyed, "Etcd": shop.etcd, "KeyLock": shop.map}.get(kind, shop.kv)("p")
        await handle.put("a", "1" if kind == "Etcd" else 1)
        if kind == "Etcd":
            await handle.grant(5, lease=7)
        if kind == "KvLease":
            return await handle.grant(5)
        return handle.lock("a") if kind == "KeyLock" else handle
    if kind in ("WorkQueue", "Task"):
        handle = shop.work_queue("p")
        await handle.submit(1)
        await handle.submit(2, delay=5)
        return handle if kind == "WorkQueue" else await handle.take()
    if kind in ("Election", "Term", "Group", "Membership"):
        handle = shop.election("p") if kind in ("Election", "Term") else shop.group("p")
        held = await (handle.stand() if kind in ("Election", "Term") else handle.join("a"))
        await wait_all_tasks_blocked()  # A term sends ATTEND in the background.
        return handle if kind in ("Election", "Group") else held
    if kind == "Registration":
        async with shop.group("p").register("a") as registration:
            return registration
    if kind in ("ReadLock", "WriteLock", "Locks", "Round"):
        both, lock = shop.read_write_lock("p"), shop.lock("p")
        others = {"ReadLock": both.read(), "WriteLock": both.write()}
        others["Locks"] = quorate.Locks(lock._port, lock._ref.namespace, [lock._ref.name])
        return others[kind] if kind in others else await shop.barrier("p", parties=1).enter()
    if kind == "RateLimit":
        return shop.rate_limit("p", rate=5)
    handle = shop.open(getattr(quorate, kind).NAME, "p")
    fill = {"Set": ("add", "a"), "SortedSet": ("add", "a"), "Value": ("set", 1), "Queue": ("offer", 1)}
    fill |= {"List": ("append", 1), "CounterMap": ("set", "a", 1), "Log": ("append", 1)}
    fill |= {"Tree": ("create", "/a", 1)}
    if kind in fill:
        await getattr(handle, fill[kind][0])(*fill[kind][1:])
    return handle


def examples(method: Any) -> tuple[Any, ...]:
    """Arguments for a method that ``ARGUMENTS`` does not list, by their annotations; 1 is a key or value."""
    by_type = {"str": "a", "bytes": b"a", "bool": True, "Iterable": [1], "Sequence": [1], "Mapping": {"a": 1}}
    return tuple(
        by_type.get(str(one.annotation).partition("[")[0], 1)
        for one in inspect.signature(method).parameters.values()
        if one.default is one.empty and one.kind <= one.POSITIONAL_OR_KEYWORD
    )


async def arguments_for(owner: Any, kind: str, name: str) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """The arguments and options for a method of ``owner``, which :func:`prepared` has made."""
    waits = {"compute": ("a", abs) if "Map" in kind else (abs,), "wait_for": (["a"],)}
    arguments, options = ARGUMENTS.get(kind, {}).get(name, waits.get(name, ())), {}
    if name == "wait_for_change":
        arguments = ({"a": 0},)
    elif name == "configure":
        options = {owner.SETTING: 7}
    elif name in ("set_limits", "set_lane_limits"):
        options = {"running": 7}
    elif name == "retain":
        options = {"entries": 7}
    elif name == "check" and kind in ("Map", "SortedMap", "Value"):
        arguments = () if kind == "Value" else ("a",)
        options = {"revision": (await owner.entry(*arguments)).revision}
    elif arguments is None:
        key = () if kind == "Value" else ("a",)
        entry = await owner.entry(*key)
        arguments, options = (*key, "2"), {"revision": entry[2] if kind == "Etcd" else entry.revision}
    return arguments or examples(getattr(owner, name)), options
