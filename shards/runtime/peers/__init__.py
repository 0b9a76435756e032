"""Connections between nodes, and how nodes bootstrap and join a cluster.

- ``mux.py``: dials and accepts connections, one for each pair of nodes. Start reading here.
- ``link.py``, ``queue.py``: a connection that is up, and its send queue
- ``greeter.py``, ``pending.py``: the handshake on a new connection, and how many may run at once
- ``certificates.py``, ``proof.py``: checks the certificates of peers, when they connect and while they stay
  connected
- ``handshake.py``, ``bootstrap.py``: the rules by which nodes accept each other and form a cluster
- ``lone_founder.py``: stops a node that bootstraps a cluster alone because it has lost its directory
- ``joining.py``, ``membership.py``: how a new node is admitted, and which peers nodes accept once the cluster
  has formed
- ``peers.py``: applies these rules, and reports peers to the engine; ``owner.py``: its interface
"""
