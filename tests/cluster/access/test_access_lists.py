"""Users, rights and tokens are listed and withdrawn, however many there are."""

import json

import pytest
import trio

import quorate
from quorate.ops.nodes.new_tokens import new_token

pytestmark = pytest.mark.cluster
USERS, ROLES, TOKENS = 50, 60, 300


@pytest.mark.long("gate")
def test_commands_work_beyond_the_size_of_one_answer(node, run):
    """Users with many long roles fill an answer with few requests."""
    roles = [f"{number:03}".ljust(400, "r") for number in range(ROLES)]
    users = [f"user{number:03}" for number in range(USERS)]
    token = new_token(users[0], "n" * 200)[1]
    tokens = [token._replace(id=f"{number:012}", created_s=1000 - number) for number in range(TOKENS)]

    async def fill():
        async with quorate.connect(node.url) as client:
            for role in roles:
                await client.admin("role-set", role, "read", None, "", "p" * 500, True)
            for user in users:
                await client.admin("user-set", user, roles)
            for one in tokens:
                await client.admin("token-add", *one)
            with pytest.raises(quorate.QuorateError, match="too large"):
                await client.admin("access")

    def listed(*words):
        code, out, err = run(*words, "-w", "json")
        assert code == 0, err
        return json.loads(out)

    trio.run(fill)
    assert [one["name"] for one in listed("user", "ls")] == users
    assert [one["role"] for one in listed("role", "ls")] == [*roles, "admin"]
    assert [one["id"] for one in listed("token", "ls")] == [one.id for one in reversed(tokens)]
    assert listed("access", "show")["users"] == USERS
    assert listed("token", "revoke", tokens[0].id)["revoked"]
    assert listed("user", "set", users[1])["roles"] == []
    assert listed("user", "remove", users[0])["removed"]
