"""All systems that can be measured."""

from __future__ import annotations

from typing import Final

from quorate.bench.load.peers.catalog import SUBJECTS as PEERS
from quorate.bench.load.peers.etcd_on_quorate import QUORATE_ETCD
from quorate.bench.load.peers.go_clients import GO_CLIENTS
from quorate.bench.load.peers.postgres_subjects import ON_POSTGRES
from quorate.bench.load.runs.quorate_subject import (
    LOSSY,
    QUORATE,
    QUORATE_ASYNCIO,
    QUORATE_BARE,
    QUORATE_EMBEDDED,
    QUORATE_METRICS,
    QUORATE_NOPAXOS,
    QUORATE_ONE,
    QUORATE_TLS,
    QUORATE_TOGETHER,
    QUORATE_UVLOOP,
)
from quorate.bench.load.runs.subjects import Subject

_OWN: Final[tuple[Subject, ...]] = (
    QUORATE, QUORATE_TLS, QUORATE_METRICS, QUORATE_ASYNCIO, QUORATE_UVLOOP, QUORATE_ETCD, QUORATE_ONE,
    QUORATE_EMBEDDED, QUORATE_TOGETHER, QUORATE_NOPAXOS, *LOSSY, QUORATE_BARE,
)
SUBJECTS: Final = {subject.name: subject for subject in (*_OWN, *PEERS, *GO_CLIENTS, *ON_POSTGRES)}
_SPECIAL: Final[tuple[Subject, ...]] = (
    QUORATE_TLS, QUORATE_METRICS, QUORATE_ASYNCIO, QUORATE_UVLOOP, QUORATE_ETCD, QUORATE_TOGETHER,
    QUORATE_NOPAXOS, *LOSSY, QUORATE_BARE, *GO_CLIENTS, *ON_POSTGRES,
)
USUAL: Final = tuple(name for name, subject in SUBJECTS.items() if subject not in _SPECIAL)
"""Those that are measured unless others are named."""
