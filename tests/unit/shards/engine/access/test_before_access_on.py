"""While access control is off, an operator learns whom it would refuse."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.router.wire.frames import FrameKind
from quorate.shards.engine.access.audit import Caller
from quorate.shards.replica.interfaces.surroundings import NoProcess
from quorate.shards.replica.system.records import access_switch_record, expiry_record, token_record
from tests.unit.shards.engine.access.users_stage import TOKEN, Users

pytestmark = [pytest.mark.interpreted, pytest.mark.long("scenarios")]


def test_a_client_with_a_stale_token_is_listed_and_cannot_switch_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(NoProcess, "wall_s", lambda self: 9.0)
    users = Users()
    describe = users.node.engine._serving.dispatch._describe
    users.log(access_switch_record(on=False), token_record(TOKEN._replace(user="root")))
    users.enter("root", TOKEN.id)
    users.run(100)
    assert not describe().get("without_user")
    users.log(expiry_record(TOKEN.id, 2))
    assert describe()["without_user"] == {"test": 1}
    code, text = users.administer(FrameKind.ADMIN, "access-switch", True)
    assert code == Code.BAD_REQUEST and "expired" in text
    users.begin(Caller("certified", "root", has_bad_token=True))
    users.run(500)
    assert describe()["without_user"] == {"certified": 1} and not describe().get("unknown_names")
