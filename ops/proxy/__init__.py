"""``quorate proxy``: a sidecar that serves the gRPC API to local programs. It forwards their calls through
the ordinary Python client.

- ``running.py``: the service, its secret and its shutdown. ``listening.py``: its socket
"""
