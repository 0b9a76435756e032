"""Arguments for every operation, made from its description."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Any, Final

from quorate.primitives.types.etcd.wire import (
    EtcdCheck,
    EtcdDelete,
    EtcdPut,
    EtcdRange,
    EtcdTransaction,
    encode_transaction,
)
from quorate.primitives.types.kv.machine import Step
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.operations import (
    Argument,
    Body,
    Boolean,
    Bytes,
    Flags,
    Key,
    Length,
    Number,
    Operation,
)

KEYS: Final = [encode_key(key) for key in ("a", "b", "c", 1, b"d")]
STEPS: Final = [
    Step.EQUAL,
    Step.UNEQUAL,
    *range(Step.REVISION, Step.LEASE + 4),
    Step.PUT,
    Step.DELETE,
    Step.GET,
]
"""Of transactions."""
PATHS: Final = [b"\3a\0", b"\3a\0b\0", b"\3c\0"]
"""Of the nodes of a tree."""
VALUES: Final = [encode_value(value) for value in (1, 2, "x", {"a": 1}, [1, 2], b"y" * 40)]


class Arguments:
    """Makes arguments that match a description. Tokens, revisions and the like come from earlier answers."""

    def __init__(self, random: random.Random) -> None:
        self._random: Final = random
        self.numbers: list[int] = [0, 1, 2]
        self.words: list[bytes] = []

    def learn(self, answer: bytes) -> None:
        """Notes the numbers in an answer."""
        self.numbers.append(int.from_bytes(answer[1:9], "big"))
        if len(answer) >= 17:
            self.numbers.append(int.from_bytes(answer[9:17], "big") & (1 << 63) - 1)
            self.words.append(answer[9:])
        del self.numbers[:-12], self.words[:-6]

    def _item(self, argument: Argument) -> Any:
        choose = self._random
        if isinstance(argument, Flags):
            return choose.choice(sorted(argument.sums))
        if isinstance(argument, Boolean):
            return choose.random() < 0.6
        if isinstance(argument, Key):
            return choose.choice([key for key in KEYS if argument.size(key)] or PATHS)
        if isinstance(argument, Number):
            if argument.or_none and choose.random() < 0.3:
                return None
            found = [*self.numbers, choose.randrange(4), 50, 500, argument.least, argument.most]
            return choose.choice([number for number in found if argument.least <= number <= argument.most])
        if isinstance(argument, Bytes):
            if argument.or_none and choose.random() < 0.3:
                return b""
            words = [*KEYS, *self.words, *(word[:8] for word in self.words)]
            fitting = [word for word in words if argument.least <= len(word) <= argument.most]
            return choose.choice(fitting) if fitting else choose.randbytes(argument.least)
        return choose.choice(["a", "b", "name"])

    def of(
        self, operation: Operation, count: int | None = None, flags: int | None = None
    ) -> tuple[list[Any], bytes]:
        """Returns arguments and a body. ``count``: how many arguments, besides those that are repeated."""
        choose, body = self._random, b""
        if operation.name == "TRANSACT" and operation.each:
            return self._transaction(choose.choice(STEPS))
        if operation.name == "TRANSACT":
            return [], self._etcd_transaction()
        if operation.name == "TRANSACT_LARGE":
            return [0], self._etcd_transaction()
        if operation.name == "HOLD":  # Most numbers from answers are revisions of the group, and too high.
            return [choose.randint(1, 2)], b""
        if count is None:
            count = choose.choice(operation.counts)
        args = [self._item(argument) for argument in operation.arguments[:count]]
        if operation.name == "LOAD_WITH" and args[6] not in KEYS:
            args[6] = b""  # Its description allows any bytes, but it takes only an encoded key, or none.
        for at, argument in enumerate(operation.arguments[:count]):
            if isinstance(argument, Flags):
                args[at] = flags = args[at] if flags is None else flags
        for at, argument in enumerate(operation.arguments[:count]):
            if (
                isinstance(argument, Number)
                and flags is not None
                and ((argument.only_with and not flags & argument.only_with) or argument.not_with & flags)
            ):
                args[at] = 0
        if operation.each:
            for _ in range(choose.randint(operation.least, min(operation.most, operation.least + 3))):
                value = choose.choice(VALUES) if operation.body == Body.VALUES else b""
                for argument in operation.each:
                    args.append(len(value) if isinstance(argument, Length) else self._item(argument))
                body += value
        if operation.name == "SUBMIT_WITH":  # A key must be valid, and allows only one value.
            args[3] = choose.choice(KEYS) if len(args) == 8 else b""
        if operation.body == Body.OLD_AND_NEW:
            old = choose.choice(VALUES)
            lengths = [at for at, one in enumerate(operation.arguments) if isinstance(one, Length)]
            args[lengths[0]] = len(old)
            body = old + choose.choice(VALUES)
        elif operation.body == Body.VALUE:
            body = choose.choice(VALUES)[: operation.body_bytes_max]
        elif operation.body == Body.COMPARED and (flags or 0) & operation.compares:
            body = choose.choice(VALUES)
        return args, body

    def _transaction(self, kind: int) -> tuple[list[Any], bytes]:
        """A transaction of a key space with a step of that kind, and others of which some run."""
        choose = self._random
        steps: list[Any] = []
        body = b""
        checks = 0
        for one in (kind, choose.choice(STEPS), Step.PUT, Step.GET):
            value = choose.choice(VALUES) if one in (Step.EQUAL, Step.UNEQUAL, Step.PUT) else b""
            key, end, number = choose.choice(KEYS), b"", 0
            if one in (Step.DELETE, Step.GET) and choose.random() < 0.5:
                key, end, number = min(KEYS), max(KEYS), 0 if one == Step.DELETE else 3
            elif Step.REVISION <= one < Step.PUT:
                number = choose.choice(self.numbers)
            step = [one, key, end, number, len(value)]
            if one < Step.PUT:
                steps, body, checks = step + steps, value + body, checks + 1
            else:
                steps, body = steps + step, body + value
        return [checks, choose.randint(0, len(steps) // 5 - checks), *steps], body

    def _etcd_transaction(self) -> bytes:
        """A transaction of an etcd key space, of which each part is as likely as not."""
        choose = self._random
        first, *others = choose.sample(KEYS, 4)

        def flags(*known: int) -> int:
            return sum(flag for flag in known if choose.random() < 0.5)

        def step(key: bytes) -> Any:
            kind = choose.randrange(5)
            if kind < 2:
                return EtcdPut(key, choose.choice(VALUES), choose.choice((0, 0, 0, *self.numbers)), flags(1))
            if kind == 2:
                return EtcdPut(key, flags=1 + flags(4) | 2)
            end = choose.choice((b"", b"", b"\0", max(KEYS)))
            if kind == 3:
                return EtcdDelete(key, end, flags(1))
            return EtcdRange(key, end, 0, 2, flags(1, 2, 4, 8))

        checks = [
            EtcdCheck(first, choose.randrange(5), choose.randrange(4), choose.choice(self.numbers), VALUES[0])
            for _ in range(choose.randrange(3))
        ]
        within = EtcdTransaction((), (step(others[0]),), (step(others[0]),))
        then = [step(others[1]), *([within] if choose.random() < 0.3 else [])]
        return encode_transaction(EtcdTransaction(tuple(checks), tuple(then), (step(others[2]),)))

    def each_option(self, operation: Operation) -> Iterator[tuple[list[Any], bytes]]:
        """Yields arguments with every sum of flags, with and without those that may be left out, and with
        every value of each Boolean."""
        if operation.name in ("TRANSACT", "TRANSACT_LARGE"):
            if operation.each:
                yield from map(self._transaction, STEPS)
            else:  # Many are refused, because they name a lease that does not exist.
                yield from (self.of(operation) for _ in range(20))
            return
        for count in operation.counts:
            given = operation.arguments[:count]
            sums = [sorted(one.sums) for one in given if isinstance(one, Flags)]
            for flags in sums[0] if sums else [None]:
                yield self.of(operation, count, flags)
            for at, one in enumerate(given):
                if isinstance(one, Boolean):
                    for value in (True, False):
                        args, body = self.of(operation, count)
                        args[at] = value
                        yield args, body
