"""A cluster whose data is in PostgreSQL. Only ``serve --database`` and related commands load this package.

One process is *active*: an ordinary node, and the only voter of every group. Its RocksDB is a cache. Instead
of syncing a disk, it appends its batches to a *journal* in the database. *Standbys* replay the journal into
their own caches, and one standby takes over when no new records appear in the journal. All processes share
one node identity.

The safety rules:

1. Record *n* is appended only directly after record *n - 1* of the expected writer. A takeover is an append
   by a new writer. Clocks decide only when to try. (``schema.sql``)
2. Linearizable reads and keepalives wait for an append that began after they arrived. Otherwise a deposed
   node would answer them. They need not wait for earlier writes. (``EngineSettings.shares_store``)
3. After any error, timeout or warning about a replica, the writer reads the newest record, resends any
   missing records, and appends a new record. Only that commit counts: a visible row may not be replicated
   yet. (``writer.py``)
4. The writer keeps the latest records in memory, including records from before its takeover. It resends them
   if an asynchronous failover has lost records. If the kept records do not reach back far enough, the writer
   gives up. If several servers are on the same timeline, the writer continues on only one of them.
   (``writer.py``)
5. No process takes over a journal that may lack acknowledged records. (``journal.py``) The writer
   accepts a new timeline only after the other processes have ruled out a lost takeover. (``witnesses.py``)
6. A node that is cut off from the database stops, so that its clients look for another node. A deposed node
   discards its cache. (``roles.py``)
7. An append deletes old records, but only those that precede the last two whole copies of the store.
   (``schema.sql``)

These modules do no I/O, so that the simulator can run them:

- ``roles.py``: the life cycle of a process, with an example of a takeover. Start reading here.
- ``journal.py``: what a process needs from the database
- ``steps.py``: the contents of records
- ``shipping.py``: the store as the engine sees it, which turns writes into steps
- ``writer.py``, ``follower.py``: append records, and replay them
- ``kept.py``: the latest records, in memory
- ``witnesses.py``: the processes that the writer must hear after a failover
- ``reports.py``, ``precedence.py``: which process is active, and which standby should succeed it
- ``growth.py``: the limit on the journal's size

These modules do I/O:

- ``postgres.py``, ``tables.sql``, ``schema.sql``: the journal in PostgreSQL
- ``connection.py``, ``primary.py``, ``url.py``: the connection to the server. Only these import psycopg.
- ``cache.py``, ``full_disk.py``: the directory of the cache, and what happens if its disk is full
- ``replacing.py``: ``snapshot restore`` and ``recover``

``shards/storage/migrations/journal.py`` migrates the journals of earlier releases.
"""
