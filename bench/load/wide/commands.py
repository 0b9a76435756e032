"""Runs the command line. Starting a command costs far more than one call, so most trials are listings."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Final

from quorate.bench.harness.launcher import COMMAND, run
from quorate.bench.load.wide import subjects as s
from quorate.bench.load.wide.subjects import Subject
from quorate.bench.load.wide.trials import Interface, Like, Target, Trial, in_thread

_TIMEOUT: Final = ("--timeout", "10m")


def _run(target: Target, *words: str, namespace: str = "") -> str:
    return run([*COMMAND, *words, *_TIMEOUT, "--url", f"{target.url}/{namespace}"])


def _call(subject: Subject, verb: str, words: Sequence[str], target: Target, size: int) -> int:
    _run(target, subject.opener.replace("_", "-"), verb, subject.name(size), *words)
    return 1


def _list(subject: Subject, form: str, target: Target, size: int) -> int:
    _call(subject, "items", ["--write", form], target, size)
    return size


def _export(subject: Subject, target: Target, size: int) -> int:
    (target.directory / subject.name(size)).write_text(_run(target, "export", subject.name(size)))
    return size


def _export_and_import(target: Target, size: int) -> int:
    _export(s.MAP, target, size)
    _run(target, "import", str(target.directory / s.MAP.name(size)), "--replace", namespace="copy")
    return size


@asynccontextmanager
async def _connect(target: Target) -> AsyncIterator[Target]:
    yield target


COMMANDS: Final = Interface(
    [
        Trial("map get", s.MAP, Like.LONE_GET, in_thread(_call, s.MAP, "get", ["0", "--key-as", "int"])),
        Trial("counter add", s.COUNTER, Like.LONE_PUT, in_thread(_call, s.COUNTER, "add", [])),
        *(
            Trial(f"map items as {form}, each", s.MAP, Like.GET, in_thread(_list, s.MAP, form))
            for form in ("table", "simple", "json", "jsonl")
        ),
        *(
            Trial(f"{one.label} items, each", one, Like.GET, in_thread(_list, one, "jsonl"))
            for one in (s.COUNTER_MAP, s.LOG, s.WORK_QUEUE, s.TREE)
        ),
        *(
            Trial(f"{one.label} export, each", one, Like.GET, in_thread(_export, one))
            for one in (s.MAP, s.LOG, s.WORK_QUEUE, s.KV)
        ),
        Trial("map export and import, each", s.MAP, Like.PUT, in_thread(_export_and_import)),
    ],
    _connect,
)
