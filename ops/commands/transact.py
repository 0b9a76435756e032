"""``quorate transact``: commands of several primitives, all of them or none."""

from __future__ import annotations

import shlex
from importlib import import_module
from typing import Annotated, Any

from quorate.ops.commands.typed import Outcome, Parsed, TypedCommand, usage_errors
from quorate.ops.common import NAMING, Naming, changing
from quorate.ops.exits import CONDITION, DONE, FAILED, Failure, UsageError, one_line
from quorate.ops.output import Answer, Column, Row, write_rows
from quorate.ops.program import App, Command, Parameter
from quorate.primitives.handle import Handle
from quorate.primitives.registry import TYPES
from quorate.primitives.steps import NotApplied, Step


async def transact(
    first: Annotated[str, Parameter(metavar="STEP")], /, *more: Annotated[str, Parameter(metavar="STEP")],
    common: Naming = NAMING,
) -> int:  # fmt: skip
    """Change several primitives at once: all steps take effect, or none.

    Example: quorate transact --together 'shop 17' 'counter add stock -1' 'log append audit sold'

    A step is a command of a type that does not wait, as one argument, without `quorate`. All primitives lie
    together under the key of --together, or all steps use one primitive without partitions. The command
    prints a row for each step. Exit code 4: a step did not meet its condition, and none took effect.

    Parameters
    ----------
    first
        The first step, with quotes inside as in a shell.
    more
        Further steps.
    """
    texts = (first, *more)
    parsed = [(text, _parse(text, common)) for text in texts]
    async with changing(common) as client:
        with usage_errors():
            steps = [_step(text, one, one.open_handle(client)) for text, one in parsed]
            try:
                outcomes = await client.transact(*steps)
            except NotApplied as error:
                raise Failure(str(error), CONDITION if error.__cause__ is None else FAILED) from None
    rows = [_row(text, outcome) for text, outcome in zip(texts, outcomes, strict=True)]
    write_rows(common.write, ("step", Column("prints", title="result")), rows)
    return DONE


def _parse(text: str, common: Naming) -> Parsed:
    """Reads a step. Raises UsageError, which names it."""
    try:
        words = shlex.split(text)
        if len(words) < 2:
            raise UsageError("write each step as one argument, such as 'counter add stock -1'")
        command = Command(_function(words[0], words[1]), " ".join(words[:2]))
        typed: TypedCommand | None = getattr(command.function, "typed", None)
        if typed is None or not typed.returns_at_once:
            raise UsageError("it waits or runs a program, and a transaction takes effect at one moment")
        (name, *given), named = command.bind(words[2:])
        if named["common"] != NAMING or named.get("show_position"):
            raise UsageError("global options belong to `quorate transact`, not to a step")
        return typed.parse(name, tuple(given), {**named, "common": common})
    except (UsageError, ValueError) as error:
        raise UsageError(f"the step {text!r}: {error}") from None


def _function(group: str, verb: str) -> Any:
    groups = [found.commands for found in TYPES]
    if group not in groups:
        raise UsageError(f"it begins with a type: {', '.join(groups)}")
    app: App = import_module(f"{__package__}.{group.replace('-', '_')}").app
    if verb not in app:
        raise UsageError(f"`{group}` has the commands {', '.join(app)}")
    return app.open(verb)


class _TypedStep(Step[Outcome]):
    """A step that messages call as it was typed."""

    __slots__ = ()

    def __repr__(self) -> str:
        return f"`{self.arguments[0]}`"


def _step(text: str, parsed: Parsed, handle: Handle) -> Step[Outcome]:
    async def run(_: str) -> Outcome:
        outcome = await parsed.call(handle)
        if outcome is not None and not isinstance(outcome, Answer | int):
            raise ValueError(f"`{text}` cannot be a step of a transaction: a listing is read page by page")
        return outcome

    return _TypedStep(handle, run, (text,), {})


def _row(text: str, outcome: Outcome | Exception) -> Row:
    """What a step prints, and in JSON its whole answer."""
    if isinstance(outcome, Exception):
        return {"step": text, "prints": None, "error": one_line(outcome)}
    if isinstance(outcome, Answer):
        return {"step": text, "prints": outcome.plain, "answer": outcome.record}
    return {"step": text, "prints": None, "answer": None}
