"""A gRPC server: accepts clients, and runs their calls. ``etcd/`` and ``api/`` supply the methods.

- ``port.py``: the listener and its tasks; ``dialect.py``: what differs between the interfaces
- ``link.py``: one client's connection; ``plain_http.py``, ``websocket.py``: HTTP/1 on the same port
- ``methods.py``, ``calls.py``, ``grpc_exchange.py``: calls and streams, as their methods see them
- ``call_limits.py``: how many costly calls run at a time
- ``wire/``: HTTP/2 and gRPC without input or output
"""
