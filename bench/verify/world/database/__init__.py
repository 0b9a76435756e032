"""The simulator behind ``quorate simulate --backend postgres``. It runs the product's roles, writer, follower
and engine on real caches and a model of the database. Clients, workloads and the checker are the same as in
other simulations.

- ``server.py``: the model of ``shards/storage/database/schema.sql``, and of failovers
- ``connection.py``: the simulated ``Journal``, which delays and loses statements
- ``process.py``, ``node.py``: a process, and the node that it runs while it is active
- ``cluster.py``, ``faults.py``: all processes, and what happens to them
- ``invariants.py``: the checks

The caches are RocksDB stores in a temporary directory: in ``TMPDIR`` if that is set, else in ``/dev/shm`` if
it has a gigabyte free. Most seeds use small limits and write large filler data, so that the store is often
copied into the journal.

After a failover the journal may legitimately stay blocked, since no process can know which records were lost.
Healing then brings back a primary with all acknowledged records, so that the checker can judge the whole run.

The simulation leaves out restores, ``recover``, PostgreSQL's own locks, and threads. So the roles never run
in the middle of an engine's round.
"""
