"""What the operator needs of a place where hosts run."""

from __future__ import annotations

import io
from collections.abc import Callable, Sequence
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, Protocol

from quorate.ops.cli.app import build
from quorate.ops.cli.common import CommonOptions
from quorate.ops.cli.exits import explain
from quorate.ops.cli.program import Command

CLIENT_PORT: Final = 7400
PEER_PORT: Final = 7500
_PROGRAM: Final = build()


class Broken(Exception):
    """The cluster has broken a promise to its operator."""


@dataclass(slots=True)
class Host:
    """A computer, and the flags of its ``quorate serve``."""

    name: str
    founders: Sequence[str] = ()
    """The names for ``--cluster``; empty without that flag."""
    join: Sequence[str] = ()
    """The addresses for ``--join``."""
    processes: int = 1
    groups: int = 3
    """Or ``GROUPS_AUTO``."""
    grow_after_s: int | None = 10
    """None: the default."""
    zone: str = ""
    is_spare: bool = False
    is_former: bool = False
    """Whether it runs the former release."""
    away: dict[int, Any] = field(default_factory=dict)
    """By the number of a process: its disk, which is not mounted. None: that is lost for good."""
    replaced: dict[int, Any] = field(default_factory=dict)
    """Likewise: the disk of a node that the cluster has given up."""


class Ran(NamedTuple):
    """What a command did."""

    code: int
    out: str
    errors: str


class Site(Protocol):
    """Runs hosts and commands. A host's first disk contains those of its further processes."""

    @property
    def ordering(self) -> str:
        """The protocol of new clusters."""

    def address(self, name: str) -> str:
        """The host name or IP address of a host."""

    def dialling(self) -> dict[str, Any]:
        """The arguments with which ``attach`` reaches the hosts."""

    async def run(self, *words: str) -> Ran:
        """Runs a command of ``quorate``."""

    async def start(self, host: Host) -> None:
        """Starts ``quorate serve``, without waiting for it."""

    async def stop(self, name: str, *, is_kill: bool) -> None:
        """Ends ``quorate serve`` if it runs, and waits for that."""

    def is_running(self, name: str) -> bool:
        """Whether ``quorate serve`` has not ended. It may be frozen."""

    def take_disk(self, name: str, number: int) -> Any:
        """Takes the directory of a process from a stopped host. None if it has none."""

    def put_disk(self, name: str, number: int, disk: Any) -> None:
        """Puts what :meth:`take_disk` returned in the place of a missing directory."""


async def run_here(
    words: Sequence[str], adapt: Callable[[CommonOptions], CommonOptions] = lambda common: common
) -> Ran:
    """Runs a command that talks to a cluster, in this task. Only one may run at a time."""
    command, _, rest = _PROGRAM.find(words)
    assert isinstance(command, Command)
    given, named = command.bind(rest)
    out, errors = io.StringIO(), io.StringIO()
    with redirect_stdout(out), redirect_stderr(errors):
        try:
            code = await command.function(*given, **{**named, "common": adapt(named["common"])})
        except Exception as error:
            code, text = explain(error)
            if text.startswith("internal error"):
                raise
            errors.write(text)
    return Ran(code, out.getvalue(), errors.getvalue())
