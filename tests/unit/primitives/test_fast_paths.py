"""Replicas store the text of a refusal, so a fast path must use the same words as the table."""

from __future__ import annotations

from random import Random

import pytest

from quorate.primitives import registry
from quorate.primitives.replicated.arguments import BAD_ARGS
from tests.compat.any_arguments import Arguments
from tests.helpers.chance import SEED

# etcd's machine has no fast path, but reads its state before each command.
MACHINES = [one for one in registry.machines().values() if "apply" in vars(type(one)) and one.NAME != "etcd"]


@pytest.mark.interpreted  # A compiled machine takes no None as its context.
@pytest.mark.parametrize("machine", MACHINES, ids=lambda machine: machine.NAME)
def test_a_command_that_does_not_check_itself_is_refused_by_the_table(machine) -> None:
    arguments = Arguments(Random(SEED))
    for op, row in machine.OPERATIONS.command_rows.items():
        for _ in range(0 if row.checks_itself else 50):
            args, body = arguments.of(row.operation)
            for at in range(len(args)):
                damaged = [*args[:at], 0.5, *args[at + 1 :]]
                assert machine.apply(None, op, damaged, body) == (row.refusal or BAD_ARGS), (op, damaged)
