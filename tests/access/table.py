"""The table: its columns, the cells that do not apply, and the cells that ``make test-all`` runs.

A rule is a test with the decorator :func:`rule`. A cell is that test for one column.

- To add a way in, write subclasses of ``Way`` and ``Caller`` (``way.py``), and add a column. Until then,
  ``test_each_address_of_a_node_has_a_column_or_a_reason`` fails for its listener.
- To add a rule, write a test with the decorator, and choose its column in ``QUICK``.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter
from typing import NamedTuple

import pytest

from tests.access.admin_endpoint import Admin
from tests.access.etcd_api import Etcd, EtcdJson, EtcdSocket
from tests.access.grpc_api import Grpc, GrpcSession, Proxy
from tests.access.native import Embedded, Native
from tests.access.sites import InProcess, Node, Pair, Site, Standby
from tests.access.way import Way


class Column(NamedTuple):
    """A way in, and the node that it leads to."""

    way: type[Way]
    site: type[Site]
    node: Callable[[Site], Node] = attrgetter("home")


_AWAY, _STANDBY = attrgetter("away"), attrgetter("standby")
COLUMNS = {
    "native": Column(Native, Pair),
    "embedded": Column(Embedded, InProcess),
    "grpc": Column(Grpc, Pair),
    "grpc-session": Column(GrpcSession, Pair),
    "grpc-no-replica": Column(Grpc, Pair, _AWAY),
    "grpc-session-no-replica": Column(GrpcSession, Pair, _AWAY),
    "proxy": Column(Proxy, Pair),
    "etcd-grpc": Column(Etcd, Pair),
    "etcd-json": Column(EtcdJson, Pair),
    "etcd-websocket": Column(EtcdSocket, Pair),
    "etcd-no-replica": Column(Etcd, Pair, _AWAY),
    "admin": Column(Admin, Pair),
    "standby-native": Column(Native, Standby, _STANDBY),
    "standby-grpc": Column(GrpcSession, Standby, _STANDBY),
    "standby-etcd": Column(Etcd, Standby, _STANDBY),
}
NO_COLUMN = {
    "peer": "It serves only nodes. It takes no token, and its TLS refuses every certificate but a node's.",
    "health": "It knows no users. It tells every client whether the node serves, and nothing else.",
    "advertise": "Clients are told this address. Nothing listens there but the client port.",
    "cluster": "The node connects to these addresses.",
    "join": "The node connects to these addresses.",
}
"""The addresses in a node's configuration that need no column, and why."""

ENDINGS = [
    f"{cause}-{use}" for cause in ("expiry", "revocation", "lost-right") for use in ("call", "watch", "wait")
]
QUOTAS = ["quota-keys", "quota-watches", "quota-waits"]
_NOT_APPLICABLE = [
    (
        "embedded",
        [
            "no-token",
            "wrong-secret",
            *ENDINGS,
            "revoked-certificate",
            "ended-take",
            "namespace-rights",
            "audit-login",
            "audit-call",
        ],
        "A client in a node's process is an administrator. It shows no token and no certificate.",
    ),
    ("embedded", ["crowd", "bad-logins"], "It has no listener, so no other program can connect to it."),
    ("admin", [one for one in ENDINGS if one.endswith("-wait")], "The dashboard has no call that waits."),
    *[
        (name, ["ended-take"], "It has no queues.")
        for name, column in COLUMNS.items()
        if issubclass(column.way, (Admin, Etcd))
    ],
    ("embedded", ["missed-users"], "Its caller needs no user, whether access control is on or off."),
    ("proxy", ["missed-users"], "It is a native client of the node."),
    *[
        (name, ["missed-users"], "A standby knows no users, and the active process has the whole log.")
        for name, column in COLUMNS.items()
        if column.site is Standby
    ],
    *[
        (name, ["missed-users"], "The restarted node has no replica in the other columns either.")
        for name, column in COLUMNS.items()
        if column.node is _AWAY
    ],
    ("admin", QUOTAS, "The dashboard stores nothing in a namespace, and neither watches nor waits in one."),
    (
        "proxy",
        ["audit-login"],
        "The proxy has no audit log, and sends the cluster nothing for a program without its secret.",
    ),
]
NOT_APPLICABLE = {(name, column): why for column, names, why in _NOT_APPLICABLE for name in names}
"""The cells that do not apply, by rule and column, and why."""
QUICK = {
    "no-token": "etcd-websocket",
    "wrong-secret": "proxy",
    "expiry-call": "grpc",
    "expiry-watch": "grpc-no-replica",
    "expiry-wait": "etcd-json",
    "revocation-call": "etcd-grpc",
    "revocation-watch": "standby-grpc",
    "revocation-wait": "grpc-session",
    "lost-right-call": "standby-native",
    "lost-right-watch": "etcd-no-replica",
    "lost-right-wait": "native",
    "revoked-certificate": "admin",
    "ended-take": "native",
    "missed-users": "native",
    "namespaces": "embedded",
    "namespace-rights": "grpc-no-replica",
    "audit-login": "standby-etcd",
    "audit-call": "grpc-session-no-replica",
    "oversized": "native",
    "nested": "etcd-json",
    "quota-keys": "grpc-no-replica",
    "quota-watches": "etcd-grpc",
    "quota-waits": "native",
    "reads-nothing": "native",
    "crowd": "native",
    "bad-logins": "native",
}
"""All rules, each with the column in which ``make test-all`` runs it."""


class Cell(NamedTuple):
    """A rule in a column."""

    rule: str
    column: str


def rule(*names):
    """Runs a test for each cell of these rules, which it gets as the argument ``cell``."""
    cells = [Cell(name, column) for name in names for column in COLUMNS]
    return pytest.mark.parametrize(
        "cell",
        [
            pytest.param(
                cell,
                id=cell.column if len(names) == 1 else "-".join(cell),
                marks=() if QUICK[cell.rule] == cell.column else pytest.mark.long("gate"),
            )
            for cell in cells
            if cell not in NOT_APPLICABLE
        ],
    )


def way_of(cell, sites, role=None, **user):
    """The cell's way in, for a new user; see :meth:`Site.user`."""
    column = COLUMNS[cell.column]
    site = sites.get(column.site)
    return column.way(site, column.node(site), site.user(role or column.way.role, **user))
