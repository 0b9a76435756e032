"""Leaders check that a key belongs to its partition. For ``append``, that key includes the number."""

import pytest

import quorate.blocking


@pytest.mark.cluster
def test_sorted_types_with_several_partitions_generate_keys(quorate_url):
    with quorate.blocking.connect(quorate_url) as client:
        entries, elements = client.sorted_map("m", partitions=8), client.sorted_set("s", partitions=8)
        for n in range(10):
            assert entries.get(entries.append("job-", n)) == n
            assert elements.contains(elements.append("job-"))
