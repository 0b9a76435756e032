"""A node: runs the engine, and connects it to the network, the clock and the disk.

- ``node.py``: starts and stops a node. Start reading here.
- ``driver.py``, ``effects.py``: the engine's rounds, and what they ask for
- ``server.py``, ``grpc_port.py``: connections of clients; those of other nodes are in ``shards/peers``
- ``platform.py``: what a node runs on, real or simulated
- ``embedding.py``, ``asyncio_node.py``, ``node_thread.py``, ``blocking_embedding.py``: nodes inside programs
- ``on_database.py``, ``standby_ports.py``, ``rollbacks.py``: a process with ``--database``
- ``quotas.py``, ``namespace_use.py``, ``stored_bytes.py``: what namespaces use
- ``way_back.py``: access recovery; ``waiting.py``: what a node waits for before it serves
- ``expiry.py``, ``spans.py``: tokens that end, and traces
"""
