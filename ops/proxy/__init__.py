"""``quorate proxy``: serves the gRPC API beside a program, with the ordinary Python client.

- ``running.py``: the service, and when it ends; ``listening.py``: its socket; ``secret.py``: its secret
"""
