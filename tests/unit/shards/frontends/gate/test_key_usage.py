"""A certificate with a node's key usage does not give a user more rights than the user has."""

from __future__ import annotations

import ssl
from pathlib import Path

import pytest

from quorate.router.tls.certificates import Credentials
from quorate.router.tls.x509 import Certificate
from quorate.shards.engine.access.audit import Caller
from quorate.shards.frontends.gate.connection_limits import ClientLimits
from quorate.shards.frontends.gate.door import Door
from quorate.shards.frontends.gate.gate import Gate
from quorate.shards.replica.system.access import ADMIN_GRANT, NO_ACCESS, Right
from tests.helpers.pki import CLIENT, SERVER, Signed

ROLES = {"reader": (ADMIN_GRANT._replace(right=Right.READ),)}
USERS = {"alice": ("reader",), "shop": ("reader",), "root": ("admin",)}


@pytest.mark.parametrize(
    ("name", "is_on", "is_refused"),
    [
        ("alice", True, True),
        ("alice", False, False),
        ("root", True, False),
        ("n2", True, False),
        ("shop", True, False),  # The nodes share a certificate with this name.
    ],
)
async def test_a_nodes_certificate_is_refused_only_in_the_name_of_a_user_with_fewer_rights(
    tmp_path: Path, name: str, is_on: bool, is_refused: bool
) -> None:
    ca, access = Signed("CA"), NO_ACCESS._replace(is_on=is_on, users=USERS, roles=ROLES)
    own = Credentials(Signed("shop", ca, (SERVER, CLIENT)).save(tmp_path / "n1", ca.pem), is_of_node=True)
    door = Door(Gate(lambda: access, credentials=own), "the port", ClientLimits(10))
    visit = door.enter(Caller("127.0.0.1"), lambda denial: None)
    shown = Signed(name, ca, (SERVER, CLIENT)).pem.decode()
    assert door.record_certificate(visit, Certificate(ssl.PEM_cert_to_DER_cert(shown))) is None
    assert ("lists server authentication" in str(door.gate.look(visit.shown, ""))) == is_refused
