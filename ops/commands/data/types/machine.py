"""``quorate machine``: user-defined state machines.

These commands call [your own state machines](docs/use/state-machines.md). Each argument of a method is a
[value](docs/reference/cli.md#values).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Annotated, Final

import trio

from quorate.ops.cli.arguments import Flag, PrimitiveName, ValueArgument, Whole
from quorate.ops.cli.common import NAMING, Naming, connect_to_read, connected, reach
from quorate.ops.cli.exits import DONE, FAILED, NOT_FOUND, UNKNOWN, Failure, UsageError, notice, one_line
from quorate.ops.cli.output import Answer, Column, Row, Rows, answer_with, write_rows
from quorate.ops.cli.program import Parameter
from quorate.ops.cli.values import show
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.typed import Commands, Option, usage_errors
from quorate.primitives.errors import CommandRefused, ConfigMismatch, QuorateError, UpgradeNeeded
from quorate.primitives.handles.many import BulkWrite
from quorate.primitives.types.machine.handle import Machine
from quorate.primitives.wire.together import SEPARATOR, format_name

_KIND: Final = Option(
    "kind", str | None, None, "The machine's class, if this command creates it, or CLASS:VERSION."
)

commands: Final = Commands(Machine, opening=(_KIND,))
app: Final = commands.app

MethodArgument = Annotated[ValueArgument, Parameter(metavar="ARGUMENT")]
CallId = Annotated[Whole, Parameter(metavar="ID")]


@commands.create
async def call(machine: Machine, command: str, /, *arguments: MethodArgument) -> Answer:
    """Run a command of a state machine, and print the result.

    Parameters
    ----------
    command
        The method's name.
    arguments
        Its arguments: JSON if they parse as JSON, else text.
    """
    await machine.exists()  # The client learns the cluster's feature level.
    machine._check_arguments()
    return answer_with(name=machine.name, value=await machine.call(command, *arguments))


@commands.query
async def ask(machine: Machine, query: str, /, *arguments: MethodArgument) -> Answer | None:
    """Run a query of a state machine, and print the result.

    Exit code 3: the machine does not exist.

    Parameters
    ----------
    query
        The method's name.
    arguments
        Its arguments: JSON if they parse as JSON, else text.
    """
    if not await machine.exists():
        return None
    machine._check_arguments()
    return answer_with(name=machine.name, value=await machine.ask(query, *arguments))


@app.command
async def upgrade(
    name: PrimitiveName | None = None, /, *, kind: str, all: Flag = False, common: Naming = NAMING
) -> int:
    """Convert state machines to a newer version of their class, and print the versions that they run.

    If a conversion fails, that state machine stays as it is, the others are upgraded, and the exit code is 1.
    The timeout applies to each state machine. Exit code 3: there is no such state machine.

    Parameters
    ----------
    name
        The machine's name.
    kind
        The new version, as CLASS:VERSION.
    all
        Upgrade all state machines of that class in the namespace.
    """
    if all == (name is not None):
        raise UsageError("give either a state machine's NAME or --all")
    class_name, _, version = kind.partition(":")
    if not class_name or not version.isdecimal():
        raise UsageError(f"--kind is CLASS:VERSION, such as Seats:2, not {kind!r}")
    names = await _list_machine_names(common) if name is None else [common.full_name(name)]
    rows: list[Row] = []
    code = DONE
    async with connected(common, tells=False) as client:
        await reach(client, common)
        for machine_name in names:
            try:
                with usage_errors(), trio.fail_after(common.limit_s):
                    machine = client.machine(machine_name, kind=kind)
                    if await machine.exists():
                        rows.append({"name": machine_name, "version": await machine.upgrade()})
            except trio.TooSlowError:
                text = (
                    f"{format_name(machine_name)} gave no answer within {common.limit_s:g} s: "
                    "repeat the command"
                )
                raise Failure(text, UNKNOWN) from None
            except QuorateError as error:
                if not all or isinstance(error, UpgradeNeeded):
                    raise
                # ConfigMismatch means that the machine has another class, so skip it silently.
                if not isinstance(error, ConfigMismatch):
                    notice(f"{format_name(machine_name)}: {one_line(error)}")
                    code = FAILED
    if not rows and code == DONE:
        description = f"of the class {class_name}" if name is None else repr(name)
        raise Failure(f"there is no state machine {description} in this namespace", NOT_FOUND)
    name_column = Column(
        "name", lambda full_name: format_name(full_name) if SEPARATOR in full_name else full_name
    )
    write_rows(common.write, (name_column, "version"), rows)
    return code


async def _list_machine_names(common: Naming) -> list[str]:
    async with connect_to_read(common) as client:
        return [one.name async for one in client.primitives(type=Machine.NAME, together=common.together)]


def _format_time(unix_ms: int) -> str:
    return datetime.fromtimestamp(unix_ms // 1000, UTC).isoformat()


@commands.query
async def failed(machine: Machine, /) -> Rows | None:
    """List a state machine's failed timers and hooks, the oldest first.

    The nodes' logs have the errors. Exit code 3: the machine does not exist.
    """
    if not await machine.exists():
        return None
    columns = ("id", Column("unix_ms", _format_time, "time"), "method", Column("arguments", show))
    return Rows(columns, [asdict(one) async for one in machine.failed()])


@commands.change
async def retry(machine: Machine, /, *ids: CallId, all: Flag = False) -> Answer | None:
    """Run failed timers or hooks again, and print how many succeeded.

    The calls run with the machine's current version, so upgrade the machine first. A call that fails again is
    kept, its error is printed, and the exit code is 1. Exit code 3: there is no such machine or call.

    The command is refused on a full disk. If --all times out on thousands of calls, repeat it or raise
    --timeout.

    Parameters
    ----------
    name
        The machine's name.
    ids
        The calls' numbers, as `quorate machine failed` lists them.
    all
        Retry all its failed calls, the oldest first.
    """
    return await _handle_failed(machine, machine.retry, "retried", ids, all=all)


@commands.change
async def drop(machine: Machine, /, *ids: CallId, all: Flag = False) -> Answer | None:
    """Remove failed timers or hooks without running them, and print how many.

    Exit code 3: there is no such machine or call.

    If --all times out on thousands of calls, repeat it or raise --timeout.

    Parameters
    ----------
    name
        The machine's name.
    ids
        The calls' numbers, as `quorate machine failed` lists them.
    all
        Remove all its failed calls.
    """
    return await _handle_failed(machine, machine.drop, "dropped", ids, all=all)


async def _handle_failed(
    machine: Machine, action: Callable[[int], Awaitable[bool]], field: str, ids: Sequence[int], *, all: bool
) -> Answer | None:
    if all == bool(ids):
        raise UsageError("give either IDs from `quorate machine failed`, or --all")
    if not await machine.exists():
        return None
    handled, code = 0, DONE
    with BulkWrite() as bulk:
        for id in ids or [one.id async for one in machine.failed()]:
            try:
                if await bulk.send(action(id)):
                    handled += 1
                elif not all:  # With --all, an earlier retry may have cancelled this call.
                    notice(f"there is no failed call {id}")
                    code = code or NOT_FOUND
            except QuorateError as error:
                # Only these two types come from the retried method.
                if type(error) not in (QuorateError, CommandRefused):
                    raise
                notice(f"call {id} is kept: {one_line(error)}")
                code = FAILED
    return Answer({"name": machine.name, field: handled}, str(handled), code)


declare_watch(commands, keyed=True, listed=False)
