"""Serves clients of etcd. Nothing here is imported unless a node serves the etcd API.

- ``serving/``: etcd's interface as JSON; ``wire/``: etcd's messages
- ``services/``: one file for each of etcd's services; ``watching/``: its watches
- ``gateway.py``: one listening address, and each caller's client for the key space (``space.py``)
- ``logins.py``: who the callers are, and what they may do
- ``local_view.py``: what the node knows locally; ``leaders.py``: calls that require a leader
- ``headers.py``: the header of each answer, with its term
- ``direct.py``: answers most puts and ranges without a task
- ``client_limits.py``: the limits of watches and waiting calls
"""
