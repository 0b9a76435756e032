"""Keeps the logs and states of all replicas.

- ``store/``: RocksDB and the data directory
- ``database/``: the journal in PostgreSQL, for a cluster without disks of its own
"""
