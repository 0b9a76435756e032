"""The tree, from its machine to its handle."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from quorate.primitives.errors import Code
from quorate.primitives.types.tree.handle import HasChildren, NoParent, Tree
from quorate.primitives.types.tree.machine import HAS_CHILDREN, PATH, REMOVED_MAX, Flag, Op, QueryOp
from tests.helpers.local_group import Group, OnePrimitive
from tests.helpers.local_port import LocalPort


@pytest.fixture
def port() -> LocalPort:
    return LocalPort(Group())


async def everything(tree: Tree) -> dict[str, Any]:
    return {path: value async for path, value in tree.nodes()}


async def test_a_tree_answers_like_a_dict_of_paths(port: LocalPort) -> None:
    random, tree = Random(3), Tree(port, "", "t")
    names = ["a", "a ", "b", "ä", "\x01"]
    held: dict[str, Any] = {}
    for step in range(250):
        path = "".join(f"/{random.choice(names)}" for _ in range(random.choice((1, 2, 2, 3, 4))))
        above = path.rpartition("/")[0]
        below = [other for other in held if other.startswith(f"{path}/")]
        recursive = random.random() < 0.5
        match random.randrange(6):
            case 0 | 1:
                if above and above not in held and not recursive:
                    with pytest.raises(NoParent, match="does not exist: create it first"):
                        await tree.create(path, step)
                    continue
                assert await tree.create(path, step, recursive=recursive) == (None if path in held else path)
                if path not in held:
                    while above and above not in held:
                        held[above] = None
                        above = above.rpartition("/")[0]
                    held[path] = step
            case 2:
                assert (await tree.set(path, step) is not None) is (path in held)
                if path in held:
                    held[path] = step
            case 5:
                if above and above not in held and not recursive:
                    with pytest.raises(NoParent, match="does not exist: create it first"):
                        await tree.put(path, step)
                    continue
                revision = await tree.put(path, step, recursive=recursive)
                entry = await tree.entry(path)
                assert entry is not None
                assert (entry.value, entry.revision) == (step, revision)
                while above and above not in held:
                    held[above] = None
                    above = above.rpartition("/")[0]
                held[path] = step
            case 3:
                if below and not recursive:
                    with pytest.raises(HasChildren):
                        await tree.remove(path)
                    continue
                assert await tree.remove(path, recursive=recursive) is (path in held)
                for gone in (path, *below):
                    held.pop(gone, None)
            case _:
                assert await tree.get(path, "none") == held.get(path, "none")
                assert await tree.contains(path) is (path in held)
        for place in ("/", path):
            stem = "" if place == "/" else place
            wanted = {other[len(stem) + 1 :] for other in held if other.rpartition("/")[0] == stem}
            assert [name async for name in tree.children(place)] == sorted(wanted)
    assert await everything(tree) == held
    assert list(await everything(tree)) == sorted(held, key=lambda path: path.split("/")), "parents first"
    assert await tree.size() == len(held) > 5
    await tree.clear()
    assert await everything(tree) == {}


async def test_conditions_hold_a_node_at_its_revision(port: LocalPort) -> None:
    tree = Tree(port, "", "t")
    await tree.create("/a", 1)
    entry = await tree.entry("/a")
    assert entry is not None
    new = await tree.set("/a", 2, revision=entry.revision)
    assert new is not None
    assert await tree.set("/a", 3, revision=entry.revision) is None
    assert not await tree.remove("/a", revision=entry.revision)
    assert await tree.get("/a") == 2
    assert await tree.remove("/a", revision=new)


async def test_nodes_of_a_session_end_with_it_and_have_no_children(port: LocalPort) -> None:
    tree, other = Tree(port, "", "t"), Tree(LocalPort(port.group), "", "t")
    await tree.create("/workers")
    made = [await tree.create("/workers/w-", number, session=True, sequential=True) for number in range(3)]
    assert made == [f"/workers/w-{number:016}" for number in (1, 2, 3)]
    with pytest.raises(NoParent, match="a node above '/workers/w-0000000000000001/x' ends with a session"):
        await other.create(f"{made[0]}/x")
    assert await tree.remove(str(made[0]))
    async with other.watch("/workers") as events:
        port.session.expire()
        assert [name async for name in other.children("/workers")] == [], "at once, for every reader"
        assert await other.remove("/workers"), "it has no children any more"
        port.group.settle()
        received = [(event.kind, event.key) for event in [await events.__anext__() for _ in range(3)]]
    assert sorted(received) == [("expired", made[1]), ("expired", made[2]), ("removed", "/workers")]
    assert await other.size() == 0


async def test_a_cancelled_call_leaves_no_node_of_its_session(
    port: LocalPort, autojump_clock: MockClock
) -> None:
    tree, other = Tree(port, "", "t"), Tree(LocalPort(port.group), "", "t")
    kept = await tree.create("/kept", session=True)
    port.delivers = False
    with trio.move_on_after(0.01) as scope:
        await tree.create("/w-", session=True, sequential=True)
    assert scope.cancelled_caught
    assert [f"/{name}" async for name in other.children()] == [kept]


async def test_a_watch_of_a_subtree_sees_it_whole_and_nothing_else(port: LocalPort) -> None:
    tree = Tree(port, "", "t")
    await tree.create("/a/b/c", 1, recursive=True)
    await tree.create("/ab", 1)
    async with tree.watch("/a", initial=True) as events:
        listed = [await events.__anext__() for _ in range(3)]
        assert [(event.kind, event.key, event.value) for event in listed] == [
            ("listed", "/a", None),
            ("listed", "/a/b", None),
            ("listed", "/a/b/c", 1),
        ]
        await tree.set("/ab", 2)
        await tree.set("/a/b/c", 2)
        await tree.remove("/a", recursive=True)
        received = [await events.__anext__() for _ in range(4)]
    assert [(event.kind, event.key) for event in received] == [
        ("put", "/a/b/c"),
        ("removed", "/a/b/c"),
        ("removed", "/a/b"),
        ("removed", "/a"),
    ]


async def test_a_large_subtree_goes_in_parts_and_never_leaves_a_node_without_its_parent() -> None:
    group = Group()
    tree = Tree(LocalPort(group), "", "t")
    await tree.create("/keep")
    for number in range(REMOVED_MAX * 2):
        await tree.create(f"/big/{number % 7}/{number}", recursive=True)
    seen = []
    async with tree.watch("/big") as events:
        assert await tree.remove("/big", recursive=True)
        for _ in range(REMOVED_MAX * 2 + 8):
            seen.append((await events.__anext__()).key)
    assert all(path.rpartition("/")[0] not in seen[:at] for at, path in enumerate(seen)), "children first"
    assert await everything(tree) == {"/keep": None}


async def test_one_of_two_calls_that_remove_a_large_subtree_says_that_it_did(port: LocalPort) -> None:
    tree = Tree(port, "", "t")
    done: list[bool] = []
    for number in range(REMOVED_MAX * 2):
        await tree.create(f"/big/{number}", recursive=True)

    async def remove(by: LocalPort) -> None:
        done.append(await Tree(by, "", "t").remove("/big", recursive=True))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(remove, port)
        nursery.start_soon(remove, LocalPort(port.group))
    assert sorted(done) == [False, True]
    assert await tree.size() == 0


def test_a_node_with_many_children_of_an_ended_session_can_be_removed_once_they_are_gone() -> None:
    one = OnePrimitive("t", Tree.TYPE)
    a, b = one.sessions(2)
    one.do(b, Op.CREATE, b"\x03w\0", 0, body=b"\xf6")
    for number in range(1000):  # more than a command passes
        one.do(a, Op.CREATE, f"\x03w\0{number}\0".encode(), Flag.SESSION, body=b"\xf6")
    a.expire()
    answer = one.do(b, Op.REMOVE, b"\x03w\0", 0, 0)
    assert (answer.code, answer.result) == (Code.CONDITION, HAS_CHILDREN)
    one.group.settle()
    assert one.do(b, Op.REMOVE, b"\x03w\0", 0, 0).code == Code.OK


async def test_a_tree_of_any_depth_costs_the_same(port: LocalPort) -> None:
    """A read takes one row, and a listing of children passes what is below them."""
    tree = Tree(port, "", "t")
    deep = "".join(f"/{number}" for number in range(100))
    assert await tree.create(deep, "here", recursive=True) == deep
    assert await tree.get(deep) == "here"
    for number in range(300):
        await tree.create(f"/0/1/x{number}", number)
    await tree.create("/z")
    passed = port.group.rows
    scans = 0
    scan = type(passed).scan

    def counted(self: Any, *args: Any, **named: Any) -> Any:
        nonlocal scans
        for row in scan(self, *args, **named):
            scans += 1
            yield row

    port.group.applier.flush(passed)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(type(passed), "scan", counted)
        assert [name async for name in tree.children()] == ["0", "z"]
    assert scans < 20
    with pytest.raises(ValueError, match="a path of 101 names; expected 100 at most"):
        await tree.create(f"{deep}/x")


@pytest.mark.parametrize("path", ["", "a", "a/b", "/a/", "//a", "/a//b", "/.", "/a/..", "/a\0b"])
async def test_what_is_no_path_is_refused_before_it_is_sent(port: LocalPort, path: str) -> None:
    tree = Tree(port, "", "t")
    with pytest.raises(ValueError, match="is no path"):
        await tree.create(path)
    with pytest.raises(ValueError, match="the top of a tree has no value"):
        await tree.get("/")
    assert not await tree.exists()


@pytest.mark.parametrize(
    "key", [b"\x03", b"\x03\0", b"\x03a", b"\x03a\0\0", b"\x02a\0", b"\x03\0a\0", b"\x03\xff\0", 5]
)
def test_leaders_refuse_malformed_paths(key: Any) -> None:
    assert PATH.size(key) == 0
    assert PATH.size(b"\x03a\0b\0") > 0


@pytest.mark.parametrize(
    ("op", "args", "body"),
    [
        (Op.CREATE, [b"\x03a", 0], b"x"),
        (Op.CREATE, [b"\x03a\0", 99], b"x"),
        (Op.CREATE, [b"\x03a\0", 0], b""),
        (Op.SET, [b"\x03a\0", 1, 0], b"x"),
        (Op.SET, [b"\x03a\0", 0], b"x"),
        (Op.REMOVE, [b"\x03a\0", 4, 0], b""),
        (Op.REMOVE, [b"\x03", 0, 0], b""),
        (Op.CLEAR, [1], b""),
        (99, [], b""),
    ],
)
def test_the_machine_refuses_what_an_older_leader_let_through(op: int, args: list[Any], body: bytes) -> None:
    one = OnePrimitive("t", Tree.TYPE)
    (who,) = one.sessions(1)
    assert one.do(who, op, *args, body=body).code == Code.BAD_REQUEST
    assert one.ask(QueryOp.CHILDREN, b"\x03", b"", 0, True).code == Code.BAD_REQUEST
    assert one.ask(QueryOp.CHILDREN).code == Code.BAD_REQUEST
    assert one.rows() == 0
