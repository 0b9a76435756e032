"""Serves clients of etcd. Nothing here is imported unless a node has a port for them.

- ``port.py``: accepts clients, and runs their calls
- ``link.py``: one client's connection; ``plain_http.py``: requests of HTTP/1 on the same port
- ``messages.py``: etcd's messages; ``varints.py``: for those that are written by hand
- ``json_calls.py``, ``json_messages.py``: etcd's interface as JSON over HTTP/1
- ``gateway.py``: an address, and what each of its callers uses of a key space
- ``direct.py``: answers most puts and ranges without a task
- ``feed.py``, ``changes.py``: the key space's changes, for all watches at this node
- ``methods.py``, ``calls.py``: what the services need to answer calls
"""
