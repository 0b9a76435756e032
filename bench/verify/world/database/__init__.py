"""``quorate simulate --backend postgres``: the product's roles, writer, follower and engine, on real caches
and a model of the database. Clients, workloads and the checker are those of the other runs.

- ``server.py``: the model of ``shards/storage/database/schema.sql``, and of failovers
- ``connection.py``: the port ``Journal``, which delays and loses statements
- ``process.py``, ``node.py``: a process, and the node that it runs while it is active
- ``cluster.py``, ``faults.py``: all processes, and what happens to them
- ``invariants.py``: the checks
"""
