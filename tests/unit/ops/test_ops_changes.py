"""Commands of administrators: an election delays them, and none of them claims more or less than it knows."""

from __future__ import annotations

import math
import shlex
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

import quorate.ops.cli.common
import quorate.ops.commands.cluster.changes
from quorate.ops.cli.common import ELECTION_WAIT_S, CommonOptions, administer, retry_until_final
from quorate.ops.cli.exits import CONDITION, FAILED, NOT_FOUND, UNAVAILABLE, UNKNOWN, Failure
from quorate.ops.commands.cluster import group, member, waits
from quorate.ops.nodes.hosts import Address, parse_address
from quorate.primitives.errors import Code, OutcomeUnknown, ProtocolError, Unavailable
from quorate.router.client.client import Client
from quorate.router.session.network.node_requests import REFUSED_MAX, NodeRequests
from quorate.router.session.settings import SessionSettings
from quorate.router.wire.frames import HEADER_BYTES, decode_control

ELECTION = Unavailable("this node cannot reach a leader of the group")


class Cluster:
    """A client of a cluster of some nodes. Each request takes the next of ``failures``, unless it is None."""

    def __init__(self, nodes: int = 3, replicas: int = 3) -> None:
        self.failures: list[BaseException | None] = []
        self.done: list[tuple[Any, ...]] = []
        self.replicas = replicas
        self.nodes = [
            {
                "node": at,
                "name": f"n{at}",
                "state": "active",
                "connected": True,
                "replicas": 4,
                "client": f"127.0.0.1:{7400 + at}",
                "peer": f"127.0.0.1:{7500 + at}",
                "labels": {},
            }
            for at in range(1, nodes + 1)
        ]

    async def admin(self, operation: str, *arguments: Any) -> Any:
        await trio.lowlevel.checkpoint()
        failure = self.failures.pop(0) if self.failures else None
        if failure is not None:
            raise failure
        if operation != "cluster":
            self.done.append((operation, *arguments))
            if operation == "member-remove":
                self.nodes = [node for node in self.nodes if node["node"] != arguments[0]]
            return {"without_quorum": []} if operation == "member-replace" else {}
        return {
            "nodes": list(self.nodes),
            "replicas": self.replicas,
            "slots_left": 0,
            "moves": [],
            "evening_out_slots": False,
            "emptied_groups": [],
        }


@pytest.fixture
def enter(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: trio.testing.MockClock
) -> Callable[[Cluster], None]:
    def use(cluster: Cluster) -> None:
        @asynccontextmanager
        async def connect(common: CommonOptions, **options: Any) -> AsyncIterator[Cluster]:
            yield cluster

        monkeypatch.setattr(quorate.ops.cli.common, "within_limit", connect)
        monkeypatch.setattr(quorate.ops.commands.cluster.changes, "waiting", connect)

    return use


async def test_a_command_waits_for_the_end_of_an_election_and_is_accepted_once(
    enter: Callable[[Cluster], None],
) -> None:
    cluster = Cluster()
    cluster.failures = [ELECTION, ELECTION, None, ELECTION, ELECTION]  # Before and after it is accepted.
    enter(cluster)
    assert await group.split(1) == 0
    assert cluster.done == [("group-split", 1)]
    assert not cluster.failures


async def test_a_command_gives_up_after_its_time_limit(autojump_clock: trio.testing.MockClock) -> None:
    for limit_s, given_s in ((30, 30), (math.inf, 10)):
        cluster, began = Cluster(), trio.current_time()
        cluster.failures = [ELECTION] * 1000
        with trio.move_on_after(limit_s), pytest.raises(Failure, match="quorate status") as failure:
            await administer(cast(Client, cluster), "group-split", 1)
        assert failure.value.code == UNAVAILABLE
        assert given_s - 1 < trio.current_time() - began < given_s


@pytest.mark.parametrize(("limit_s", "asking_s"), [(math.inf, 0), (1, 0), (1, math.inf), (0.01, 0)])
async def test_a_report_is_kept_if_no_election_ends_before_the_time_limit(
    limit_s: float, asking_s: float, autojump_clock: trio.testing.MockClock
) -> None:
    answers = ["first"]

    async def ask() -> str:
        await trio.sleep(asking_s)
        answers.append(f"answer {len(answers)}")
        return answers[-1]

    with trio.fail_after(limit_s):
        assert await retry_until_final("first", lambda answer: False, ask) == answers[-1]
    assert min(limit_s, ELECTION_WAIT_S) - 0.5 < trio.current_time() <= ELECTION_WAIT_S


