"""A drawn state machine has the results, rows and events that its class has as plain Python on dicts."""

from __future__ import annotations

import pytest

from tests.helpers.chance import SEED, TIMES
from tests.helpers.drawn_machines.applied import SLOT, compare_in, loaded
from tests.helpers.drawn_machines.classes import Module
from tests.helpers.local_group import Group

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", range(1000 * SEED, 1000 * SEED + 48 * TIMES))
async def test_a_machine_behaves_like_plain_python(seed, tmp_path):
    module, group = Module(seed), Group(slots=[SLOT])
    with loaded(module, tmp_path):
        differences = await compare_in(group, module)
    assert not differences, differences[0]
