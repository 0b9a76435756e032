"""Accepts etcd's clients, and runs their calls.

- ``port.py``: the listener and its tasks
- ``link.py``: one client's connection; ``plain_http.py``, ``websocket.py``: HTTP/1 on the same port
- ``grpc_exchange.py``, ``plain_requests.py``: a stream of gRPC and a plain request, as their tasks see them
- ``json_calls.py``: etcd's interface as JSON; ``lanes.py``: how many costly calls run at a time
"""
