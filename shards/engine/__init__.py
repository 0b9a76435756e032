"""The engine runs all replicas of a node, in rounds. Start reading in ``engine.py``.

- ``background.py``, ``serving.py``: create the background jobs, and the parts that serve clients
- ``dispatch.py``, ``routing.py``: take clients' requests to their groups, here or on other nodes
- ``keepalives.py``: lets routine keepalives wait for one another
- ``peer_sections.py``, ``peer_changes.py``: what other nodes send, and when they come and go
- ``known_partitions.py``: what the node knows when it checks requests
- ``replicas.py``: opens, creates and removes this node's replicas
- ``registration.py``: tells group 0 what this node is
- ``presence.py``: which peers are there
- ``resting.py``, ``ticks.py``: groups that have nothing to do, and a node that sleeps
- ``elections.py``, ``greetings.py``, ``turns.py``: many groups that need a leader at once, or greet a node
- ``flushes.py``: writes the state of groups to the store
- ``caches.py``: keeps the caches of all groups within one limit
"""
