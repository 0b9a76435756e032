"""The blocking client refuses to start where its thread would stand still."""

from __future__ import annotations

import sys
from types import SimpleNamespace

import pytest

import quorate.blocking

URL = "quorate://127.0.0.1:1"


def test_a_uwsgi_server_needs_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "uwsgi", SimpleNamespace(has_threads=0))
    with pytest.raises(RuntimeError, match="start uWSGI with --enable-threads"):
        quorate.blocking.connect(URL)


@pytest.mark.parametrize("module", [SimpleNamespace(has_threads=1, opt={}), SimpleNamespace()])
def test_a_server_with_threads_and_another_module_of_that_name_are_accepted(
    monkeypatch: pytest.MonkeyPatch, module: SimpleNamespace
) -> None:
    monkeypatch.setitem(sys.modules, "uwsgi", module)
    quorate.blocking.connect(URL).close()
