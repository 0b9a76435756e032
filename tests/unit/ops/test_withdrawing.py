"""A command that cuts off its own caller reports what it has done."""

from contextlib import nullcontext

import pytest

from quorate.ops.cli.common import DEFAULTS
from quorate.ops.cli.exits import DONE, NOT_FOUND
from quorate.ops.commands.security import token, user


@pytest.mark.parametrize(
    ("command", "argument", "code"),
    [
        (token.revoke, "ownownown", DONE),
        (token.revoke, "otherother", NOT_FOUND),
        (user.remove, "leaver", DONE),
        (user.remove, "other", NOT_FOUND),
    ],
)
async def test_a_repeated_request_that_finds_the_caller_gone_has_worked(monkeypatch, command, argument, code):
    async def administer(client, operation, *arguments):
        if operation == "access":
            return {"on": True, "you": "leaver", "your_token": "ownownown"}
        return {"id": argument, "name": argument, "revoked": False, "removed": False}

    monkeypatch.setattr(user, "changing", lambda common: nullcontext())
    monkeypatch.setattr(user, "administer", administer)
    assert await command(argument, common=DEFAULTS) == code
