"""Group 0: the cluster's own state, which every node has a copy of.

- ``state.py``: the state as nodes read it, :class:`~quorate.shards.replica.system.state.ClusterState`
- ``records.py``: the records that change it
- ``machine.py``: the replicated state machine that applies them
- ``known_cluster.py``: the state as a node knows it
- ``placement.py``: by that state, which replicas belong on the node, and where the others are
- ``seals.py``: which source of users' state machines is deployed
- ``levels.py``: the feature levels that nodes know
- ``access.py``, ``quotas.py``, ``node_labels.py``: the parts for users, quotas and nodes
"""
