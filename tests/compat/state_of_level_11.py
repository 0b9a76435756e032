"""Checks ``store_level_11``, the directories of three nodes whose logs NOPaxos orders.

A tenth of the messages were lost, so the logs have no-ops.
"""

from quorate import blocking

NAMES = [f"counter {number}" for number in range(16)]
ROUNDS = 10


def check(client: blocking.Client) -> None:
    assert [client.counter(name).add(1) for name in NAMES] == [ROUNDS + 1] * len(NAMES)
    assert client.status()["ordering"] == "nopaxos"
