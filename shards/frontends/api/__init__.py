"""Serves all primitives over gRPC, as ``quorate.v1``: in ``quorate proxy``, and in nodes with ``--grpc``.

- ``service.py``: the methods, for a port; ``batches.py``: many calls on one stream; ``watches.py``: watches
- ``sessions.py``: a program's Python client, what it holds, and the promises about that
- ``tickets.py``: rebuilds the grants of a session that comes from another node
- ``invoking.py``: turns a request into a call of a handle; ``messages.py``, ``errors.py``: convert the rest
- ``standard.py``: reflection and health checks; ``dialect.py``: what the shared port must know of this API
- ``port.py``: serves it in a node
"""