@pytest.mark.parametrize(
    ("error", "code", "text"),
    [
        (KeyboardInterrupt(), None, "n3 is still being removed"),
        (Failure("", 143), 143, "n3 is still being removed"),
        (Failure("nothing arrived", CONDITION), CONDITION, ""),
        (OutcomeUnknown("the answer was lost"), UNKNOWN, ""),
    ],
)
async def test_a_command_that_ends_early_says_that_the_change_goes_on(
    enter: Callable[[Cluster], None],
    capsys: pytest.CaptureFixture[str],
    error: BaseException,
    code: int | None,
    text: str,
) -> None:
    cluster = Cluster(5)
    cluster.failures = [None, None, error]
    enter(cluster)
    with pytest.raises(type(error) if code != UNKNOWN else Failure) as raised:
        await member.remove("n3")
    assert code == getattr(raised.value, "code", None)
    assert "n3 is still being removed" in (capsys.readouterr().err if text else str(raised.value))


@pytest.mark.parametrize(
    ("nodes", "replicas", "text"),
    [
        (4, 3, ""),
        (3, 3, "the cluster stops if it loses another node"),
        (2, 3, "only n1 keeps the data"),
        (5, 5, "survives the loss of only 1 more, not 2"),
    ],
)
async def test_removing_a_node_says_what_the_cluster_does_not_survive_any_more(
    enter: Callable[[Cluster], None], capsys: pytest.CaptureFixture[str], nodes: int, replicas: int, text: str
) -> None:
    enter(Cluster(nodes, replicas))
    assert await member.remove(f"n{nodes}") == 0
    printed = capsys.readouterr()
    assert printed.out == "" and text in printed.err and bool(text) == bool(printed.err)


@pytest.mark.parametrize("background", [False, True])
async def test_the_warning_counts_a_removal_that_began_meanwhile(
    enter: Callable[[Cluster], None], capsys: pytest.CaptureFixture[str], background: bool
) -> None:
    class Overtaken(Cluster):
        async def admin(self, operation: str, *arguments: Any) -> Any:
            return {**await super().admin(operation, *arguments), "also_leaving": [2]}

    enter(Overtaken())
    assert await member.remove("n3", background=background) == 0
    assert "only n1 keeps the data" in capsys.readouterr().err


async def test_a_replacement_promises_no_data_that_a_new_node_cannot_get(
    enter: Callable[[Cluster], None], capsys: pytest.CaptureFixture[str]
) -> None:
    class Stuck(Cluster):
        async def admin(self, operation: str, *arguments: Any) -> Any:
            return {**await super().admin(operation, *arguments), "without_quorum": [1]}

    enter(Stuck())
    await member.replace("n3", accept_loss=True)
    said = capsys.readouterr().err
    assert "does not bring those groups back" in said and "can be started again" not in said


async def test_commands_name_the_next_step(
    enter: Callable[[Cluster], None], capsys: pytest.CaptureFixture[str]
) -> None:
    cluster = Cluster()
    enter(cluster)
    await member.replace("n2")
    printed = capsys.readouterr()
    assert printed.out.startswith("quorate serve --name n2 --data ./n2 --listen 127.0.0.1:7402 ")
    assert printed.out.endswith("--join 127.0.0.1:7501,127.0.0.1:7503\n") and "empty directory" in printed.err
    with pytest.raises(Failure, match="not a valid node name"):
        await member.add("bad name!")
    for refusal, text, code in (
        ("there is no operation 'cluster'", "upgrade every node first", FAILED),
        ("this release knows levels 16 to 16, not 17", "upgrade every node first", FAILED),
        ("there is no group 9", "there is no group 9", NOT_FOUND),
    ):
        cluster.failures = [ProtocolError(refusal)]
        with pytest.raises(Failure, match=text) as failure:
            await group.split(9)
        assert failure.value.code == code


