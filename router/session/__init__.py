"""The client's session as a state machine without input or output.

- ``core.py``: ``SessionCore``, which the driver calls. Start reading here.
- ``calls.py``, ``dispatcher.py``: calls, and their way from start to outcome
- ``names.py``, ``catalog.py``: resolving names; deleting and listing primitives
- ``groups.py``, ``registrations.py``, ``slot_commands.py``, ``pipelines.py``: commands and queries for one
  group, sent exactly once in effect
- ``joins.py``: slots that have moved to another group; ``former_moves.py``: the same below level 8
- ``leases.py``, ``keepalives.py``: leases, and how they are renewed
- ``reads.py``: queries that any replica may answer
- ``watches.py``, ``streams.py``, ``held_answers.py``: watches, their event streams, and answers that wait for
  events
- ``connections.py``, ``routes.py``, ``cluster.py``: connections to nodes, the route to each group, and the
  shard map
- ``denials.py``: what happens when the cluster refuses the client's token
- ``node_requests.py``: status and admin requests, which any node answers
- ``settings.py``: time limits, size limits and backoff
"""
