"""How a node tells another one for whom it connects: by a text in place of the greeting's token.

The text is no secret. It counts only with a node's certificate, whose rights it narrows to those of a user.
"""

from __future__ import annotations

from typing import Final
from urllib.parse import quote, unquote

from quorate.shards.access.audit import Caller

ON_BEHALF: Final = "quorate_for_"


def on_behalf_of(caller: Caller) -> str:
    """The text for a caller that this node has identified."""
    return f"{ON_BEHALF}{caller.token}:{quote(caller.user)}"


def narrowed(caller: Caller, text: str) -> Caller:
    """Who is served if ``caller`` shows such a text."""
    if not caller.is_trusted:
        return caller
    token, _, user = text.removeprefix(ON_BEHALF).partition(":")
    return Caller(caller.address, unquote(user), token)
