"""Provides the former releases to the tests of this folder."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.compat.former import RELEASES, VERSIONS, take_former_release


@pytest.fixture(scope="session")
def releases(tmp_path_factory: pytest.TempPathFactory) -> list[Path]:
    """The directories with the packages of all former releases, in their order."""
    return [take_former_release(tmp_path_factory.mktemp(name), name) for name in RELEASES]


@pytest.fixture(scope="session")
def former(releases: list[Path]) -> Path:
    """That of the first one."""
    return releases[0]


@pytest.fixture(scope="session")
def release_1_2(releases: list[Path]) -> Path:
    """That of the last release whose replicas all run a state machine's calls."""
    return releases[RELEASES.index(VERSIONS["1.2"])]


@pytest.fixture(scope="session")
def last_release(releases: list[Path]) -> Path:
    """That of the last one."""
    return releases[-1]