@pytest.mark.interpreted
def test_a_request_that_must_not_be_repeated_fails_with_its_connection_and_others_change_the_node() -> None:
    sent: list[tuple[str, str]] = []
    outcomes: dict[str, Any] = {}

    def send(link: SimpleNamespace, frame: bytes) -> None:
        envelope, _ = decode_control(frame[HEADER_BYTES:])
        sent.append((link.node, envelope[1]))

    context = SimpleNamespace(finish=lambda call, answer, error=None: outcomes.update({call.token: error}))
    nodes = {number: SimpleNamespace(node=name, is_silent=False) for number, name in enumerate("abc", 1)}
    routes = SimpleNamespace(nodes=nodes, is_refused=False)
    others = {3: nodes.pop(3), 4: SimpleNamespace(node="d", is_silent=False)}  # not connected yet
    connections = SimpleNamespace(
        routes=routes,
        send=send,
        expect=lambda now_ms, link: None,
        dial_replicas=lambda now_ms, group: nodes.update(others),
        settings=SessionSettings(),
    )
    dispatcher = SimpleNamespace(context=context, count=lambda call: call)
    requests = NodeRequests(cast(Any, connections), cast(Any, dispatcher))
    for operation in ("group-split", "member-remove"):
        requests.admin(operation, [1], token=operation)
    requests.send(0)
    requests.on_link_dropped(cast(Any, nodes.pop(1)))
    assert {name: type(error) for name, error in outcomes.items()} == {"group-split": OutcomeUnknown}
    requests.send(0)
    assert sent == [("a", "group-split"), ("a", "member-remove"), ("b", "member-remove")]
    requests.on_answer(0, [3, Code.UNAVAILABLE, "no leader"], b"")
    assert isinstance(outcomes["member-remove"], Unavailable)
    for number in range(4, 5 + REFUSED_MAX):
        requests.admin("cluster", [])
        requests.send(0)
        requests.on_answer(0, [number, Code.UNAVAILABLE, "no leader"], b"")
    assert [node for node, _ in sent[-4:]] == ["b", "b", "c", "d"]


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
async def test_the_command_for_another_node_is_accepted_by_serve_and_names_free_ports(
    enter: Callable[[Cluster], None], capsys: pytest.CaptureFixture[str], host: str
) -> None:
    cluster = Cluster(1)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family) as node, socket.socket(family) as other:
        node.bind((host, 0))
        port = node.getsockname()[1]
        cluster.nodes[0] |= {"client": str(Address(host, port)), "peer": str(Address(host, port))}
        with suppress(OSError):  # Then another program has this port, which is as well.
            other.bind((host, port + 1))
        enter(cluster)
        for given in (None, host, str(Address(host, 7400))):
            assert await member.add(host=given) == 0
            words = shlex.split(capsys.readouterr().out)
            asked = dict(zip(words[2::2], words[3::2], strict=True))
            listen, peer = (parse_address(asked[flag], flag) for flag in ("--listen", "--peer"))
            assert listen.host == peer.host == host
            assert len({port, port + 1, listen.port, peer.port}) == 4


async def test_adding_a_node_waits_until_a_restored_one_has_told_its_addresses(
    enter: Callable[[Cluster], None],
    capsys: pytest.CaptureFixture[str],
    autojump_clock: trio.testing.MockClock,
) -> None:
    cluster = Cluster(1)
    told = dict(cluster.nodes[0])
    cluster.nodes[0] |= {"client": "", "peer": ""}
    enter(cluster)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(member.add)
        await trio.sleep(0.5)
        cluster.nodes[0] |= told
    assert capsys.readouterr().out.endswith("--join 127.0.0.1:7501\n")


async def test_a_node_that_others_cannot_join_is_named(
    enter: Callable[[Cluster], None], capsys: pytest.CaptureFixture[str]
) -> None:
    cluster = Cluster(1)
    enter(cluster)
    assert await member.add(host="n2.test") == 0
    assert "other hosts cannot reach 127.0.0.1:7501" in capsys.readouterr().err
    cluster.nodes[0]["peer"] = "127.0.0.1:0"
    with pytest.raises(Failure, match="n1 does not listen for other nodes"):
        await member.add()
    with pytest.raises(Failure, match="expected a host name"):
        await member.add(host="http://n2.test")


async def test_a_finished_command_does_not_time_out_while_it_stops_looking_for_causes(
    enter: Callable[[Cluster], None],
) -> None:
    enter(Cluster())
    with trio.CancelScope() as timeout:
        async with waits.reading(CommonOptions()):
            await trio.lowlevel.checkpoint()
            timeout.cancel()
    assert not timeout.cancelled_caught
