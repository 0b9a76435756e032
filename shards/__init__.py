"""One node. Its engine (``engine/engine.py``) owns all replicas and runs in rounds.

Each folder imports only those above it:

- ``replica/``: one group's replica, and what it needs
- ``storage/``: RocksDB and PostgreSQL
- ``engine/``: one deterministic round for all groups
- ``runtime/``: configuration, certificates, and connections between nodes
- ``frontends/``: every way in for clients and operators
- ``node/``: assembles a node and runs it

``logs.py`` writes the node's log, for all code that does input or output. ``requirements.py`` says
what is missing where only clients run.
"""
