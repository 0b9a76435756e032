"""What a port of ``shards/frontends/grpc/`` needs to serve etcd's clients.

- ``dialect.py``: etcd's words and limits
- ``json_calls.py``: etcd's interface as JSON; ``plain_requests.py``: such a request, as its task sees it
"""
