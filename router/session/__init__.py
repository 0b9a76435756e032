"""The client's session as a state machine without input or output.

Start with ``SessionCore`` in ``core.py``, which the driver calls. These modules open with a theory of
operation, and each names the node's side of it:

- ``registrations.py``: why a command takes effect once, however often the client sends it
- ``leases.py``: why a holder learns of a lost lock before another client can get it
- ``joins.py``: why both still hold when a slot moves; ``former_moves.py``: the same below feature level 8
- ``takeover.py``: why both still hold when another node continues a gRPC program's session
- ``watches.py``: why a watch neither misses nor repeats an event

The other modules:

- ``calls.py``, ``dispatcher.py``: calls, and their way from start to outcome
- ``names.py``, ``catalog.py``: resolving names; deleting and listing primitives
- ``groups.py``, ``slot_commands.py``, ``pipelines.py``: the calls of one group, and the commands of one slot
- ``attempts.py``: transactions across groups
- ``keepalives.py``, ``pins.py``: renewing leases, and for how long
- ``reads.py``: follower reads
- ``streams.py``, ``held_answers.py``: a watch's buffers, and answers that wait for events
- ``connections.py``, ``routes.py``, ``cluster.py``: connections, the route to each group, and the shard map
- ``waits.py``: which groups calls wait for, for warnings and timeouts
- ``denials.py``: retrying when the cluster refuses the client's token
- ``node_requests.py``: status and admin requests, which any node answers
- ``settings.py``: timeouts, size limits and backoff
"""
