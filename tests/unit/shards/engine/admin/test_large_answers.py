"""An administrator gets a large answer at every node, not only at the leader."""

from quorate.shards.engine.admin.outcome import WRONG_ARGUMENTS
from tests.unit.shards.engine.administered import Administered


def test_every_node_lists_more_users_than_one_message_holds():
    engines = Administered(3)
    engines.ask(1, "upgrade")
    names = [f"{number:03}" + "u" * 497 for number in range(280)]
    for name in names:
        engines.ask(1, "user-set", name, [])
    answers = [engines.ask(node, "access") for node in (1, 2, 3)]
    assert answers[0] == answers[1] == answers[2]
    assert all(name in str(answers[0]) for name in names[::20])


def test_pages_hold_each_row_once_though_rows_go_between_them():
    engines = Administered(3)
    engines.ask(1, "upgrade")
    names = [f"{number:03}" + "u" * 497 for number in range(120)]
    for name in names:
        engines.ask(1, "user-set", name, [])
    first = engines.ask(2, "access", "users", "")
    engines.ask(1, "user-remove", names[0])
    second = engines.ask(3, "access", "users", first["behind"])
    assert second["rows"] and second["behind"] is None
    assert [row["name"] for row in first["rows"] + second["rows"]] == names
    assert engines.ask(2, "access", "groups", "") == engines.ask(2, "access", 1, 2) == WRONG_ARGUMENTS
