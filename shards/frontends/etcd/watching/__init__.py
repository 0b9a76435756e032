"""Implements etcd's Watch service.

- ``source.py``, ``feed.py``, ``changes.py``: the key space's changes, for all watches at this node
- ``cursors.py``, ``spans.py``, ``slices.py``: find the watches of each change, a slice at a time
- ``watches.py``, ``backlog.py``: a stream of watches, and the answers that wait for its client
"""
