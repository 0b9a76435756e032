"""All systems that can be measured.

Quorate, as ``quorate dev --leaders spread`` with the Python client on trio unless a line says otherwise:

- ``quorate``; ``quorate-together``: one node leads all groups
- ``quorate-one``: a single node; ``quorate-embedded``: a node in the process that makes the load
- ``quorate-tls``: with TLS on all connections; ``quorate-metrics``: the first node is scraped each second
- ``quorate-asyncio``, ``quorate-uvloop``: the client runs on that event loop
- ``quorate-bare``: the client's sessions without an event loop, for many lock holders
- ``quorate-go``, ``quorate-go-grpc``: the Go client, through a proxy or through ``--grpc``
- ``quorate-etcd``: the etcd API, loaded by the same program as etcd
- ``quorate-nopaxos``: the groups use NOPaxos
- ``quorate-lossy``, ``quorate-nopaxos-lossy``: each node drops 1 % of the messages that its replicas get, as
  any node does with ``QUORATE_LOSE_PERCENT=1``
- ``quorate-postgres``: an active process and a standby on a new PostgreSQL

Other systems:

- ``etcd`` (aetcd), ``etcd-native`` (Go): etcd 3.6 if it is built, or else Debian's, with a quota of 8 GiB
- ``etcd36-native``: always etcd 3.6, with no fallback to an older version
- ``zookeeper`` (kazoo), ``zookeeper-native`` (Java): with its log on the same disk, and 1,000 MB of heap
- ``nats``: JetStream, with a replica on each node; ``nats-sync``: it syncs each write, as Quorate does
- ``pysyncobj``; ``pysyncobj-tuned``: it polls its queues every 2 ms instead of every 50
- ``postgres``: PostgreSQL alone, with its default settings and no replica
- ``floor``: a bare replication pipeline, see ``peers/pipeline.py``

Callers of etcd's API and of ZooKeeper connect to the leader. The Go and Java load generators put 64 callers
on each connection. If ``--clients`` is above 1, it sets the number of connections, and they are spread over
the nodes. A lock holder of etcd connects to all nodes.

Both subjects on PostgreSQL count as one node. Their CPU time and written bytes include all of PostgreSQL's
processes; their memory and syncs do not.
"""

from __future__ import annotations

from typing import Final

from quorate.bench.load.peers.catalog import SUBJECTS as PEERS
from quorate.bench.load.peers.etcd_on_quorate import QUORATE_ETCD
from quorate.bench.load.peers.go_clients import GO_CLIENTS
from quorate.bench.load.peers.postgres_subjects import ON_POSTGRES
from quorate.bench.load.runs.loader import ANY_LOOP_WORKLOADS
from quorate.bench.load.runs.quorate_subject import (
    LOSSY,
    QUORATE,
    QUORATE_EMBEDDED,
    QUORATE_NOPAXOS,
    QUORATE_TLS,
    QuorateSubject,
)
from quorate.bench.load.runs.subjects import Subject
from quorate.bench.load.runs.workloads import HOLDING_WORKLOADS


def _make_loop_subject(loop: str) -> Subject:
    return QuorateSubject(
        f"quorate-{loop}",
        f"Quorate, client on {loop}",
        workloads=frozenset(ANY_LOOP_WORKLOADS),
        needs=loop,
        load_flags=["--loop", loop],
    )


_SINGLE_NODE: Final = QuorateSubject("quorate-one", "Quorate, one node", nodes=1)
_QUORATE_SUBJECTS: Final[tuple[Subject, ...]] = (
    QUORATE,
    QUORATE_TLS,
    QuorateSubject(
        "quorate-metrics",
        "Quorate, metrics read",
        reads_metrics=True,
        note="the metrics of the first node are read each second",
    ),
    _make_loop_subject("asyncio"),
    _make_loop_subject("uvloop"),
    QUORATE_ETCD,
    _SINGLE_NODE,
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
        workloads=HOLDING_WORKLOADS,
        options=(),
        load_flags=["--system", "quorate-bare"],
        note="the sessions of the Python client, without its event loop",
    ),
)
SUBJECTS: Final = {
    subject.name: subject for subject in (*_QUORATE_SUBJECTS, *PEERS, *GO_CLIENTS, *ON_POSTGRES)
}
DEFAULT_SUBJECTS: Final = tuple(subject.name for subject in (QUORATE, _SINGLE_NODE, QUORATE_EMBEDDED, *PEERS))
"""The systems that are measured unless others are named."""
