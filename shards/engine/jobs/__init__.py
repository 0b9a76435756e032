"""The background jobs by which leaders make their groups match the state of group 0.

- ``leader_balancer.py``: hands leaderships to other nodes, for balance or before the node stops
- ``sequencers.py``: keeps the sequencers of NOPaxos off the nodes that should not lead
- ``member_changes.py``, ``member_steps.py``: the members of each group
- ``moves.py``, ``outgoing_moves.py``: slots that move to other groups
- ``lookups.py``, ``deletions.py``: create partitions on first use, and delete primitives
- ``transaction_resolver.py``: resolves cross-group transactions that their clients left unfinished
- ``state_hashes.py``, ``hash_scheduler.py``, ``replica_comparisons.py``: compare replicas
- ``machine_reports.py``: logs the errors of users' state machines
"""
