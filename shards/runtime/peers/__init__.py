"""Connections between nodes, and how nodes bootstrap and join a cluster.

- ``mux.py``: dials and accepts connections, one for each pair of nodes. Start reading here.
- ``link.py``, ``queue.py``: a connection that is up, and its send queue
- ``proof.py``: the certificate by which a connected peer is known
- ``handshake.py``, ``bootstrap.py``: the rules by which nodes accept each other and form a cluster
- ``joining.py``, ``membership.py``: how a new node is admitted, and whom nodes accept from then on
- ``peers.py``: applies these rules, and reports peers to the engine
"""
