"""The clusters for the cells of a file, and a way in for each cell."""

import pytest

from tests.access.memory import Growth
from tests.access.sites import Sites
from tests.access.table import COLUMNS, way_of

REUSED_MIB = 32


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    with Sites(tmp_path_factory) as running:
        yield running


@pytest.fixture
def way(cell, sites):
    with way_of(cell, sites) as found:
        yield found


@pytest.fixture
def growth(cell, sites, record_property):
    """Measures memory; see :class:`Growth`. A process that has grown would reuse that memory and hide the
    growth of the next cell, so its cluster is replaced."""
    site, found = sites.get(COLUMNS[cell.column].site), Growth()
    yield found
    record_property("grown_mib", found.blocks)
    site.grown_mib += sum(found.blocks)
    if site.grown_mib > REUSED_MIB:
        sites.discard(site)
