"""``quorate token``: the secrets with which clients authenticate.

See the example under [`user`](#user), and how to [change a token](docs/run/security.md#change-a-token).
"""

from __future__ import annotations

import math
import os
import time
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Final

from quorate.ops.cli.access_lists import fetch_access_rows
from quorate.ops.cli.arguments import Seconds, TokenId, UserName
from quorate.ops.cli.common import DEFAULTS, CommonOptions, administer
from quorate.ops.cli.exits import DONE, NOT_FOUND, Failure, done_if, trying_to
from quorate.ops.cli.output import Answer, Column, Row, write_result, write_rows
from quorate.ops.cli.program import App
from quorate.ops.commands.cluster.waits import changing, reading
from quorate.ops.commands.security.user import run_access_change
from quorate.router.tokens import TOKEN_PREFIX
from quorate.router.wire.answers import AccessPage

app: Final = App("token", help="Tokens that authenticate clients: create, list, revoke.")
_YEAR_10000_S: Final = 253_402_300_800
_EXPIRY_S_MAX: Final = 1 << 62
"""The largest expiry time that the command sends. A later time is capped at this value, so that it can still
be encoded. The cluster then refuses it with a clear error."""


def _format_date(seconds: int | None) -> str:
    if seconds is None:
        return "never"
    if seconds >= _YEAR_10000_S:
        return "after 9999"
    return datetime.fromtimestamp(seconds, UTC).date().isoformat()


def _format_expiry(seconds: int | None) -> str:
    is_expired = seconds is not None and seconds <= time.time()
    return f"{_format_date(seconds)} (over)" if is_expired else _format_date(seconds)


_TOKEN_COLUMNS: Final = (
    "id",
    "user",
    Column("created", _format_date),
    Column("expires", _format_expiry),
    "note",
)


@app.command
async def create(
    user: UserName,
    /,
    *,
    expires: Seconds | None = None,
    note: str = "",
    file: Path | None = None,
    common: CommonOptions = DEFAULTS,
) -> int:
    """Create a token for a user, and print it. It cannot be shown again: the cluster keeps only a hash.

    Clients read it from the variable QUORATE_TOKEN, or from the file that QUORATE_TOKEN_FILE names. A user
    may have several tokens, so create the next one before the previous one expires.

    Parameters
    ----------
    user
        The user's name.
    expires
        Refuse the token after this time, such as 90d. It stays listed until you revoke it.
    note
        What the token is for, shown by `quorate token ls`.
    file
        Write the token to this new file, which only you can read, and print its id.
    """
    from quorate.ops.nodes.new_tokens import new_token

    text, token = new_token(user, note)
    expiry_argument = [] if expires is None else [min(token.created_s + math.ceil(expires), _EXPIRY_S_MAX)]
    if file is not None:
        # Write the file first. Otherwise a failed write would leave the cluster with a token whose secret is
        # lost.
        _write_token_file(file, text)
    try:
        async with changing(common) as client:
            await administer(client, "token-add", *token, *expiry_argument)
    except BaseException:
        if file is not None:
            file.unlink(missing_ok=True)  # noqa: ASYNC240 - a cancelled task could not await it
        raise
    record = {"id": token.id, "user": user}
    if file is None:
        return await write_result(common.write, Answer({**record, "token": text}, text))
    return await write_result(common.write, Answer({**record, "file": str(file)}, token.id))


def _write_token_file(file: Path, token: str) -> None:
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    with trying_to(f"create {file}"), open(os.open(file, flags, 0o600), "w", encoding="utf-8") as stream:
        stream.write(f"{token}\n")


@app.command
async def ls(*, common: CommonOptions = DEFAULTS) -> int:
    """List the tokens with their ids. An id is the part of a token between its two underscores."""
    async with reading(common) as client:
        tokens = await fetch_access_rows(partial(administer, client), "tokens")
    write_rows(
        common.write, _TOKEN_COLUMNS, sorted(tokens, key=lambda token: (token["user"], token["created"]))
    )
    return DONE


@app.command
async def revoke(id: TokenId, /, *, common: CommonOptions = DEFAULTS) -> int:
    """Revoke a token. Clients that use it are disconnected within seconds.

    Exit code 3: there is no such token.

    Parameters
    ----------
    id
        The token's id.
    """
    # Don't send a whole token: error messages and the audit log would show its secret.
    if id.startswith(f"{TOKEN_PREFIX}_"):
        text = "that is a whole token: give its id, which is the part between the first two underscores"
        raise Failure(text, NOT_FOUND)

    def own(access: AccessPage) -> Row | None:
        return {"id": id, "user": access["you"], "revoked": True} if access["your_token"] == id else None

    answer = await run_access_change(common, own, "token-revoke", id)
    code = done_if(answer["revoked"], f"there is no token {id!r}; `quorate token ls` lists the ids")
    return await write_result(common.write, Answer(answer, code=code))
