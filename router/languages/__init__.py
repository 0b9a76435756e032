"""Quorate for other languages: the specification of its gRPC API, and the clients for Go and Java.

- ``schema.py``: the API as data. ``schema.generated.json`` has it for the service in ``shards/frontends/api``
- ``generator/``: derives that from the Python handles, and writes the specification and the typed methods
- ``proto/``: the specification; ``go/`` and ``java/``: the clients
"""
