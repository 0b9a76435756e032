"""``quorate.bench.names`` on a real node whose caches are small."""

from __future__ import annotations

import pytest

from quorate.bench.load.names.uses import USES
from quorate.bench.names import main

pytestmark = [pytest.mark.cluster, pytest.mark.long("laboratory")]


def test_names_of_every_type_are_used_and_the_memory_is_reported(capsys: pytest.CaptureFixture[str]) -> None:
    main(["--names", "30", "--groups", "2", "--cache-mib", "1"])
    rows = [line.split() for line in capsys.readouterr().out.splitlines()[1:]]
    assert [(row[1], int(row[2])) for row in rows] == [
        (kind, 30 * at) for at, kind in enumerate(["none", *USES])
    ]
    assert all(int(row[3]) > 0 for row in rows)
