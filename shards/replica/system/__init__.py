"""Group 0: the cluster's own state, which every node has a copy of.

- ``state.py``: the state as nodes read it, :class:`~quorate.shards.replica.system.state.ClusterState`
- ``records.py``: the records that change it
- ``machine.py``: the replicated state machine that applies them
- ``known_cluster.py``: the state as a node knows it
- ``placement.py``: which replicas that state assigns to this node, and where the other replicas are
- ``machine_versions.py``: which versions of users' state machines the nodes have
- ``levels.py``: the feature levels that nodes support
- ``access.py``, ``quotas.py``, ``node_labels.py``: access control, quotas and the labels of nodes
"""
