"""The commands that sorted maps and sorted sets share."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import Any, Final

from quorate.ops.cli.arguments import Flag, KeyArgument, Positive, Prefix
from quorate.ops.cli.exits import DONE, NOT_FOUND, UsageError
from quorate.ops.cli.output import Answer, Row, Rows, answer_in_columns, answer_with
from quorate.ops.commands.data.typed import Commands, Option
from quorate.primitives.handles.ranges import Page

SORTED_CREATE_OPTIONS: Final = (
    Option(
        "partitions",
        Positive | None,
        None,
        "Spread it over this many partitions, instead of one, if this command creates it; an existing one"
        " must match.",
    ),
    Option("pinned", Flag, False, "Fail if it exists with partitions."),
)
"""Options for creating a sorted primitive."""


def declare_sorted_commands(commands: Commands[Any], things: str, shown: Callable[[Any], Row]) -> None:
    """Adds the commands that depend on order: list, count, remove a range, and pop. ``things`` names the
    items in help texts, such as "entries". ``shown`` converts an item to a row."""

    async def items(
        handle: Any,
        /,
        *,
        start: KeyArgument | None = None,
        end: KeyArgument | None = None,
        prefix: Prefix | None = None,
        limit: Positive | None = None,
        reverse: Flag = False,
    ) -> Rows:
        pages = handle.pages(start, end, prefix=prefix, limit=limit, reverse=reverse)
        return Rows(columns, rows_of(pages, shown))

    async def count(
        handle: Any,
        /,
        *,
        start: KeyArgument | None = None,
        end: KeyArgument | None = None,
        prefix: Prefix | None = None,
    ) -> Answer:
        return answer_with(name=handle.name, count=await handle.count(start, end, prefix=prefix))

    async def remove_range(
        handle: Any,
        /,
        *,
        start: KeyArgument | None = None,
        end: KeyArgument | None = None,
        prefix: KeyArgument | None = None,
    ) -> Answer:
        check_removal(start, end, prefix)
        removed = await handle.remove_range(start, end, prefix=prefix)
        return Answer({"name": handle.name, "removed": removed}, str(removed), DONE if removed else NOT_FOUND)

    async def pop_first(handle: Any) -> Answer | None:
        return popped(await handle.pop_first())

    async def pop_last(handle: Any) -> Answer | None:
        return popped(await handle.pop_last())

    def popped(item: Any) -> Answer | None:
        if item is None:
            return None
        row = shown(item)
        # A single column is printed as a bare value, as `map get` prints it.
        return answer_in_columns(row, columns, [row]) if len(columns) > 1 else answer_with(**row)

    columns = tuple(shown((None, None)))
    items.__doc__ = f"List {things} in order."
    count.__doc__ = f"Print the number of {things} in a range or with a prefix."
    remove_range.__doc__ = f"""Remove the {things} in a range or with a prefix, and print how many.

    The removal is not atomic. Exit code 3: there are none."""
    pop_first.__doc__ = f"Remove the first of the {things}, and print it.\n\nExit code 3: there is none."
    pop_last.__doc__ = f"Remove the last of the {things}, and print it.\n\nExit code 3: there is none."
    commands.query(items)
    commands.query(count)
    commands.change(remove_range)
    commands.change(pop_first)
    commands.change(pop_last)


def check_removal(start: Any, end: Any, prefix: Any) -> None:
    """Raises UsageError if the range to remove covers everything. An unset shell variable can cause that by
    accident."""
    if start is None and end is None and prefix is None:
        raise UsageError("name a range or a prefix, or use `clear` to remove everything")
    if prefix in ("", b""):
        raise UsageError("the prefix is empty, which means all texts; use `clear` to remove everything")
    if start in ("", b"") and end is None:
        raise UsageError("the start is empty, which means all texts; use `clear` to remove everything")


async def rows_of(pages: AsyncIterator[Page[Any]], shown: Callable[[Any], Row]) -> AsyncIterator[Row]:
    """Iterates over the items of all pages, as rows."""
    async for page in pages:
        for item in page.items:
            yield shown(item)
