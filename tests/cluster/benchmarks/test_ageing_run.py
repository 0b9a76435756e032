"""``quorate.bench.ageing`` on a real node."""

from __future__ import annotations

import pytest

from quorate.bench.ageing import ROUND_WRITES, main
from quorate.bench.load.ageing.uses import TYPE_WORKLOADS

pytestmark = [pytest.mark.cluster, pytest.mark.long("laboratory")]


def test_every_type_is_read_at_each_age_and_growth_fails_the_run(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match=r"grew more than 1\.0 times: .*memory"):
        main(["--writes", f"1,{2 * ROUND_WRITES}", "--factor", "1"])
    printed = capsys.readouterr().out
    assert all(f"read {kind}, ms" in printed for kind in TYPE_WORKLOADS)
