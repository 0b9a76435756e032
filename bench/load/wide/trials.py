"""What the interfaces have in common."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from enum import Enum
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

from quorate.bench.load.wide.subjects import Subject

CALLERS: Final = 64


class Like(Enum):
    """The call of the async client that a feature is compared with. It also says how many callers use the
    feature at once, unless that is a listing or a bulk call."""

    PUT = "put"
    GET = "get"
    LONE_PUT = "lone put"
    LONE_GET = "lone get"

    @property
    def callers(self) -> int:
        """How many callers run at once."""
        return CALLERS if self in (Like.PUT, Like.GET) else 1

    @property
    def repeats(self) -> int:
        """How often each caller uses the feature in one job, so that starting the job hardly counts."""
        return 8 if self.callers == 1 else 2

    @property
    def is_read(self) -> bool:
        """Whether the feature leaves its primitive unchanged."""
        return self in (Like.GET, Like.LONE_GET)


class Target(NamedTuple):
    """The addresses of the cluster, and a directory for files."""

    url: str
    grpc: str
    etcd: str
    admin: str
    directory: Path


class Trial(NamedTuple):
    """One feature through one interface."""

    name: str
    subject: Subject
    like: Like
    job: Callable[[Any, int], Awaitable[int]]
    """Gets the interface's connection and the subject's size. Uses the feature for a moment, and returns the
    number of operations: requests that a program makes, or entries of a listing or a bulk call."""


class Interface(NamedTuple):
    """A way to call the cluster."""

    trials: Sequence[Trial]
    connect: Callable[[Target], AbstractAsyncContextManager[Any]]
    has_own_client: bool = True
    """False if the client is not Quorate's, so that only the nodes' time counts."""


def in_thread(job: Callable[..., int], *arguments: object) -> Callable[[Any, int], Awaitable[int]]:
    """Turns a blocking function into a trial's job. The function gets ``arguments`` first."""
    return partial(trio.to_thread.run_sync, partial(job, *arguments), abandon_on_cancel=True)
