"""Values that belong to one process."""

from __future__ import annotations

import subprocess
import sys

from tests.helpers.waiting import GUARD_S

PROGRAM = """
import os
from quorate.primitives.process_local import ProcessLocal

local = ProcessLocal()
local.put("parent")
if os.fork():
    os.wait()
print(local.is_inherited, local.get(), local.setdefault("child"), local.get())
"""


def test_a_forked_child_begins_without_the_value_of_its_parent() -> None:
    printed = subprocess.check_output([sys.executable, "-c", PROGRAM], text=True, timeout=GUARD_S)
    assert printed.splitlines() == ["True None child child", "False parent parent parent"]
