"""Changes that may take the right to administer from the one who asks for them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorate.ops.cli.common import CommonOptions, administer, changing
from quorate.primitives.errors import PermissionDenied


async def withdraw(
    common: CommonOptions, own_answer: Callable[[dict[str, Any]], dict[str, Any] | None], operation: str,
    *arguments: object,
) -> Any:
    """Runs such an operation, and returns its answer.

    The nodes cut a caller off as soon as they apply the change, which is before they answer. If the change
    concerns the caller, that refusal is the proof that it has worked. ``own_answer`` takes the cluster's
    users and tokens, and returns the answer for this case; None if the change concerns somebody else.
    """
    async with changing(common) as client:
        own = own_answer(await administer(client, "access"))
        try:
            return await administer(client, operation, *arguments)
        except PermissionDenied:
            if own is None:
                raise
            return own
