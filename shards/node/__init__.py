"""A node: runs the engine, and connects it to the network, the clock and the disk.

- ``node.py``: starts and stops a node. Start reading here.
- ``driver.py``, ``effects.py``: the engine's rounds, and what they ask for
- ``platform.py``: what a node runs on, real or simulated
- ``embedded/``: nodes inside programs
- ``offline/``: recovers or restores a node's data without a running cluster
- ``on_database.py``, ``rollbacks.py``: a process with ``--database``
- ``quotas.py``, ``namespace_use.py``, ``stored_bytes.py``: what namespaces use
- ``access_recovery.py``: access recovery; ``waiting.py``: what a node waits for before it serves
- ``expiry.py``, ``spans.py``: tokens that end, and traces
"""
