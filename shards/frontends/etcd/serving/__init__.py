"""Adapts the server of ``shards/frontends/grpc/`` to etcd's clients.

- ``dialect.py``: etcd's words and limits
- ``json_calls.py``: etcd's interface as JSON; ``plain_requests.py``: such a request, as its task sees it
"""
