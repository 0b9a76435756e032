"""``python tests/fuzz/random_commands.py SEED`` prints the answers of machines to mostly invalid commands.

The compiled core and the sources must give the same answers, because the replicas of a group may run either.
"""

from __future__ import annotations

import hashlib
import sys
from collections.abc import Iterator
from random import Random
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments
from quorate.primitives.host.requests import OPERATIONS
from quorate.primitives.levels import LEVEL
from quorate.primitives.registry import machines
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import Answer, Type
from tests.helpers.local_group import small_group

COMMANDS: Final = 20_000
_OPS: Final = 12
_KEYS: Final = [encode_key(key) for key in ("k", "l", 5)]
_VALUES: Final = [encode_value(value) for value in (1, "x", b"y", None, 1 << 40)]
_USUAL: Final = (*_KEYS, 0, 0, 1, 1, 2, len(_VALUES[1]), "", "p")
_OTHERS: Final = (
    -1,
    16,
    1000,
    1 << 31,
    1 << 62,
    1 << 63,
    (1 << 64) - 1,
    -1 << 63,
    True,
    False,
    0.0,
    1.0,
    None,
    "\0",
    b"",
    [1, b"x"],
    [[0, 1]],
    {1: 2},
)


class Commands:
    """Makes commands. Many repeat an accepted one with one argument changed."""

    def __init__(self, random: Random) -> None:
        self._random: Final = random
        self._taken: dict[int, dict[int, list[tuple[list[Any], bytes]]]] = {
            Type.CATALOG: {CatalogOp.CREATE: [create_arguments("", "p", Type.CATALOG + 16, None, None)]}
        }
        """By type and operation: arguments and body."""

    def next(self, type_: int) -> tuple[int, list[Any], bytes]:
        """Operation, arguments and body of a command for a primitive of that type."""
        random = self._random
        taken = self._taken.get(type_)
        if not taken or not random.randrange(3):
            arguments = [random.choice(_USUAL) for _ in range(random.randrange(6))]
            return random.randrange(_OPS), arguments, random.choice((b"", *_VALUES))
        op = random.choice([*taken])
        arguments, body = random.choice(taken[op])
        if arguments and random.randrange(4):
            arguments = [*arguments]
            arguments[random.randrange(len(arguments))] = random.choice(random.choice((_USUAL, _OTHERS)))
        return op, arguments, body

    def learn(self, count: int) -> Iterator[str]:
        """Sends commands and queries to machines. Yields a line for each, and one for the final state."""
        random = self._random
        types = {number: machine for number, machine in machines().items() if number > Type.SYSTEM}
        group = small_group(types)
        group.entry_level = LEVEL
        sessions = [group.client("a"), group.client("b")]
        primitives = {
            number: group.create(sessions[0], f"p{number}", type=number)
            for number in sorted(group.machines)
            if number > Type.SYSTEM and not OPERATIONS[number].has_class
        }
        primitives[Type.CATALOG] = CATALOG_ID
        for _ in range(count):
            number = random.choice([*primitives])
            command = self.next(number)
            group.now_ms += random.choice((0, 1, 50))
            answer: Answer | None
            if random.randrange(3):
                answer = group.command(random.choice(sessions), primitives[number], *command, type=number)
            else:
                answer = group.ask(primitives[number], *command, type=number)
            if answer is None or answer.code != Code.BAD_REQUEST:
                self._took(number, command)
            yield f"type {number}, operation, arguments, body {command}: {answer}"
        yield hashlib.sha256(repr(sorted(group.state().items())).encode()).hexdigest()

    def _took(self, type_: int, command: tuple[int, list[Any], bytes]) -> None:
        """Notes a command that its machine accepted."""
        op, arguments, body = command
        self._taken.setdefault(type_, {}).setdefault(op, []).append((arguments, body))


def answers(seed: int) -> Iterator[str]:
    """Yields the answers to the commands of ``seed``."""
    return Commands(Random(seed)).learn(COMMANDS)


if __name__ == "__main__":
    for line in answers(int(sys.argv[1])):
        print(line)
