"""All systems that can be measured."""

from __future__ import annotations

from typing import Final

from quorate.bench.load.peers.catalog import SUBJECTS as PEERS
from quorate.bench.load.peers.etcd_on_quorate import QUORATE_ETCD
from quorate.bench.load.peers.go_clients import GO_CLIENTS
from quorate.bench.load.peers.postgres_subjects import ON_POSTGRES
from quorate.bench.load.runs.loader import CALLS
from quorate.bench.load.runs.quorate_subject import (
    LOSSY,
    QUORATE,
    QUORATE_EMBEDDED,
    QUORATE_NOPAXOS,
    QUORATE_TLS,
    QuorateSubject,
)
from quorate.bench.load.runs.subjects import Subject
from quorate.bench.load.runs.workloads import HOLDING


def _on_loop(loop: str) -> Subject:
    return QuorateSubject(
        f"quorate-{loop}",
        f"Quorate, client on {loop}",
        workloads=frozenset(CALLS),
        needs=loop,
        load_flags=["--loop", loop],
    )


_ONE: Final = QuorateSubject("quorate-one", "Quorate, one node", nodes=1)
_OWN: Final[tuple[Subject, ...]] = (
    QUORATE,
    QUORATE_TLS,
    QuorateSubject(
        "quorate-metrics",
        "Quorate, metrics read",
        reads_metrics=True,
        note="the metrics of the first node are read each second",
    ),
    _on_loop("asyncio"),
    _on_loop("uvloop"),
    QUORATE_ETCD,
    _ONE,
    QUORATE_EMBEDDED,
    QuorateSubject(
        "quorate-together",
        "Quorate, one node leads",
        leaders="together",
        note="as `quorate dev` runs by default",
    ),
    QUORATE_NOPAXOS,
    *LOSSY,
    QuorateSubject(
        "quorate-bare",
        "Quorate, bare sessions",
        workloads=HOLDING,
        load_flags=["--system", "quorate-bare"],
        note="the sessions of the Python client, without its event loop",
    ),
)
SUBJECTS: Final = {subject.name: subject for subject in (*_OWN, *PEERS, *GO_CLIENTS, *ON_POSTGRES)}
USUAL: Final = tuple(subject.name for subject in (QUORATE, _ONE, QUORATE_EMBEDDED, *PEERS))
"""The systems that are measured unless others are named."""
