"""How the session reaches the nodes. Start with ``routes.py``, which tracks the connections and the route to
each group.

- ``connections.py``: which connections to open and close, and which requests to send on each connection
- ``cluster.py``: the cluster's identity, its shard map and its leaders
- ``survey.py``: checks that a new client's addresses lead to one cluster
- ``node_requests.py``: status and admin requests, which any node answers
"""
