"""Quorate for other languages: the specification of its gRPC API, and the clients for Go and Java.

- ``schema.py``: the API as data. ``schema.generated.json`` stores that data for the service in
  ``shards/frontends/api``
- ``proto/``: the specification; ``go/`` and ``java/``: the clients

``ops/generators`` derives the schema from the Python handles, and writes the specification and typed methods.
"""
