"""``quorate proxy``: serves the gRPC API beside a program, with the ordinary Python client.

- ``running.py``: the service, its secret, and when it ends; ``listening.py``: its socket
"""
