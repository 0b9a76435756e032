"""What the operator does about each sentence of ``quorate status``.

It reads the words that people read, and it is naive: it does not know whether a missing disk will return. A
sentence that it does not know fails the run, so new advice needs a line here.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final

from tests.scenarios.operators.hosts import Hosts
from tests.scenarios.operators.simulated import SimulatedSite
from tests.scenarios.operators.site import Broken

Action = Callable[[Hosts, str], Awaitable[bool]]
"""Takes a line of ``status``. Returns whether the operator could do something."""
_NODE: Final = re.compile(r"\bn\d+(?:\+\d+)?(?![\d+]|\.\d)")
_REPLACE: Final = re.compile(r"`quorate member replace (\S+)`")
NOISE: Final = re.compile("slow calls in the last minute|% free| is slow: ")
"""What a busy or full test machine causes."""
_PASSING: Final = re.compile(
    "ha(s|ve) no leader|can reach only|is not ready|is rebalancing|slots are moving|is being re(mov|plac)ed"
    "|The balancer repairs this|catching up|an older release|has not joined it yet|opening its replicas"
    "|about to stop|Keep its old directory|no zone, but|if it loses the zone|stays down"
    "|is drained|Fewer groups|is receiving the data"
)
"""What passes by itself, or has a cause with a line of its own."""


async def _revive(hosts: Hosts, line: str) -> bool:
    """Restarts or replaces the first of the nodes for which that is possible."""
    named = line.partition(" not responding")[0] if "not responding" in line else line.partition(" of ")[2]
    # A running node starts its further processes only once it has a majority, so stopped nodes come first.
    for node in sorted(_NODE.findall(named), key=lambda one: hosts.site.is_running(hosts.find(one)[0].name)):
        host, number = hosts.find(node)
        is_missing = number in host.away or 1 in host.away
        if not is_missing:
            await hosts.restart(host)
            if hosts.site.is_running(host.name):
                return True
        gives_up = not hosts.can_mount(host) or hosts.random.random() < 0.6
        if gives_up and node in _REPLACE.findall(line) and await hosts.replace(node):
            return True
        if hosts.can_mount(host):
            await hosts.mount(host)
            return True
    return False


async def _repair_link(hosts: Hosts, line: str) -> bool:
    pair = frozenset(hosts.find(node)[0].name for node in _NODE.findall(line)[:2])
    if pair not in hosts.cuts:
        return False  # They may be about to connect.
    assert isinstance(hosts.site, SimulatedSite)
    hosts.say(f"repairs the link between {' and '.join(sorted(pair))}")
    hosts.cuts.remove(pair)
    hosts.site.set_cut(*sorted(pair), is_cut=False)
    return True


async def _run_command(hosts: Hosts, line: str) -> bool:
    return not (await hosts.run(*re.findall(r"`quorate (.+?)`", line)[0].split())).code


async def _make_room(hosts: Hosts, line: str) -> bool:
    return hosts.make_room(line)


async def _add(hosts: Hosts, line: str) -> bool:
    return await hosts.add() is not None


async def _replace(hosts: Hosts, line: str) -> bool:
    return await hosts.replace(_REPLACE.findall(line)[0])


async def _start_old_directory(hosts: Hosts, line: str) -> bool:
    host, number = hosts.find(re.findall(r"n\d+(?:\+\d+)?", line)[0])
    if number not in host.replaced:
        return False
    await hosts.mount_replaced(host, number)
    return True


_ACTIONS: Final[Mapping[str, Action]] = {
    "not responding": _revive,
    "it waits for the directory": _revive,
    "Repair the network": _repair_link,
    "once you free space there": _make_room,
    "`quorate resume`": _run_command,
    "`quorate cluster upgrade` switches": _run_command,
    "`quorate member add`": _add,
    "no node has taken its place": _replace,
    "restart the node with its old directory": _start_old_directory,
}


def lines_of(status: Mapping[str, Any]) -> list[str]:
    """What a status says about the cluster's health."""
    lines = [f"{one['text']} {one['more']}" for one in status["health"]]
    return [line for line in lines if not NOISE.search(line)]


async def follow(hosts: Hosts, lines: Sequence[str]) -> bool:
    """Does the first thing that can be done. Returns whether there was one."""
    for line in lines:
        action = next((action for words, action in _ACTIONS.items() if words in line), None)
        if action is None and not _PASSING.search(line):
            raise Broken(f"the operator does not know what to do about: {line}")
        if action is not None and await action(hosts, line):
            return True
    return False


def has_advice(lines: Sequence[str]) -> bool:
    """Whether a line tells the operator to do something."""
    return any(words in line for line in lines for words in _ACTIONS)
