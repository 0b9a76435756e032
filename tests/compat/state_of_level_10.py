"""Checks ``store_level_10``, the directory of a host with two processes and a raised election timeout.

Each process has one of the two data groups.
"""

from quorate import blocking

NAMES = [f"counter {number}" for number in range(32)]


def check(client: blocking.Client) -> None:
    assert [client.counter(name).get() for name in NAMES] == list(range(1, len(NAMES) + 1))
    assert client.admin("cluster")["election_s"] == 0.6
