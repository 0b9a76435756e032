"""The load that a leader reports to the balancer."""

from types import SimpleNamespace

import pytest

from quorate.shards.engine.balancing.reports import Reporter, decode_report
from tests.helpers.planned_clusters import founded


@pytest.mark.interpreted
@pytest.mark.parametrize(("reads", "load"), [(600, 510), (0, 10)])
def test_reads_count_toward_the_load(reads, load):
    driver = SimpleNamespace(
        leads=True, applying=SimpleNamespace(revision=0), reads=SimpleNamespace(answered_as_leader=100)
    )
    reporter = Reporter(SimpleNamespace(state=founded(3, 1)), {1: driver})
    list(reporter.build_reports(1000, ()))
    driver.applying.revision, driver.reads.answered_as_leader = 10, reads
    [report] = reporter.build_reports(2000, ())
    assert [row[2] for row in decode_report(report)] == [load]
