"""Saves etcd's answers to a file, so that Quorate can be compared with them on hosts that have no etcd."""

from __future__ import annotations

import gzip
from ast import literal_eval
from pathlib import Path
from typing import NamedTuple

from quorate.bench.verify.etcd_api.comparing import Exchange
from quorate.bench.verify.etcd_api.requests import Request
from quorate.bench.verify.etcd_api.trials import Result


class Recording(NamedTuple):
    """What a new etcd server answered: the single requests with their answers, and the results of the trials
    at their smallest sizes."""

    seed: int
    exchanges: list[Exchange]
    results: list[Result]


def save(path: Path, recording: Recording) -> None:
    """Writes a recording as a compressed file of Python literals."""
    exchanges = [(tuple(one.request), one.revision, one.answer) for one in recording.exchanges]
    text = repr((recording.seed, exchanges, [tuple(result) for result in recording.results]))
    path.write_bytes(gzip.compress(text.encode(), mtime=0))


def load(path: Path) -> Recording:
    """Reads a recording that :func:`save` wrote."""
    seed, exchanges, results = literal_eval(gzip.decompress(path.read_bytes()).decode())
    return Recording(
        seed,
        [Exchange(Request(*request), revision, answer) for request, revision, answer in exchanges],
        [Result(*result) for result in results],
    )
