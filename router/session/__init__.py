"""The client's session as a state machine without input or output.

Start with ``SessionCore`` in ``core.py``, which the driver calls.

- ``calls.py``, ``dispatcher.py``: calls, and their life cycle from start to outcome
- ``names.py``, ``catalog.py``: resolving names; deleting and listing primitives
- ``delivery/``: why a command takes effect once, however often the client sends it
- ``leasing/``: why a holder learns of a lost lock before another client can get it
- ``watching/``: why a watch neither misses nor repeats an event
- ``network/``: connections, the route to each group, and the shard map
- ``attempts.py``: transactions across groups
- ``reads.py``: follower reads
- ``waits.py``: tracks the groups that keep calls waiting, to explain warnings and timeouts
- ``denials.py``: retrying when the cluster refuses the client's token
- ``settings.py``: timeouts, size limits and backoff
"""
