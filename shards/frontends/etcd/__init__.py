"""Serves clients of etcd. Nothing here is imported unless a node serves the etcd API.

- ``serving/``: etcd's interface as JSON; ``wire/``: etcd's messages
- ``services/``: one file for each of etcd's services; ``watching/``: its watches
- ``gateway.py``: an address, and what each of its callers uses of a key space (``space.py``)
- ``logins.py``: who the callers are, and what they may do
- ``local_view.py``: what the node knows without others; ``leaders.py``: calls that require a leader
- ``headers.py``: the header of each answer, with its term
- ``direct.py``: answers most puts and ranges without a task
- ``client_limits.py``: the limits of watches and waiting calls
"""
