"""An operator's command that has to wait names the node that it waits for, and the remedy."""

from __future__ import annotations

from importlib import import_module
from pathlib import Path
from pkgutil import iter_modules

import pytest
import trio

from quorate.ops.cli import common
from quorate.ops.cli.exits import CONDITION
from tests.scenarios.operators.hosts import Hosts
from tests.scenarios.operators.run import NOTICE_S
from tests.scenarios.operators.scenes import play

COMMANDS = (
    "rebalance",
    "rebalance --dry-run",
    "pause",
    "resume",
    "cluster upgrade",
    "cluster timing",
    "cluster leader-zone",
    "member ls",
    "member copy-after 1m",
    "cluster replicas 1",
    "member drain n1",
    "member add",
    "member remove n2",
    "member replace n2",
    "member spare-after 1m",
    "group ls",
    "group show 1",
    "group move-leader 1 n1",
    "group add",
    "group remove 1",
    "group merge 1 2",
    "group split 1",
    "slot move 0 1",
    "session ls",
    "quota ls",
    "user set alice",
    "role ls",
    "snapshot save {folder}/backup",
)


async def kill(hosts: Hosts, *names: str) -> None:
    for name in names:
        await hosts.site.stop(name, is_kill=True)
    await trio.sleep(NOTICE_S)


@pytest.mark.parametrize("folder", ["cluster", "security"])
def test_no_command_takes_a_client_that_waits_in_silence(folder: str) -> None:
    package = import_module(f"quorate.ops.commands.{folder}")
    for found in iter_modules(package.__path__, f"{package.__name__}."):
        for name in ("connect_to_read", "connect_to_write", "waiting"):
            assert getattr(import_module(found.name), name, None) is not getattr(common, name), found.name


def test_without_a_majority_commands_name_the_missing_nodes(tmp_path: Path) -> None:
    async def scene(hosts: Hosts) -> None:
        await kill(hosts, "n2", "n3")
        for command in COMMANDS:
            ran = await hosts.run(*[word.format(folder=tmp_path) for word in command.split()], at=["n1"])
            assert ran.code and "n2 and n3 are not responding" in ran.errors, command
            assert "Start them with their old data" in ran.errors, command

    play(tmp_path, 3, scene)


def test_a_removal_names_the_node_that_must_take_the_replicas_and_ends_when_it_is_back(
    tmp_path: Path,
) -> None:
    async def scene(hosts: Hosts) -> None:
        await kill(hosts, "n4")
        ran = await hosts.run("member", "remove", "n3", at=["n1"])
        assert ran.code == CONDITION and "n4 is not responding" in ran.errors and "Restart it" in ran.errors
        assert "n4 is not responding" in (await hosts.run("status", "--replicas", at=["n1"])).errors
        await hosts.restart(hosts.all["n4"])
        assert not (await hosts.run("member", "remove", "n3", at=["n1"])).code

    play(tmp_path, 4, scene)


def test_status_names_a_lost_voter_until_its_advice_is_followed(tmp_path: Path) -> None:
    async def scene(hosts: Hosts) -> None:
        await kill(hosts, "n5")
        assert not (await hosts.run("member", "replace", "n5")).code
        await trio.sleep(30)
        assert "`quorate member replace n5`" in (await hosts.run("status", "--replicas")).errors
        assert await hosts.replace("n5")
        await trio.sleep(30)
        assert not (await hosts.run("status", "--replicas")).code

    play(tmp_path, 5, scene)
