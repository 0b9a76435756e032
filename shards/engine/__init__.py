"""The engine runs all replicas of a node, in rounds. Start reading in ``engine.py``.

- ``context.py``: the state that all parts share
- ``background.py``, ``serving.py``: create the background jobs, and the parts that serve clients
- ``dispatch.py``, ``routing.py``: take clients' requests to their groups, here or on other nodes
- ``proven_lookups.py``: answers lookups of names whose group has no leader
- ``keepalives.py``: batches routine keepalives
- ``peer_sections.py``, ``peer_changes.py``: handle peers' messages, connects and disconnects
- ``known_partitions.py``: the partitions, quotas and disk space that requests are checked against
- ``replicas.py``: opens, creates and removes this node's replicas
- ``missing_machines.py``: answers calls to a user's state machine if some node lacks its code
- ``registration.py``: registers this node's addresses and labels in group 0
- ``presence.py``: tracks which peers are alive
- ``hung_disks.py``: takes the node out of its groups while its disk hangs
- ``quiescence.py``, ``ticks.py``: stop ticking idle groups, and let an idle node sleep
- ``elections.py``, ``throttle.py``: limit how many groups elect or announce a leader at once
- ``flushes.py``: writes the state of groups to the store
- ``caches.py``: keeps the caches of all groups within one limit

The round calls the parts in these folders. Each folder imports only the folders that are listed above it, and
no folder imports the engine:

- ``copying/``: keeps copies of data from filling a disk
- ``snapshots/``: sends a replica's state to another node
- ``access/``: checks what clients may do
- ``watches/``: streams events to clients
- ``health/``: judges the health of nodes and of the cluster
- ``balancing/``: plans where replicas, leaderships and slots belong
- ``jobs/``: the background work of leaders
- ``admin/``: serves operators' requests
"""
