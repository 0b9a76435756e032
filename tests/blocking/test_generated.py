"""What ``make generated`` writes of the client is up to date."""

from __future__ import annotations

import pytest

from quorate.router.blocking.generator import COMMAND, OUTPUT, Writer
from quorate.router.client import openers_writer


@pytest.mark.interpreted
def test_the_blocking_classes_are_up_to_date() -> None:
    is_current = Writer().text() == OUTPUT.read_text(encoding="utf-8")
    assert is_current, f"the async client has changed: run {COMMAND}"


@pytest.mark.interpreted
def test_the_openers_and_exports_of_all_types_are_up_to_date() -> None:
    for path, write in (
        (openers_writer.OPENERS, openers_writer.openers), (openers_writer.PACKAGE, openers_writer.package),
    ):
        text = path.read_text(encoding="utf-8")
        assert write() == text, f"the types have changed: run {COMMAND}"
