"""Access control begins at a moment at which no member can miss it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.shards.engine.access.audit import Caller
from quorate.shards.node.parts import has_unapplied_users
from quorate.shards.replica.system.access import ADMIN_GRANT, NO_ACCESS, Access, Grant, Right
from quorate.shards.replica.system.placement import LEVEL_UNKNOWN
from quorate.shards.replica.system.records import user_record
from tests.helpers.stepped_engines import SETTINGS, Engines
from tests.unit.shards.engine.administered import CLIENT, Administered

SECURED = Access(True, {"root": ("admin",)}, {}, {})


class Secured(Engines):
    """Initial members with TLS. ``seen`` has every access control state that a node has had after a round."""

    def __init__(self, level):
        self.level, self.seen = level, []
        super().__init__()

    def settings_of(self, node):
        return replace(SETTINGS, administrator="root")

    def enter(self, engine):
        engine.form(self._founding._replace(level=self.level))

    def turn(self, number):
        super().turn(number)
        state = self.up[NodeId(number)].cluster
        if state is not None and state.access not in self.seen:
            self.seen.append(state.access)


@pytest.mark.parametrize(("level", "access"), [(LEVEL, SECURED), (LEVEL_MIN, NO_ACCESS)])
def test_the_first_state_of_a_new_cluster_has_access_control_if_all_members_know_that(level, access):
    assert Secured(level).seen == [access]


def test_a_cluster_with_tls_does_not_fall_back_to_a_level_at_which_it_would_be_open():
    engines = Secured(LEVEL_UNKNOWN)
    engines.run(15_000)
    assert engines.seen == []
    engines.level = LEVEL
    for engine in engines.up.values():
        engines.enter(engine)
    engines.run(1000)
    assert engines.seen == [SECURED]


class Unflushed(Administered):
    """A cluster without access control, whose nodes store their state only in their logs from now on."""

    def __init__(self):
        super().__init__()
        self.first = self.leader_of(SYSTEM_GROUP).node
        self.other = next(node for node in self.up if node != self.first)
        self.run(3000)
        self.up[self.first].client_opened(CLIENT, Caller("test", "root"))
        self._connected.add((self.up[self.first].boot_id, CLIENT))

    def settings_of(self, node):
        return replace(SETTINGS, flush_interval_ms=2000)

    def switch_on(self):
        return self.ask(self.first, "access-switch", True)


def test_access_on_waits_until_every_member_has_logged_the_users():
    engines = Unflushed()
    name = f"n{engines.other}"
    engines.lost_sections.add((engines.first, engines.other))
    engines.log(user_record("root", ["admin"]))
    assert engines.switch_on() == f"the current users are not stored on {name} yet"
    engines.lost_sections.clear()
    engines.crash(engines.other)
    assert engines.switch_on().startswith(f"not connected: {name};")
    assert not engines.state.access.is_on
    engines.start(engines.other)
    engines.run(1000)
    assert engines.switch_on() == {"on": True}
    engines.crash(engines.other)
    assert engines.switch_on() == {"on": True}, "a repeated command changes nothing, so it succeeds"


@pytest.mark.parametrize("has_users", [False, True])
def test_a_node_that_restarts_alone_finds_users_that_are_only_in_its_log(has_users):
    engines = Unflushed()
    if has_users:
        engines.log(user_record("root", ["admin"]))
    for node in list(engines.up):
        engines.crash(node)
    engines.start(engines.other)
    state = engines.up[engines.other].cluster
    assert not state.access.users
    assert has_unapplied_users(engines.store_of(engines.other), state) == has_users


@pytest.mark.parametrize(
    ("roles", "may"),
    [
        (["monitor"], True),
        (["admin"], True),
        (["reader"], True),
        (["tenant"], False),
        ([], False),
        (None, False),
    ],
)
def test_the_metrics_need_their_role_or_the_right_to_read_everything(roles, may):
    grants = {
        "monitor": (),
        "reader": (ADMIN_GRANT._replace(right=Right.READ),),
        "tenant": (Grant(Right.ADMIN, "shop", 0, "", True),),
    }
    assert Access(True, {} if roles is None else {"bob": tuple(roles)}, grants, {}).may_monitor("bob") == may
