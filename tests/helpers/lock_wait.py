"""Takes the place of the wait for old locks after a restore."""

from collections.abc import Callable
from types import SimpleNamespace

import pytest

from quorate.ops.backups import old_locks


def on_sleep(monkeypatch: pytest.MonkeyPatch, sleep: Callable[[float], object]) -> None:
    """Stops the clock of the wait, and calls ``sleep`` in its place."""
    monkeypatch.setattr(old_locks, "time", SimpleNamespace(monotonic=lambda: 0.0, sleep=sleep))
