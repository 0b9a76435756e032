"""Serves all primitives over gRPC, as ``quorate.v1``: in ``quorate proxy``, and in nodes with ``--grpc``.

- ``service.py``: the gRPC methods; ``batches.py``: many calls on one stream; ``watches.py``: watches
- ``sessions.py``: a remote program's session, its grants, and how long they are valid
- ``tickets.py``: rebuilds the grants of a session that comes from another node
- ``handle_caches.py``: the handles of all sessions, under one limit
- ``invoking.py``: turns a request into a call of a handle; ``messages.py``, ``errors.py``: convert values and
  errors
- ``standard.py``: reflection and health checks; ``dialect.py``: this API's settings for the gRPC server
- ``port.py``: serves the API in a node
"""
