"""Keeps the state machines of one file's tests from those of the next."""

import pytest

from tests.helpers.machine_modules import forgetting_classes


@pytest.fixture(autouse=True, scope="module")
def _forget_classes():
    with forgetting_classes():
        yield
