"""The node's store: its data directory, and one RocksDB database for the logs and states of all groups.

- ``rocks.py``: the store itself. Start reading here.
- ``batch.py``, ``pacing.py``: writes, and when to try again if RocksDB refuses one
- ``views.py``, ``cursors.py``: reads
- ``reclaiming/``: compacts the key ranges in which rows were removed
- ``layout.py``: the bytes on disk
- ``store_writer.py``: writes the engine's batches in order, and tracks what waits for each sync
- ``syncer.py``: the thread that makes writes durable
- ``directory.py``, ``directory_lock.py``, ``own_files.py``, ``small_file.py``: the data directory
- ``atomic_files.py``: replaces a file durably, also for commands
- ``paths.py``: tells a missing file from one that cannot be read
- ``log_times.py``, ``notes_file.py``: save each group's log time across restarts
- ``recovery.py``, ``wal.py``, ``loading.py``: checks of the write-ahead log and the replicas at the start
- ``background_threads.py``, ``forks.py``: RocksDB's threads, and forked child processes
"""
