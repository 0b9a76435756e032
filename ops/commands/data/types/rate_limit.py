"""``quorate rate-limit``: how often calls may pass for each key.

```console
$ quorate rate-limit acquire reports acme --rate 2 --per 1h && echo sending
sending
$ quorate rate-limit try-acquire reports acme --rate 2 --per 1h
0
$ quorate rate-limit reset reports acme
```
"""

from __future__ import annotations

from dataclasses import asdict
from typing import Final

from quorate.ops.cli.arguments import KeyArgument, Positive, Seconds
from quorate.ops.cli.exits import CONDITION, DONE, notice
from quorate.ops.cli.output import Answer
from quorate.ops.commands.data.typed import PARTITION_OPTIONS, Commands, Option, declare_size
from quorate.primitives.types.rate_limit.handle import RateLimit

_LIMIT_OPTIONS: Final = (
    Option("rate", Positive | None, None, "The cost that may pass for a key in each --per period. Required."),
    Option("per", Seconds, 1.0, "The time to which --rate refers."),
    Option("burst", Positive | None, None, "The cost that may pass at once after a pause. Default: --rate."),
)

commands: Final = Commands(
    RateLimit, opening=(*_LIMIT_OPTIONS, *PARTITION_OPTIONS), helps={"cost": "How much this call uses up."}
)
app: Final = commands.app


@commands.create_and_wait
async def acquire(limit: RateLimit, key: KeyArgument, /, *, cost: Positive = 1) -> Answer:
    """Wait until the limit lets this call pass.

    Without --timeout, it waits indefinitely. Exit code 4: the timeout expired.
    """
    await limit.acquire(key, cost=cost)
    return Answer({"key": key, "allowed": True})


@commands.create
async def try_acquire(limit: RateLimit, key: KeyArgument, /, *, cost: Positive = 1) -> Answer:
    """Pass if the limit allows it now, and print the cost that remains.

    Exit code 4: the call did not pass, and has used nothing up.
    """
    decision = await limit.try_acquire(key, cost=cost)
    if not decision:
        notice(f"the key is at its limit; retry in {decision.retry_after:.3f} s")
    return Answer({"key": key, **asdict(decision)}, str(decision.remaining), DONE if decision else CONDITION)


@commands.change
async def reset(limit: RateLimit, key: KeyArgument, /) -> Answer:
    """Give a key its whole burst again."""
    await limit.reset(key)
    return Answer({"key": key, "reset": True})


declare_size(commands, "keys in use")
