"""One node. Its engine (``engine/engine.py``) owns all replicas and runs in rounds.

Each folder imports only the folders that are listed above it:

- ``replica/``: one group's replica, and what it needs
- ``storage/``: RocksDB and PostgreSQL
- ``engine/``: one deterministic round for all groups
- ``runtime/``: configuration, certificates, and connections between nodes
- ``frontends/``: all endpoints for clients and operators
- ``node/``: assembles a node and runs it

``logs.py`` writes the node's log, for all code that does input or output. ``requirements.py`` checks for the
things that nodes need and clients do not: RocksDB and Linux.
"""
